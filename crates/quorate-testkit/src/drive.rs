//! Executes one operator's run like the command line: observe, plan, lint, run. Start at [`apply`].

use quorate_exec::{Environment, Purpose, StopSignal, consider, run};
use quorate_plan::{
    Event, Intent, Operator, Plan, Planning, plan::lint::lint, protocol::event::Verdict,
};

use crate::{
    memory::{MemoryHosts, MemoryInfra, Script, Shared},
    render,
};

/// The result of an operator's run.
#[derive(Clone, Debug)]
pub struct Run {
    /// How it ended. `None`: a fault killed the process.
    pub verdict: Option<Verdict>,
    /// The plan that was approved.
    pub approved: Plan,
    /// The events that it emitted.
    pub events: Vec<Event>,
    /// Number of effects that it requested.
    pub effects: u64,
}

impl Run {
    /// The result in one line.
    pub fn text(&self) -> String {
        match &self.verdict {
            Some(verdict) => render::verdict(verdict),
            None => "killed".into(),
        }
    }

    fn ended(verdict: Verdict) -> Self {
        Self {
            verdict: Some(verdict),
            approved: Plan::default(),
            events: Vec::new(),
            effects: 0,
        }
    }
}

/// Observes and plans, and approves any plan.
///
/// # Errors
/// The verdict of a run that did not start, for example a refusal.
///
/// # Panics
/// If the lint finds a problem in the plan, which is always a bug of the planner.
pub async fn approve(
    seams: &Environment<MemoryHosts, MemoryInfra>,
    intent: &Intent,
) -> Result<Plan, Verdict> {
    let (seen, planning) = consider(seams, intent, Purpose::Run, &mut |_, _| {}).await;
    let Planning {
        plan,
        waiting,
        refused,
    } = planning;
    if !refused.is_empty() {
        return Err(Verdict::Refused { refusals: refused });
    }
    if plan.is_empty() && !waiting.is_empty() {
        let missing = waiting.iter().map(ToString::to_string).collect();
        return Err(Verdict::Unknown { missing });
    }
    let findings = lint(&plan, &seen);
    assert!(
        findings.is_empty(),
        "the lint finds {findings:?} in\n{}",
        render::plan(&plan)
    );
    Ok(plan)
}

/// Observes, plans, approves any plan, and executes it.
pub async fn apply(shared: &Shared, intent: &Intent, operator: Operator, script: Script) -> Run {
    let (seams, handle) = shared.operator(operator.clone(), script);
    let approved = match approve(&seams, intent).await {
        Ok(approved) => approved,
        Err(verdict) => return Run::ended(verdict),
    };
    let stop = StopSignal::new();
    let mut events = Vec::new();
    let mut emit = |event| events.push(event);
    let verdict = tokio::select! {
        biased;
        () = handle.killed() => None,
        verdict = run(&approved, intent, &seams, &operator, &stop, &mut emit) => Some(verdict),
    };
    if verdict.is_some() {
        handle.kill();
    }
    Run {
        verdict,
        approved,
        events,
        effects: handle.effects(),
    }
}

/// Starts new runs until one has nothing left to do or `runs_max` have ended, as people do after a tool was killed. Each run has a new operator, the
/// first with number `first`. A plan that starts machines is followed by another one that continues.
pub async fn apply_until_done(
    shared: &Shared,
    intent: &Intent,
    first: u32,
    runs_max: u32,
) -> Vec<Run> {
    let mut runs = Vec::new();
    for number in first..first + runs_max {
        let operator = crate::fixture::operator(number);
        let run = apply(shared, intent, operator, Script::none()).await;
        let more = !matches!(run.verdict, Some(Verdict::Done)) || !run.approved.is_empty();
        runs.push(run);
        if !more {
            break;
        }
    }
    runs
}
