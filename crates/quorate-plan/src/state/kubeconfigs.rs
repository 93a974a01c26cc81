//! Kubeconfigs of the host name the endpoint.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, connections,
};
use crate::{NodeName, Observation, kubeadm::Peer, observation::EndpointName};

/// Every kubeconfig of this host that pointed to an old server points to the endpoint. On a worker, the kubelet was also restarted, is connected to
/// the endpoint and renews its lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Kubeconfigs {
    /// This host.
    pub node: Peer,
    /// The endpoint.
    pub endpoint: EndpointName,
    /// The old servers, which the kubeconfigs must no longer contain.
    pub old: BTreeSet<String>,
    /// Whether the host is a control-plane node. If so, its own components keep using the API server on the same node.
    #[serde(rename = "master")]
    pub control_plane_node: bool,
}

impl EndState for Kubeconfigs {
    fn sentence(&self) -> String {
        match self.control_plane_node {
            true => format!(
                "administrators' kubeconfigs here point to {}",
                self.endpoint
            ),
            false => format!(
                "kubeconfigs here point to {}; kubelet is connected to it and renews its lease",
                self.endpoint
            ),
        }
    }

    fn details(&self) -> Vec<String> {
        let old: Vec<&str> = self.old.iter().map(String::as_str).collect();
        vec![format!("replaces {}", old.join(", "))]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 180,
            change: Needed::None,
            host: Some(&self.node),
            interruption: match self.control_plane_node {
                true => Interruption::None,
                false => Interruption::Kubelet,
            },
            rollback: Rollback::Convert,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let node = &self.node;
        let endpoint = &self.endpoint;
        let old = &self.old;
        let control_plane_node = self.control_plane_node;
        let own = control_plane_node.then_some(node);
        for (path, servers) in facts.conversion()?.kubeconfigs.get()? {
            for server in connections::to_leave(path, servers, old, own) {
                found.note(path, format_args!("https://{endpoint}"), server);
            }
        }
        if control_plane_node {
            return Ok(());
        }
        let own = facts.conversion()?;
        let was = own.backup.get()?.as_ref();
        let was = was.map(|backup| backup.kubeconfigs.get(connections::KUBELET));
        if was.is_some_and(|was| {
            was != own
                .kubeconfigs
                .get()
                .ok()
                .and_then(|now| now.get(connections::KUBELET))
        }) {
            connections::kubelet_restarted(found, own)?;
        }
        connections::connected(found, "kubelet", Some(endpoint), facts)?;
        let ways = connections::addresses_of(endpoint, facts)?;
        let connections = facts.conversion()?.connections.get()?;
        for to in connections.get("kubelet").into_iter().flatten() {
            if old.contains(&format!("https://{to}")) && !ways.contains(to) {
                found.note("kubelet's connections", "none to the old address", to);
            }
        }
        connections::alive(found, &node.name, seen)
    }
}
