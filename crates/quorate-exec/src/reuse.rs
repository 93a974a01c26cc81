//! When a stage may begin with the observation that the one before it ended with. Start at [`is_enough`].
//!
//! Usually all hosts are observed between two stages. A rolling operation would then stand still whenever it turns to the next node. Its stages there
//! only move clients and pods: nothing is lost if they begin just after a failure, and their hosts observe themselves before they act.

use std::time::Duration;

use quorate_plan::{Ensure, HostState, Stage};

use crate::pace;

/// Whether a stage only moves clients or pods, which a later one can move back.
pub(crate) fn only_moves(stage: &Stage) -> bool {
    stage.change.is_none()
        && stage.steps.iter().all(|step| {
            matches!(
                step.ensure,
                Ensure::Host(
                    HostState::Backend(_)
                        | HostState::BackendRemoved(_)
                        | HostState::Drained(_)
                        | HostState::Uncordoned(_)
                )
            )
        })
}

/// Whether `next` may begin after `done` without a new observation. `age` is that of the last one of all hosts.
pub(crate) fn is_enough(done: &Stage, next: &Stage, age: Duration) -> bool {
    only_moves(done) && only_moves(next) && age <= pace::MOVES_AGE_MAX
}

#[cfg(test)]
mod tests {
    use quorate_plan::{Change, NodeName, Reason, Step, state};

    use super::*;

    #[test]
    fn only_recent_observations_between_moves_are_reused() {
        let node: NodeName = "cp-1".parse().unwrap();
        let stage = |state: HostState| Stage {
            title: String::new(),
            change: None,
            steps: vec![Step::on_host(&node, state, Reason::Asked)],
        };
        let drains = stage(state::Drained { node: node.clone() }.into());
        let copies = stage(state::Bundle { id: "b".into() }.into());
        let interrupts = Stage {
            change: Some(Change::Interrupt { node: node.clone() }),
            ..drains.clone()
        };
        assert!(is_enough(&drains, &drains, pace::MOVES_AGE_MAX));
        assert!(!is_enough(&drains, &drains, 2 * pace::MOVES_AGE_MAX));
        for other in [copies, interrupts] {
            assert!(!is_enough(&other, &drains, Duration::ZERO));
            assert!(!is_enough(&drains, &other, Duration::ZERO));
        }
    }
}
