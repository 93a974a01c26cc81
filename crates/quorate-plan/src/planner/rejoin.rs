//! Once all members have run a new minor version of etcd, the previous one no longer starts. So if the last control-plane node of an upgrade fails
//! without a running etcd, its member is removed, and it joins again as a learner with the new version. Start at [`plan`].

use super::{replace, rolling::asked};
use crate::{
    Intent, NodeName, Observation, Planning, Quorum, Spec,
    derived::health::member_of,
    state::{self, Status},
    step::Reason,
};

/// The plan that an upgrade runs first. `None`: no node has to join again.
pub(super) fn plan(intent: &Intent, seen: &Observation) -> Option<Planning> {
    let spec = &intent.spec;
    if seen.upgrading_to(spec)? != spec.kubernetes {
        return None;
    }
    let quorum = Quorum::of(seen).ok()??;
    let nodes = spec.control_plane.keys();
    let mut last = nodes.filter(|node| are_others_upgraded(spec, seen, node));
    let mut planning = last.find_map(|node| {
        let member = member_of(intent, &quorum, node);
        match seen.host(node).ok()?.upgrade().ok()? {
            Some(record) => {
                // If the operator has repaired etcd, the node is upgraded like the others.
                let is_healthy = member.is_some_and(|id| quorum.healthy.contains(&id));
                (record.has_lost_etcd && !is_healthy)
                    .then(|| replace::in_place(intent, seen, node, member))
            }
            // The reset has deleted the record. The upgrade is staged again once the node has joined.
            None => {
                let rest = replace::in_place(intent, seen, node, None);
                let votes = member.is_some_and(|id| !quorum.members[&id].learner);
                (!votes || !rest.plan.is_empty()).then_some(rest)
            }
        }
    })?;
    let stages = planning.plan.stages.iter_mut();
    for step in stages.flat_map(|stage| &mut stage.steps) {
        if step.because == Reason::Replaced {
            step.because = Reason::NotRolledBack;
        }
    }
    Some(planning)
}

/// Only then may `node` join with the new kubelet, which must not be newer than any API server.
fn are_others_upgraded(spec: &Spec, seen: &Observation, node: &NodeName) -> bool {
    let mut others = spec.peers().into_iter().filter(|peer| peer.name != *node);
    spec.control_plane.len() > 1
        && others.all(|peer| {
            let on = peer.name.clone();
            let upgraded = state::ControlPlaneUpgraded {
                node: peer,
                version: spec.kubernetes.clone(),
                votes: true,
            };
            let step = asked(&on, upgraded);
            matches!(step.status(seen), Status::Reached(_))
        })
}
