//! Where kubeconfigs and connections of a host point to. Several end states of a conversion share these checks.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use super::{Differences, api};
use crate::{
    NodeName, Observation,
    kubeadm::Peer,
    observation::{EndpointName, HostConversion, HostFacts},
    primitives::seen::Missing,
};

/// The kubelet renews its lease every 10 s, and Kubernetes considers a node lost after 40 s without a renewal. The clocks of two hosts may differ by
/// 5 s.
const LEASE_AGE_MAX: Duration = Duration::from_secs(40);

/// Kubeconfigs of the control plane's own components, which point to the API server on the same node.
const OWN_COMPONENTS: [&str; 2] = [
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/scheduler.conf",
];

/// The kubelet's kubeconfig.
pub(super) const KUBELET: &str = "/etc/kubernetes/kubelet.conf";

/// The addresses of a server, as that host resolves them. If the server is an IP address, that is the result; otherwise it is what the endpoint's
/// name resolves to on that host.
///
/// # Errors
/// [`Missing`] if the host did not resolve the name.
pub fn addresses_of(
    via: &EndpointName,
    facts: &HostFacts,
) -> Result<BTreeSet<SocketAddr>, Missing> {
    if let Ok(address) = via.host.parse::<IpAddr>() {
        return Ok([SocketAddr::new(address, via.port)].into());
    }
    let view = facts.endpoint.get()?.as_ref();
    let view = view.ok_or_else(|| Missing::not_looked("the addresses of the endpoint's name"))?;
    let addresses = view.resolves.iter();
    Ok(addresses
        .map(|address| SocketAddr::new(*address, via.port))
        .collect())
}

pub(super) fn connected(
    found: &mut Differences,
    process: &str,
    via: Option<&EndpointName>,
    facts: &HostFacts,
) -> Result<(), Missing> {
    let none = BTreeSet::new();
    let connections = facts.conversion()?.connections.get()?;
    let to = connections.get(process).unwrap_or(&none);
    let is_there = match via {
        Some(via) => !addresses_of(via, facts)?.is_disjoint(to),
        None => !to.is_empty(),
    };
    if !is_there {
        let to: Vec<String> = to.iter().map(SocketAddr::to_string).collect();
        let wanted = via.map_or("to an apiserver".to_owned(), |via| format!("to {via}"));
        let seen = if to.is_empty() {
            "none".to_owned()
        } else {
            format!("to {}", to.join(", "))
        };
        found.note(format_args!("{process}'s connection"), wanted, seen);
    }
    Ok(())
}

/// Checks that the node is ready and that its kubelet renews its lease.
pub(super) fn alive(
    found: &mut Differences,
    node: &NodeName,
    seen: &Observation,
) -> Result<(), Missing> {
    let Some(api) = api::view(found, seen)? else {
        return Ok(());
    };
    match api.nodes.get()?.get(node) {
        None => found.note(format_args!("node {node}"), "registered", "missing"),
        Some(object) => {
            if !object.ready {
                found.note(format_args!("node {node}"), "ready", &object.reason);
            }
            match object.heartbeat {
                Some(age) if age <= LEASE_AGE_MAX => {}
                Some(age) => found.note(
                    format_args!("lease of {node}"),
                    "renewed",
                    format_args!("{} s old", age.as_secs()),
                ),
                None => found.note(format_args!("lease of {node}"), "renewed", "none"),
            }
        }
    }
    Ok(())
}

/// The old servers that a kubeconfig must no longer contain. On a control-plane node (`own`) the kubelet, the controller manager and the scheduler
/// keep using their own API server.
pub fn to_leave<'a>(
    path: &str,
    servers: &'a BTreeSet<String>,
    old: &'a BTreeSet<String>,
    own: Option<&Peer>,
) -> Vec<&'a String> {
    let itself = own.map(|peer| format!("https://{}:6443", peer.address));
    let stays = |server: &String| match &itself {
        Some(itself) if path == KUBELET => server == itself,
        Some(_) => OWN_COMPONENTS.contains(&path),
        None => false,
    };
    servers
        .intersection(old)
        .filter(|server| !stays(server))
        .collect()
}

/// Whether the endpoint's name resolves to that address. If it does, a connection does not show whether the client uses the old address or the
/// endpoint.
pub(super) fn points_to(facts: &HostFacts, to: &SocketAddr) -> bool {
    let view = facts.endpoint.get().ok().and_then(Option::as_ref);
    view.is_some_and(|view| view.resolves.contains(&to.ip()))
}

/// Checks that the kubelet was restarted after its kubeconfig was changed.
pub(super) fn kubelet_restarted(
    found: &mut Differences,
    own: &HostConversion,
) -> Result<(), Missing> {
    if let Some(None) = own.began_with.get()?.get("kubelet") {
        found.note(
            "the kubelet",
            "started after its kubeconfig was changed",
            "before",
        );
    }
    Ok(())
}

/// Parses a server URL that contains an IP address. Returns `None` for a DNS name, because a name that only the old cluster used cannot be resolved
/// here.
pub(crate) fn literal(server: &str) -> Option<EndpointName> {
    let (host, port) = server.strip_prefix("https://")?.rsplit_once(':')?;
    host.parse::<IpAddr>().ok()?;
    Some(EndpointName {
        host: host.to_owned(),
        port: port.parse().ok()?,
    })
}

pub(super) fn list(servers: &BTreeSet<String>) -> String {
    let servers: Vec<&str> = servers.iter().map(String::as_str).collect();
    servers.join(", ")
}
