//! Finds the clients that still use the old address. Start at [`refusals`].
//!
//! A host reports the connections that begin on it, with their original destination. On the control-plane node itself, connections through the
//! `kubernetes` Service look like connections to its own address.

use std::collections::{BTreeMap, BTreeSet};

use super::Foreign;
use crate::{
    NodeName, Refusal,
    observation::{ConnectedClient, HostFacts, Stored},
    primitives::seen::Missing,
    spec::{BalancerSpec, Role},
    state::addresses_of,
};

/// Components of the control-plane node itself, which keep using its own API server. The kernel truncates process names to 15 bytes.
const OWN: [&str; 4] = [
    "kubelet",
    "kube-apiserver",
    "kube-controller",
    "kube-scheduler",
];

/// Clients that are connected to the old address although they could use the endpoint, by the host that observed them, and objects in the cluster
/// that contain the address. Accepted findings are left out.
///
/// # Errors
/// [`Missing`] if a host did not report its connections.
pub(in crate::planner) fn refusals(foreign: &Foreign<'_>) -> Result<Vec<Refusal>, Missing> {
    let mut found = Vec::new();
    for (node, connected_clients) in connected_clients(foreign)? {
        let name = by_records(foreign).then(|| foreign.intent.spec.endpoint.host.clone());
        let refusal = Refusal::OldAddressInUse {
            node,
            connected_clients,
            name,
        };
        if !refusal.accepted(&foreign.intent.accepted) {
            found.push(refusal);
        }
    }
    for refusal in stored(foreign)? {
        if !refusal.accepted(&foreign.intent.accepted) {
            found.push(refusal);
        }
    }
    Ok(found)
}

/// Objects in the cluster that contain the old address. A client that gets the address from such an object may connect only once a day, so the list
/// of connections may not show it.
///
/// # Errors
/// [`Missing`] if this was not observed.
pub(in crate::planner) fn stored(foreign: &Foreign<'_>) -> Result<Vec<Refusal>, Missing> {
    let node = foreign.original.name.clone();
    let stored = match foreign.api.conversion()?.stored.get() {
        Ok(stored) => stored,
        Err(missing) => {
            let unknowns = [missing.to_string()].into();
            return Ok(vec![Refusal::Unproven { node, unknowns }]);
        }
    };
    let old = foreign.old_servers()?;
    let is_old = |one: &&Stored| old.contains(&format!("https://{}", one.address));
    let stored: BTreeSet<Stored> = stored.iter().filter(is_old).cloned().collect();
    Ok(if stored.is_empty() {
        Vec::new()
    } else {
        vec![Refusal::OldAddressStored { node, stored }]
    })
}

fn connected_clients(
    foreign: &Foreign<'_>,
) -> Result<BTreeMap<NodeName, BTreeSet<ConnectedClient>>, Missing> {
    let mut found = BTreeMap::new();
    for (node, _, role) in foreign.intent.spec.machines() {
        match role {
            // A load balancer has to connect to the API server.
            Role::Balancer => continue,
            Role::ControlPlane if *node != foreign.original.name => continue,
            // The worker does not respond. Its kubelet will use the old address when it comes back, which the operator accepted by name.
            Role::Worker if foreign.away.contains(node) => continue,
            Role::ControlPlane | Role::Worker => {}
        }
        let facts = foreign.seen.host(node)?;
        let connected_clients = of_host(foreign, node, facts)?;
        if !connected_clients.is_empty() {
            found.insert(node.clone(), connected_clients);
        }
    }
    Ok(found)
}

/// Whether the endpoint's name resolves to the control-plane node's own address.
fn by_records(foreign: &Foreign<'_>) -> bool {
    foreign.intent.spec.balancer == BalancerSpec::Dns
}

fn of_host(
    foreign: &Foreign<'_>,
    node: &NodeName,
    facts: &HostFacts,
) -> Result<BTreeSet<ConnectedClient>, Missing> {
    let spec = &foreign.intent.spec;
    let ways = addresses_of(&spec.endpoint, facts)?;
    let old = foreign.original.address;
    let elsewhere = |client: &ConnectedClient| {
        let machines = spec.machines();
        let mut others = machines.filter(|(name, ..)| *name != node);
        // A connection from another host of the cluster is reported by that host, or comes through a Service.
        others.any(|(_, machine, _)| machine.address == client.from)
    };
    let own = |client: &ConnectedClient| {
        let process = client.process.as_deref();
        // Quorate's own programs on that host: another observation, or a load balancer beside the API server.
        let is_own = |process: &str| OWN.contains(&process) || process.starts_with("quorate-");
        *node == foreign.original.name && process.is_some_and(is_own)
    };
    // The original node's kubelet is not restarted. If it uses the node's public address, its connection comes back from there, without a process.
    let public = spec.machine(node).and_then(|machine| machine.ssh.address);
    let connections = facts.conversion()?.connections.get().ok();
    let of_kubelet = connections.and_then(|all| all.get("kubelet"));
    let is_own_kubelet = |client: &ConnectedClient| {
        *node == foreign.original.name
            && public == Some(client.from)
            && of_kubelet.is_some_and(|all| all.iter().any(|to| to.ip() == client.from))
    };
    // Earlier stages have switched these programs and restarted them with the endpoint's name.
    let by_records = by_records(foreign);
    let has_kube_proxy = foreign.has_kube_proxy()?;
    let is_switched = |client: &ConnectedClient| match client.process.as_deref() {
        Some("kubelet") => by_records,
        Some("kube-proxy") => by_records && has_kube_proxy,
        _ => false,
    };
    // A connection from a load balancer belongs to a client of the endpoint. The endpoint's name resolves to the load balancer's address.
    let balancer = |client: &ConnectedClient| ways.iter().any(|way| way.ip() == client.from);
    let by_endpoint =
        |client: &ConnectedClient| !by_records && (ways.contains(&client.to) || balancer(client));
    let connected_clients = facts.conversion()?.connected_clients.get()?;
    let counted = connected_clients.iter().filter(|client| {
        // The endpoint and the `kubernetes` Service only use IPv4.
        (client.to.ip() == old || (client.to.is_ipv6() && *node == foreign.original.name))
            && !by_endpoint(client)
            && !elsewhere(client)
            && !own(client)
            && !is_own_kubelet(client)
            && !is_switched(client)
    });
    Ok(counted.cloned().collect())
}
