//! Whether the hosts that join in a conversion can get their images. Start at [`needs`].
//!
//! This takes a second round of questions, because only the first observation shows which images are needed. The answers are in
//! [`Observation::unavailable_images`]. They are collected for the plan that an operator approves, and not during the run.

use std::collections::{BTreeMap, BTreeSet};

use super::Foreign;
use crate::{
    Acceptance, Goal, Intent, NodeName, Observation, Refusal,
    planner::{converge::Convergence, draft::Draft, situation},
    primitives::image::canonical,
    refusal::RefusalCode,
    spec::Role,
    state::HostState,
};

/// The images that a joining host still needs, and that no bundle has. They are named as containerd stores them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Need {
    /// Images that the host pulls, or else gets from any node that has them.
    pub copyable: BTreeSet<String>,
    /// The node that is asked for those first.
    pub source: Option<NodeName>,
    /// Images that the host can only pull.
    pub pulled: BTreeSet<String>,
}

/// What each joining host needs, except those for which the operator has accepted the risk. Empty for other goals, once a second node votes, and if the
/// observation is incomplete: the plan reports that.
pub fn needs(intent: &Intent, seen: &Observation) -> BTreeMap<NodeName, Need> {
    if !matches!(intent.goal, Goal::Convert { .. }) {
        return BTreeMap::new();
    }
    let needs = Foreign::of(intent, seen).and_then(|foreign| of_cluster(&foreign));
    needs.unwrap_or_default()
}

fn of_cluster(foreign: &Foreign<'_>) -> Result<BTreeMap<NodeName, Need>, Refusal> {
    let Foreign { intent, seen, .. } = foreign;
    let mut needs = BTreeMap::new();
    // With two voters, only a risk to data may block the third.
    if foreign.voters.len() > 1 {
        return Ok(needs);
    }
    let convergence =
        Convergence::of_foreign(intent, seen, foreign.settings()?, foreign.voters.clone());
    for (node, _, role) in intent.spec.machines() {
        let Ok(facts) = seen.host(node) else { continue };
        let accepted = intent.accepted.contains(&Acceptance {
            risk: RefusalCode::ImageUnavailable,
            node: node.clone(),
        });
        if accepted || role == Role::Balancer || situation::foreign(seen, node) {
            continue;
        }
        let lacks = |image: &&String| !facts.images.get().is_ok_and(|has| has.contains(*image));
        let mut need = Need::default();
        for state in convergence.images(&Draft::default(), node, role)? {
            let HostState::Images(state) = state else {
                continue;
            };
            let images = state.images.iter().filter(lacks);
            let images = images.map(|image| canonical(image));
            if state.of.is_some() {
                need.copyable.extend(images);
                need.source = state.of;
            } else if intent.spec.official().is_some() {
                need.pulled.extend(images);
            }
        }
        if !(need.copyable.is_empty() && need.pulled.is_empty()) {
            needs.insert(node.clone(), need);
        }
    }
    Ok(needs)
}

/// Refuses the hosts that were found to have no source for an image.
pub(super) fn refusals(intent: &Intent, seen: &Observation) -> Vec<Refusal> {
    let mut found = Vec::new();
    if seen.unavailable_images.is_empty() {
        return found;
    }
    for (node, need) in needs(intent, seen) {
        let causes = match seen.unavailable_images.get(&node).map(|seen| seen.get()) {
            None => continue,
            Some(Ok(causes)) => causes,
            Some(Err(missing)) => {
                found.push(missing.into());
                continue;
            }
        };
        for (wanted, source) in [(need.copyable, need.source), (need.pulled, None)] {
            let mut images = causes.clone();
            images.retain(|image, _| wanted.contains(image));
            if !images.is_empty() {
                found.push(Refusal::ImageUnavailable {
                    node: node.clone(),
                    images,
                    source,
                });
            }
        }
    }
    found
}
