//! Operations in several passes, of which each reaches all its hosts before the next one begins. Start at [`add`].
//!
//! No progress is stored. The end states of a pass stay reached during the later ones, so planning again results in the rest.

use std::collections::BTreeSet;

use super::{
    converge::Convergence,
    draft::Draft,
    rolling::{Roll, Visit, asked},
};
use crate::{HostState, Intent, NodeName, Observation, Reason, Refusal, Status, Step};

/// One pass.
pub(super) enum Pass {
    /// One control-plane node after the other is out of service. The text is the beginning of the titles.
    Rolling(&'static str, Vec<(NodeName, HostState)>),
    /// One stage with this title, which interrupts no client.
    Together(&'static str, Vec<Step>),
}

impl Pass {
    /// For each of its steps, whether it is reached.
    fn progress(&self, seen: &Observation) -> Vec<bool> {
        let is_reached = |step: &Step| matches!(step.status(seen), Status::Reached(_));
        match self {
            Self::Rolling(_, states) => states
                .iter()
                .map(|(node, state)| is_reached(&asked(node, state.clone())))
                .collect(),
            Self::Together(_, steps) => steps.iter().map(is_reached).collect(),
        }
    }
}

/// Adds the stages that are left of these passes.
pub(super) fn add(
    intent: &Intent,
    seen: &Observation,
    draft: &mut Draft,
    passes: &[Pass],
) -> Result<(), Refusal> {
    let progress: Vec<Vec<bool>> = passes.iter().map(|pass| pass.progress(seen)).collect();
    for (at, pass) in passes.iter().enumerate() {
        let (verb, states) = match pass {
            Pass::Together(title, steps) => {
                draft.stage(seen, title, None, steps.clone());
                continue;
            }
            Pass::Rolling(verb, states) => (*verb, states.as_slice()),
        };
        // A node without clients belongs to the next rolling pass, unless it is the last one of this pass and the next has not begun.
        let next = (at + 1..passes.len()).find(|at| matches!(passes[*at], Pass::Rolling(..)));
        let states = match next.filter(|_| !progress[at].contains(&false)) {
            Some(next) if progress[next].contains(&true) => &[],
            Some(_) => &states[states.len().saturating_sub(1)..],
            None => states,
        };
        if states.is_empty() {
            continue;
        }
        let roll = Roll {
            convergence: &Convergence::of_running(intent, seen, BTreeSet::new(), Reason::Asked)?,
            verb,
            drains_pods: false,
            restarts_pods: true,
        };
        for (node, state) in states {
            let visit = Visit {
                node,
                states: vec![state.clone()],
                old_boot: None,
            };
            roll.add(draft, &[visit])?;
        }
    }
    Ok(())
}
