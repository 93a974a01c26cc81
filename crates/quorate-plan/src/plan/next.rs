//! Decides which stage comes next. Runs, rounds of requests, the model checker and the conformance tests share this decision. Start at [`next`].

use serde::{Deserialize, Serialize};

use crate::{
    control_plane::change::Change,
    guard::permit,
    intent::{Goal, Intent},
    observation::Observation,
    plan::{Plan, PlanChange, Planning, Stage, Waiting, lint, urgent},
    refusal::Refusal,
    state::{HostState, Status},
    step::{Ensure, Step},
};

/// The stage to execute now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Next {
    /// The stage with all its steps, including those that are already reached.
    pub stage: Stage,
    /// Number of steps left in the whole plan, including those of this stage.
    pub left: usize,
}

/// Why no stage can be executed now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Hold {
    /// A guard refuses.
    Refused(Vec<Refusal>),
    /// The new plan has a step that was not approved.
    #[serde(rename = "departed")]
    PlanChanged(PlanChange),
    /// Every approved step is reached, but the new plan has more steps.
    More(Plan),
    /// Quorate has to wait for something that it does not do itself.
    Waiting(Vec<Waiting>),
}

/// What comes next, whatever was approved. Journals record it with its observation, so that another version can decide again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Decision {
    /// This stage.
    Stage(Stage),
    /// Nothing now.
    Hold(Hold),
    /// Nothing is left to do.
    Done,
}

impl Decision {
    /// Decides by [`next`], without an approved plan.
    pub fn new(planning: &Planning, intent: &Intent, seen: &Observation) -> Self {
        match next(planning, None, intent, seen) {
            Ok(Some(next)) => Self::Stage(next.stage),
            Ok(None) => Self::Done,
            Err(hold) => Self::Hold(hold),
        }
    }

    /// The same decision, if [`next`] has already returned `result` for an approved plan.
    pub fn of(
        result: &Result<Option<Next>, Hold>,
        planning: &Planning,
        intent: &Intent,
        seen: &Observation,
    ) -> Self {
        match result {
            Ok(Some(next)) => Self::Stage(next.stage.clone()),
            Ok(None) => Self::Done,
            // Only these depend on the approved plan.
            Err(Hold::PlanChanged(_) | Hold::More(_)) => Self::new(planning, intent, seen),
            Err(hold) => Self::Hold(hold.clone()),
        }
    }
}

/// Returns the next stage of a new plan, if it is permitted. `None`: nothing is left to do. `approved` is the plan that an operator approved, if
/// there is one.
///
/// # Errors
/// The reason why no stage can be executed now.
pub fn next(
    planning: &Planning,
    approved: Option<&Plan>,
    intent: &Intent,
    seen: &Observation,
) -> Result<Option<Next>, Hold> {
    let reached = |step: &Step| matches!(step.status(seen), Status::Reached(_));
    // Each host checks the change again with its own observation. This check avoids starting a stage that a host would refuse.
    let permitted = |change: &Change| permit(seen, change, &intent.accepted).map(drop);
    let sound = || lint::sound(&planning.plan, seen);
    let stage = choose(
        planning,
        approved,
        &intent.goal,
        seen,
        reached,
        permitted,
        sound,
    )?;
    Ok(stage.map(|stage| Next {
        stage: stage.clone(),
        left: planning.plan.len(),
    }))
}

fn adds_voter(plan: &Plan) -> bool {
    let mut changes = plan.stages.iter().map(|stage| &stage.change);
    changes.any(|change| matches!(change, Some(Change::AddVoter { .. })))
}

/// Whether a plan ends with the last stage of a join, as an urgent one does, and that stage is done.
fn has_finished_join(plan: &Plan, reached: impl Fn(&Step) -> bool) -> bool {
    let guards = |step: &Step| matches!(step.ensure, Ensure::Host(HostState::Guarded(_)));
    let last = plan.stages.last().map(|stage| &stage.steps);
    last.is_some_and(|steps| steps.iter().any(guards) && steps.iter().all(reached))
}

/// Whether an urgent join comes next, and was approved. Differences in later stages, such as a target that has become unhealthy, stop the run after it.
fn continues_urgent_join(
    plan: &Plan,
    approved: &Plan,
    seen: &Observation,
    reached: impl Fn(&Step) -> bool,
) -> bool {
    let join = Plan {
        stages: urgent::stages(plan, seen).to_vec(),
    };
    !join.steps().all(reached) && join.rest_of(approved).is_ok()
}

/// The same decision, for callers that determine themselves which steps are reached, which changes are permitted, and whether the plan is sound.
///
/// # Errors
/// Like [`next`].
pub fn choose<'a>(
    planning: &'a Planning,
    approved: Option<&Plan>,
    goal: &Goal,
    seen: &Observation,
    reached: impl Fn(&Step) -> bool,
    permitted: impl FnOnce(&Change) -> Result<(), Refusal>,
    sound: impl FnOnce() -> Result<(), Refusal>,
) -> Result<Option<&'a Stage>, Hold> {
    let Planning {
        plan,
        waiting,
        refused,
    } = planning;
    if !refused.is_empty() {
        return Err(Hold::Refused(refused.clone()));
    }
    if let Some(approved) = approved
        && let Err(plan_change) = plan.rest_of(approved)
        && !continues_urgent_join(plan, approved, seen, &reached)
    {
        // A join undoes the node's reset, so not all approved steps are reached any more.
        let has_rejoined = adds_voter(approved)
            && !adds_voter(plan)
            && (matches!(goal, Goal::Upgrade { .. }) || has_finished_join(approved, &reached));
        return Err(
            match has_rejoined || (!approved.is_empty() && approved.steps().all(reached)) {
                true => Hold::More(plan.clone()),
                false => Hold::PlanChanged(plan_change),
            },
        );
    }
    // A plan also contains steps that are reached now but may be undone before their turn. As long as all steps of a stage are reached, it has
    // nothing to do.
    let open = |stage: &&Stage| !stage.steps.iter().all(&reached);
    let Some(stage) = plan.stages.iter().find(open) else {
        return match waiting.is_empty() {
            true => Ok(None),
            false => Err(Hold::Waiting(waiting.clone())),
        };
    };
    if let Some(change) = &stage.change {
        permitted(change).map_err(|refusal| Hold::Refused(vec![refusal]))?;
    }
    sound().map_err(|refusal| Hold::Refused(vec![refusal]))?;
    Ok(Some(stage))
}
