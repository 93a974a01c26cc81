//! Plans an [urgent](crate::plan::urgent) join alone if something else would hold it up. Start at [`plan`].
//!
//! A join needs no endpoint: the new node's kubelet, controller manager and scheduler use its own API server, and so does Quorate. So load balancers,
//! the cloud's API and workers wait until the node has its empty-data guard. The next plan has their steps, or refuses because of them.

use super::{draft::Draft, situation};
use crate::{
    Intent, Observation, Planning, Refusal,
    plan::urgent,
    state::HostState,
    step::{Ensure, Place, Step},
};

/// The whole plan that `fill` drafts, or only its urgent join. For that, `fill` runs again with [`Draft::only_urgent`].
pub(super) fn plan(
    intent: &Intent,
    seen: &Observation,
    fill: impl Fn(&mut Draft) -> Result<(), Refusal>,
) -> Planning {
    let whole = Draft::of(&fill);
    if !urgent::is_possible(seen) || !is_held_up(intent, seen, &whole) {
        return whole;
    }
    let mut draft = Draft {
        only_urgent: true,
        ..Draft::default()
    };
    if let Err(refusal) = fill(&mut draft) {
        draft.refuse(refusal);
    }
    // The guard judges whether the voters are fit for another member.
    let voters = situation::voters(&intent.spec, seen, None).unwrap_or_default();
    draft.refused.retain(
        |refusal| !matches!(refusal, Refusal::UnfitHost { node, .. } if voters.contains(node)),
    );
    let mut join = draft.finish();
    let end = urgent::stages(&join.plan, seen).len();
    // A whole plan that is not refused must not run in its order, even if the join cannot run either.
    if end == 0 && (join.refused.is_empty() || !whole.refused.is_empty()) {
        return whole;
    }
    join.plan.stages.truncate(end);
    join
}

/// Whether a plan is refused, has a step that can wait before its urgent join, or cannot start because another host does not respond.
pub(super) fn is_held_up(intent: &Intent, seen: &Observation, whole: &Planning) -> bool {
    let stages = urgent::stages(&whole.plan, seen);
    if stages.is_empty() {
        return !whole.refused.is_empty();
    }
    let other_host = |step: &Step| match &step.on {
        Place::Host(node) if !intent.spec.control_plane.contains_key(node) => Some(node.clone()),
        Place::Host(_) | Place::Operator => None,
    };
    let mut before = stages.iter().flat_map(|stage| &stage.steps);
    let mut other_hosts = whole.plan.steps().filter_map(other_host);
    before.any(|step| can_wait(step) || other_host(step).is_some())
        || other_hosts.any(|node| seen.host(&node).is_err())
}

/// Whether a step is about the endpoint, or needs it.
pub(super) fn can_wait(step: &Step) -> bool {
    match &step.ensure {
        Ensure::Infra(infra) => infra.is_about_target(),
        Ensure::Host(ensure) => matches!(
            ensure,
            HostState::LoadBalancer(_)
                | HostState::Backend(_)
                | HostState::BackendRemoved(_)
                | HostState::Keepalived(_)
                | HostState::AddressTested(_)
                | HostState::SharedAddress(_)
                | HostState::SharedAddressRemoved(_)
                | HostState::SharedAddressPeerRemoved(_)
                | HostState::Monitored(_)
                | HostState::KubeletServing(_)
                | HostState::Hardened(_)
                | HostState::MetricsShared(_)
                | HostState::NodesLabelled(_)
                | HostState::Network(_)
                | HostState::ClusterDns(_)
        ),
    }
}
