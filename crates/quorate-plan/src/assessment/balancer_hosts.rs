//! Whether nodes still reach the API after the loss of a load balancer host. Start at [`survive_a_loss`].
//!
//! Quorate moves no address between these hosts, and `hostsFile: managed` names only the first one. A client only uses a second host if the endpoint's
//! name resolves to both, or if the owner moves an address.

use std::{collections::BTreeSet, net::IpAddr};

use crate::{Intent, NodeName, Observation};

/// `None`: a node uses an address that the cluster file does not have, which may move or not; or no node has reported what it uses.
pub(super) fn survive_a_loss(intent: &Intent, seen: &Observation) -> Option<bool> {
    let spec = &intent.spec;
    let forwards = |node: &NodeName| {
        let balancer = seen.host(node).and_then(|facts| facts.balancer.get());
        matches!(balancer, Ok(Some(own)) if own.active && !own.up.is_empty())
    };
    let working = spec.balancers().filter(|(node, _)| forwards(node));
    let working: BTreeSet<IpAddr> = working.map(|(_, machine)| machine.address).collect();
    if working.len() < 2 {
        return Some(false);
    }
    let declared = spec.machines().map(|(_, machine, _)| machine.address);
    let declared: BTreeSet<IpAddr> = declared.collect();
    let nodes = spec.control_plane.keys().chain(spec.workers.keys());
    let views = nodes.filter_map(|node| seen.host(node).ok()?.endpoint.get().ok()?.as_ref());
    let verdicts: BTreeSet<Option<bool>> = views
        .map(|view| match view.resolves.intersection(&working).count() {
            2.. => Some(true),
            _ => view.resolves.is_subset(&declared).then_some(false),
        })
        .collect();
    // The worst node decides.
    [Some(false), None, Some(true)]
        .into_iter()
        .find(|verdict| verdicts.contains(verdict))
        .flatten()
}
