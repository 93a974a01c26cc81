//! Takes a conversion from two voters to three while something else holds it up. Start at [`plan`].
//!
//! Two voters are less available than one. So only a risk to data, or something that makes the join itself fail, keeps the third node out. Every other
//! finding stops the conversion after that node serves. The stages are a part of the whole plan, in its order, so an approved plan covers them.

use std::collections::BTreeSet;

use super::{Foreign, guard_data, obstacles, spread_dns};
use crate::{
    Intent, NodeName, Observation, Planning, Refusal,
    planner::{converge::Convergence, draft::Draft, preflight, situation},
    spec::Role,
    step::Place,
};

/// Whether the whole conversion is refused, or depends on a worker.
pub(super) fn is_held_up(intent: &Intent, whole: &Planning) -> bool {
    let is_worker =
        |on: &Place| matches!(on, Place::Host(node) if intent.spec.workers.contains_key(node));
    !whole.refused.is_empty() || whole.plan.steps().any(|step| is_worker(&step.on))
}

/// Plans the joins without the rest of the conversion. `None`: no join is urgent, or the join is refused too.
///
/// # Errors
/// A refusal of the join. The whole plan reports why it cannot continue.
pub(super) fn plan(intent: &Intent, seen: &Observation) -> Result<Option<Planning>, Refusal> {
    let foreign = Foreign::of(intent, seen)?;
    let (spec, voters, first) = (&intent.spec, &foreign.voters, &foreign.original.name);
    if voters.len() == 1 {
        return Ok(None);
    }
    preflight::fitting_bundle(intent)?;
    // No step up to the promotion uses the endpoint, so a load balancer host that does not respond gets its backends later.
    let needed: BTreeSet<NodeName> = spec
        .machines()
        .filter(|(node, _, role)| match role {
            Role::ControlPlane => true,
            Role::Balancer => seen.host(node).is_ok(),
            Role::Worker => false,
        })
        .map(|(node, ..)| node.clone())
        .collect();
    let mut refused = preflight::refusals_of(intent, seen, |node| needed.contains(node));
    // The guard judges whether the voters are fit for another member.
    refused.retain(
        |refusal| !matches!(refusal, Refusal::UnfitHost { node, .. } if voters.contains(node)),
    );
    refused.extend(obstacles::of_joins(&foreign)?);
    situation::one_authority(seen, first, spec.control_plane.keys(), std::iter::empty())?;

    let mut draft = Draft {
        refused,
        ..Draft::default()
    };
    let mut convergence =
        Convergence::of_foreign(intent, seen, foreign.settings()?, voters.clone());
    convergence.only = Some(needed);
    let others = spec.control_plane.keys().filter(|node| *node != first);
    let (mut joining_nodes, new): (Vec<NodeName>, Vec<NodeName>) =
        others.cloned().partition(|node| voters.contains(node));
    // With more voters, only joins that have passed their promotion are finished.
    if voters.len() == 2 {
        convergence.machines(&mut draft);
        convergence.hosts(&mut draft);
        convergence.render_manifests(&mut draft, &new)?;
        let original: BTreeSet<NodeName> = [first.clone()].into();
        convergence.disarm(&mut draft, first)?;
        convergence.serving(&mut draft, &original);
        convergence.backends(&mut draft, first, &original);
        convergence.share(&mut draft, &original);
        guard_data(&foreign, &mut draft);
        joining_nodes.extend(new);
    }
    convergence.exchange(&mut draft, first, joining_nodes, Vec::new())?;
    if draft.planning_stages.is_empty() || !draft.refused.is_empty() {
        return Ok(None);
    }
    // If the finding goes away during the run, the whole plan has this stage, which then has to be approved.
    spread_dns(&foreign, &mut draft);
    Ok(Some(draft.finish()))
}
