//! Whether another node takes over if one is lost. This is checked for every role of the control plane, not only for etcd's votes. Start at [`all`].

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::{hosts::too_little_for_etcd, standbys};
use crate::{
    Intent, NodeName, Observation, Quorum,
    control_plane::pods::{CONTROLLER_MANAGER, SCHEDULER},
    derived::{bypass, next_boot, peer_links},
    observation::{StaticPod, Target},
    primitives::votes,
    spec::BalancerSpec,
};

/// A role of the control plane, and the nodes that have it now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RoleHolders {
    /// The role.
    pub role: Role,
    /// Nodes that were observed to have the role and to be healthy.
    pub nodes: BTreeSet<NodeName>,
    /// How many more of these nodes may fail while one is left, or, for etcd, a quorum. `None`: unknown.
    pub tolerance: Option<usize>,
}

/// A role that has to stay available when a node is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// A voting member of etcd.
    Etcd,
    /// An API server that clients reach through the endpoint.
    ApiServer,
    /// The controller manager.
    ControllerManager,
    /// The scheduler.
    Scheduler,
    /// A pod of cluster DNS.
    ClusterDns,
    /// A voter that has disk space, and everything that it needs at its next boot. Only listed if a voter does not.
    LastingVoter,
}

impl fmt::Display for RoleHolders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.role {
            Role::Etcd => "etcd votes",
            Role::ApiServer => "the endpoint forwards to API servers",
            Role::ControllerManager => "the controller manager works",
            Role::Scheduler => "the scheduler works",
            Role::ClusterDns => "cluster DNS runs",
            Role::LastingVoter => "etcd has disk space and survives a reboot",
        })?;
        let nodes: Vec<&str> = self.nodes.iter().map(NodeName::as_str).collect();
        match nodes.as_slice() {
            [] => f.write_str(" on no node"),
            nodes => write!(f, " only on {}", nodes.join(" and ")),
        }
    }
}

/// All roles. Empty: etcd has no quorum, and without one no role works.
pub(super) fn all(
    intent: &Intent,
    seen: &Observation,
    quorum: Option<&Quorum>,
) -> Vec<RoleHolders> {
    let Some(quorum) = quorum else {
        return Vec::new();
    };
    let votes = |node: &&NodeName| {
        let url = intent.spec.peer(node).map(|peer| peer.peer_url());
        let member = url.and_then(|url| quorum.by_peer_url(&url));
        member.is_some_and(|(id, _)| quorum.healthy.contains(&id))
    };
    let is_stalled = !peer_links::stalled(seen, quorum).is_empty();
    let mut roles = vec![
        RoleHolders {
            role: Role::Etcd,
            nodes: intent
                .spec
                .control_plane
                .keys()
                .filter(votes)
                .cloned()
                .collect(),
            tolerance: Some(quorum.tolerance().saturating_sub(usize::from(is_stalled))),
        },
        api_servers(intent, seen).of(Role::ApiServer),
        component(intent, seen, CONTROLLER_MANAGER).of(Role::ControllerManager),
        component(intent, seen, SCHEDULER).of(Role::Scheduler),
    ];
    roles.extend(cluster_dns(intent, seen));
    roles.extend(lasting(seen, quorum, &roles[0].nodes));
    roles
}

/// `None`: all healthy voters last.
fn lasting(
    seen: &Observation,
    quorum: &Quorum,
    voters: &BTreeSet<NodeName>,
) -> Option<RoleHolders> {
    let lasts = |node: &NodeName| {
        let facts = seen.host(node).ok()?;
        let starts = next_boot::faults(facts).ok()?.is_empty()
            && !next_boot::has_expired_kubelet(facts)
            && next_boot::refused_swap(facts, true).is_none();
        Some(starts && too_little_for_etcd(facts).is_none())
    };
    let nodes: BTreeSet<NodeName> = voters
        .iter()
        .filter(|node| lasts(node) == Some(true))
        .cloned()
        .collect();
    let unknown = voters.iter().filter(|node| lasts(node).is_none()).count();
    let tolerates = |lasting| votes::tolerance(quorum.voter_count(), lasting);
    let (least, most) = (tolerates(nodes.len()), tolerates(nodes.len() + unknown));
    (nodes != *voters).then(|| RoleHolders {
        role: Role::LastingVoter,
        nodes,
        tolerance: (least == most).then_some(least),
    })
}

/// Number of further failures that every role tolerates. `None`: unknown.
pub(super) fn tolerance(roles: &[RoleHolders]) -> Option<usize> {
    let known = roles.iter().filter_map(|role| role.tolerance).min()?;
    // If one role tolerates no failure, the unknown ones do not matter.
    if known == 0 || roles.iter().all(|role| role.tolerance.is_some()) {
        Some(known)
    } else {
        None
    }
}

/// The nodes that have a role.
#[derive(Default)]
struct Holders {
    nodes: BTreeSet<NodeName>,
    /// Number of nodes for which this is unknown.
    unknown: usize,
}

impl Holders {
    fn of(self, role: Role) -> RoleHolders {
        let spare = |nodes: usize| nodes.saturating_sub(1);
        let (least, most) = (
            spare(self.nodes.len()),
            spare(self.nodes.len() + self.unknown),
        );
        RoleHolders {
            role,
            tolerance: (least == most).then_some(least),
            nodes: self.nodes,
        }
    }
}

fn component(intent: &Intent, seen: &Observation, name: &str) -> Holders {
    let mut holders = Holders::default();
    for node in intent.spec.control_plane.keys() {
        // A host that does not respond has no role that clients could rely on.
        let Ok(facts) = seen.host(node) else {
            continue;
        };
        match facts.static_pods.get().map(|pods| pods.get(name)) {
            Ok(Some(StaticPod::Running)) if standbys::lacks_lease(seen, node, name) => {}
            Ok(Some(StaticPod::Running)) => {
                holders.nodes.insert(node.clone());
            }
            Ok(Some(StaticPod::Failing { .. } | StaticPod::NotStarted { .. }) | None) => {}
            Err(_) => holders.unknown += 1,
        }
    }
    holders
}

/// Ready API servers that the endpoint forwards to.
fn api_servers(intent: &Intent, seen: &Observation) -> Holders {
    let spec = &intent.spec;
    let (bypasses, unfit) = (
        bypass::found(intent, seen),
        standbys::unfit_api_servers(intent, seen),
    );
    let mut holders = Holders::default();
    for (node, machine) in &spec.control_plane {
        let ready = matches!(seen.api_at(node), Ok(Some(view)) if view.readyz.ready);
        let bypassed = bypasses
            .values()
            .any(|bypass| !bypass.to.contains_key(node));
        if !ready || bypassed || unfit.contains(node) {
            continue;
        }
        let forwarded = match &spec.balancer {
            BalancerSpec::Quorate { .. } | BalancerSpec::Shared { .. } => {
                spec.balancers().all(|(balancer, _)| {
                    let own = seen.host(balancer).and_then(|facts| facts.balancer.get());
                    // A load balancer that does not run or does not respond is reported separately.
                    let runs = own.ok().and_then(Option::as_ref).filter(|own| own.active);
                    runs.is_none_or(|own| own.up.contains(node))
                })
            }
            BalancerSpec::Nlb { .. } => match seen.target(node) {
                Ok(target) => *target == Target::Healthy,
                Err(_) => {
                    holders.unknown += 1;
                    continue;
                }
            },
            BalancerSpec::Dns => {
                let clients = spec.control_plane.keys().chain(spec.workers.keys());
                clients.into_iter().all(|client| {
                    let endpoint_view = seen.host(client).and_then(|facts| facts.endpoint.get());
                    let endpoint_view = endpoint_view.ok().and_then(Option::as_ref);
                    endpoint_view.is_none_or(|endpoint_view| {
                        endpoint_view.resolves.contains(&machine.address)
                    })
                })
            }
            BalancerSpec::External => !super::kube_vip::leaves_out(spec, seen, node),
        };
        if forwarded {
            holders.nodes.insert(node.clone());
        }
    }
    holders
}

/// `None`: there is no cluster DNS, or its state is unknown, which is reported separately.
fn cluster_dns(intent: &Intent, seen: &Observation) -> Option<RoleHolders> {
    let api = seen.api().ok()??;
    let nodes = api.nodes.get().ok()?;
    // Without a pod network, no pod of cluster DNS runs. A cluster with one control-plane node has no second node for it.
    let networked = nodes.values().any(|node| node.ready);
    let wanted = api.dns().ok()?.is_some_and(|dns| dns.wanted > 0);
    if !wanted || !networked || intent.spec.control_plane.len() < 2 {
        return None;
    }
    let holders = match api.cluster_dns.get() {
        Ok(dns) => Holders {
            nodes: dns.nodes.clone(),
            unknown: 0,
        },
        Err(_) => Holders {
            nodes: BTreeSet::new(),
            unknown: nodes.len(),
        },
    };
    Some(holders.of(Role::ClusterDns))
}
