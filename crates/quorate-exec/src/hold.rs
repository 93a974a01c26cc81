//! A run that cannot start its next stage: how long it waits, what it says meanwhile, and how it ends. Start at [`patience`].

use std::time::Duration;

use quorate_plan::{
    Ensure, Observation, Place, Quorum, Refusal, Step,
    derived::quorum,
    plan::{Waiting, next::Hold},
    protocol::event::Verdict,
    refusal::RefusalCode,
};

use crate::{consider::arriving_max, pace};

/// Whether the cluster can safely stay as it is: with one voter, or with a number of voters that tolerates the loss of one.
pub(crate) fn may_rest(seen: &Observation) -> bool {
    match Quorum::of(seen) {
        Ok(Some(quorum)) => {
            let voters = quorum.voter_count();
            voters == 1 || quorum::tolerance(voters, voters) > 0
        }
        // There is no cluster yet, or its quorum is unknown. Continuing would not change that.
        Ok(None) | Err(_) => true,
    }
}

/// How long to wait for a blocked run to become unblocked. `acted`: it has changed something.
pub(crate) fn patience(hold: &Hold, acted: bool, seen: &Observation) -> Duration {
    let arriving = arriving_max(seen);
    match hold {
        Hold::Waiting(_) if acted => arriving.max(pace::SETTLING_MAX),
        Hold::Waiting(_) => arriving,
        // Machines that have just started need a while until they serve. The operator need not approve that.
        Hold::More(plan) if plan.begins_with_waiting() => pace::SETTLING_MAX,
        Hold::More(_) => pace::UNITS_MAX,
        Hold::Refused(refusals) if refusals.iter().any(Refusal::is_permanent) => Duration::ZERO,
        Hold::Refused(refusals) if acted && lasts(refusals, seen) => pace::LASTING_MAX,
        Hold::Refused(_) | Hold::PlanChanged(_) if acted => pace::SETTLING_MAX,
        // Before the first action, only missing information may still appear. One failed observation is not conclusive.
        Hold::Refused(refusals) if refusals.iter().all(Refusal::is_transient) => {
            pace::FIRST_LOOK_MAX
        }
        Hold::Refused(_) => Duration::ZERO,
        // An API server may become unready between the approval and the first action. That is no reason to ask the operator again.
        Hold::PlanChanged(change) if change.only_waits() => pace::SETTLING_MAX,
        Hold::PlanChanged(_) => pace::UNITS_MAX,
    }
}

/// Whether only a person can end one of these refusals, and the run may leave that to them. At two voters it keeps trying.
pub(crate) fn lasts(refusals: &[Refusal], seen: &Observation) -> bool {
    refusals.iter().any(Refusal::is_lasting) && may_rest(seen)
}

/// What a blocked run waits for, in one line.
pub(crate) fn awaited(hold: &Hold) -> String {
    let by_itself = |step: &Step| {
        let on = match &step.ensure {
            Ensure::Infra(infra) => &Place::Host(infra.node().clone()),
            Ensure::Host(_) => &step.on,
        };
        format!("{on} to reach this state by itself: {}", step.ensure)
    };
    let first = match hold {
        Hold::Refused(refusals) => refusals.first().map(Refusal::to_string),
        Hold::PlanChanged(change) => Some(change.step.as_deref().map_or_else(
            || {
                format!(
                    "the cluster to no longer need the stage `{}`, which was not approved",
                    change.stage
                )
            },
            by_itself,
        )),
        Hold::More(plan) => plan.steps().next().map(by_itself),
        Hold::Waiting(waiting) => waiting.first().map(|waiting| waiting.what.clone()),
    };
    first.unwrap_or_default()
}

/// The result of a run that was blocked for too long.
pub(crate) fn ended(hold: Hold) -> Verdict {
    match hold {
        Hold::More(_) => Verdict::More,
        Hold::Refused(refusals) => refused(refusals),
        Hold::PlanChanged(plan_change) => refused(vec![Refusal::PlanChanged {
            plan_change: Box::new(plan_change),
        }]),
        Hold::Waiting(waiting) => Verdict::Unknown {
            missing: waiting.iter().map(Waiting::to_string).collect(),
        },
    }
}

/// Converts refusals to a result. If all of them are about missing information, the result is not a refusal.
pub(crate) fn refused(refusals: Vec<Refusal>) -> Verdict {
    if refusals.iter().all(is_missing) {
        Verdict::Unknown {
            missing: refusals.iter().map(Refusal::to_string).collect(),
        }
    } else {
        Verdict::Refused { refusals }
    }
}

pub(crate) fn is_missing(refusal: &Refusal) -> bool {
    refusal.code() == RefusalCode::Missing
}
