//! Events of a run. One enum serves the journal, the progress display, metrics and the report. No decision depends on events.

use serde::{Deserialize, Serialize};

use crate::{
    control_plane::change::Change,
    intent::{
        Intent,
        claim::{Fence, Operator},
    },
    observation::Observation,
    plan::{Plan, next::Decision},
    refusal::Refusal,
    state::Evidence,
    step::Step,
};

/// One event of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "event")]
pub enum Event {
    /// A run started with an approved plan.
    Started {
        /// The operator.
        operator: Operator,
        /// What the operator wants.
        intent: Box<Intent>,
        /// The approved plan.
        plan: Plan,
    },
    /// All hosts that the run will change have accepted its fencing token.
    Fenced {
        /// The token.
        fence: Fence,
    },
    /// A stage was permitted and begins.
    StageStarted {
        /// Its number in the approved plan, from 1.
        number: usize,
        /// Its title.
        title: String,
        /// Its change.
        change: Option<Change>,
    },
    /// Another decision than before was made, from this observation. Journals keep these in a file of their own.
    #[serde(skip_deserializing)]
    Decided {
        /// What comes next.
        decision: Decision,
        /// What it follows from.
        seen: Box<Observation>,
    },
    /// A step is about to be executed.
    StepStarted {
        /// The step.
        step: Box<Step>,
    },
    /// Progress of a step that takes long: one line from the host or the provider, escaped and limited in length.
    StepProgress {
        /// The step.
        step: Box<Step>,
        /// The line.
        line: String,
    },
    /// A step was executed, and its end state is reached.
    #[serde(rename = "stepStands")]
    StepSatisfied {
        /// The step.
        step: Box<Step>,
        /// What shows this.
        evidence: Evidence,
        /// Duration in milliseconds.
        took_ms: u64,
    },
    /// A step failed, or its end state was not reached in time.
    StepFailed {
        /// The step.
        step: Box<Step>,
        /// What was expected and what was observed.
        error: String,
    },
    /// No stage can be executed now, but that may change by itself.
    Waiting {
        /// What the run waits for, or what prevents it from continuing.
        what: String,
        /// Time limit for the whole wait, in seconds.
        at_most_s: u64,
    },
    /// A problem that does not hold back the change: see [`crate::guard::passed_over`].
    Noted {
        /// The problem.
        what: String,
    },
    /// The run stops because a guard refused a change.
    Refused {
        /// The reason.
        refusal: Refusal,
    },
    /// The run ended.
    Ended {
        /// The result.
        verdict: Verdict,
    },
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// All end states are reached.
    Done,
    /// All approved steps are done, but a new plan has more steps, which could not be known before. They need another approval.
    More,
    /// A guard refused a change. Nothing was done after that.
    Refused {
        /// The reasons.
        refusals: Vec<Refusal>,
    },
    /// A step failed.
    Failed {
        /// The step.
        step: Box<Step>,
        /// What was expected and what was observed.
        error: String,
    },
    /// It is unknown whether everything is done.
    #[serde(rename = "unseen")]
    Unknown {
        /// The missing facts.
        missing: Vec<String>,
    },
    /// The operator stopped the run. A new plan has the remaining steps.
    Stopped {
        /// Number of remaining steps.
        left: usize,
    },
}
