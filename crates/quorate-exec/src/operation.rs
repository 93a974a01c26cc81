//! An operation from its first plan to its end: plan, ask for approval, run the plan, and plan again if that made more steps possible.
//! Start at [`operate`].
//!
//! The caller shows the plans and asks the operator, see [`Frontend`].

use std::{path::Path, time::Duration};

use quorate_plan::{
    Ensure, Event, Goal, HostState, Intent, Observation, Plan, Planning, plan::Waiting,
    protocol::event::Verdict,
};

use crate::{
    Purpose, consider, identity,
    journal::{Journal, JournalError, Recorder},
    run,
    seam::{Environment, Hosts, Infra},
    settle::{only_dns_is_on_one_node, settle},
    stop::StopSignal,
};

/// The operator's side of an operation.
#[allow(
    async_fn_in_trait,
    reason = "driven on one task; no adapter has to be Send"
)]
pub trait Frontend {
    /// Why an operation ends without a verdict.
    type Error: From<JournalError>;

    /// Shows a plan and asks the operator to approve it. An empty plan needs no approval. `changed` is true if this operation has already run
    /// a plan.
    ///
    /// # Errors
    /// When the plan is refused, or the operator does not approve it. The operation ends then.
    async fn approve(&mut self, planned: &Planned, changed: bool) -> Result<(), Self::Error>;

    /// A run of the approved plan begins. The returned signal stops it.
    ///
    /// # Errors
    /// When the operator has interrupted the operation. The run does not begin then.
    fn run_begins(&mut self, plan: &Plan) -> Result<StopSignal, Self::Error>;

    /// Shows an event of the run.
    fn event(&mut self, event: &Event);

    /// The run has ended. An error of the journal has stopped it.
    fn run_ends(&mut self, journal: Option<&JournalError>);

    /// The operation waits for hosts that boot or do not respond, at most for this time.
    fn waits_for_hosts(&mut self, hosts: &[Waiting], at_most: Duration);

    /// The operation waits until the cluster is healthy. The reason is not escaped yet.
    fn waits_for_health(&mut self, reason: &str);
}

/// A plan, and the observation that it is based on.
#[derive(Clone, Debug)]
pub struct Planned {
    /// The observation.
    pub seen: Observation,
    /// The plan, with everything that is refused or not possible yet.
    pub planning: Planning,
    /// Whether hosts had to become ready first. Their components may still be starting.
    pub waited: bool,
}

/// How an operation ended.
#[derive(Debug)]
pub enum Ending {
    /// The last plan was empty.
    NothingToDo(Box<Planned>),
    /// A run ended, and no other one follows.
    Ran(Ran),
}

/// A run that ended.
#[derive(Debug)]
pub struct Ran {
    /// Its ID.
    pub id: String,
    /// Its result.
    pub verdict: Verdict,
    /// Whether an error of the journal stopped it.
    pub journal_failed: bool,
}

impl Planned {
    /// Observes and plans. Waits for hosts that boot or do not respond, for a limited time.
    pub async fn new<H: Hosts, I: Infra>(
        world: &Environment<H, I>,
        intent: &Intent,
        purpose: Purpose,
        report: &mut dyn FnMut(&[Waiting], Duration),
    ) -> Self {
        let mut waited = false;
        let mut report = |hosts: &[Waiting], at_most| {
            waited = true;
            report(hosts, at_most);
        };
        let (seen, planning) = consider(world, intent, purpose, &mut report).await;
        Self {
            seen,
            planning,
            waited,
        }
    }
}

/// Runs approved plans until nothing is left to do or a run fails. `journals` is the folder of the journals.
///
/// # Errors
/// When the frontend ends the operation, or a journal cannot be created.
pub async fn operate<H: Hosts, I: Infra, F: Frontend>(
    world: &Environment<H, I>,
    intent: &Intent,
    mut planned: Planned,
    journals: &Path,
    frontend: &mut F,
) -> Result<Ending, F::Error> {
    let mut changed = false;
    let mut moved_dns = false;
    loop {
        frontend.approve(&planned, changed).await?;
        let Planning { plan, waiting, .. } = &planned.planning;
        if plan.is_empty() {
            return Ok(Ending::NothingToDo(Box::new(planned)));
        }
        changed = true;
        let ran = run_plan(world, intent, plan, journals, frontend).await?;
        let mut report = |reason: &str| frontend.waits_for_health(reason);
        match ran.verdict {
            Verdict::More => {}
            Verdict::Done if !waiting.is_empty() => {
                settle(world, intent, &mut report).await;
            }
            // The scheduler places all DNS pods of a new cluster on the first node that is ready. The next plan moves one of them.
            Verdict::Done if intent.goal == Goal::Converge && !moved_dns => {
                let seen = settle(world, intent, &mut report).await;
                moved_dns = only_dns_is_on_one_node(intent, &seen);
                if !moved_dns {
                    return Ok(Ending::Ran(ran));
                }
            }
            Verdict::Done
            | Verdict::Refused { .. }
            | Verdict::Failed { .. }
            | Verdict::Unknown { .. }
            | Verdict::Stopped { .. } => return Ok(Ending::Ran(ran)),
        }
        let mut report = |hosts: &[Waiting], at_most| frontend.waits_for_hosts(hosts, at_most);
        planned = Planned::new(world, intent, Purpose::Run, &mut report).await;
    }
}

/// [`dns_spread`], if the operation of `intent` has moved pods.
pub async fn dns_follow_up<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    intent: &Intent,
    seen: &Observation,
) -> Option<(Intent, Planned)> {
    if !intent.goal.profile().moves_pods {
        return None;
    }
    dns_spread(world, intent, seen).await
}

/// The operation that spreads cluster DNS, if that is all that the cluster needs. `seen` is the observation after [`settle`]. The plan has no other
/// step, because the operator has not asked for `apply`.
pub async fn dns_spread<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    intent: &Intent,
    seen: &Observation,
) -> Option<(Intent, Planned)> {
    if !only_dns_is_on_one_node(intent, seen) {
        return None;
    }
    let mut intent = intent.clone();
    intent.goal = Goal::Converge;
    intent.removed_from_spec.clear();
    intent.removed_workers.clear();
    intent.spec.backups = None;
    let mut silent = |_: &[Waiting], _: Duration| {};
    let planned = Planned::new(world, &intent, Purpose::Run, &mut silent).await;
    let Planning { plan, refused, .. } = &planned.planning;
    // An empty plan counts too: the pods have moved meanwhile.
    let only_spreads = refused.is_empty()
        && plan
            .steps()
            .all(|step| matches!(step.ensure, Ensure::Host(HostState::DnsSpread(_))));
    only_spreads.then_some((intent, planned))
}

async fn run_plan<H: Hosts, I: Infra, F: Frontend>(
    world: &Environment<H, I>,
    intent: &Intent,
    plan: &Plan,
    journals: &Path,
    frontend: &mut F,
) -> Result<Ran, F::Error> {
    let id = identity::new_run_id();
    let journal = Journal::open(journals, &id)?;
    let stop = frontend.run_begins(plan)?;
    let mut recorder = Recorder::new(journal, stop.clone());
    let mut emit = |event: Event| {
        recorder.record(&event);
        frontend.event(&event);
    };
    let operator = world.operator(&id);
    let verdict = run(plan, intent, world, &operator, &stop, &mut emit).await;
    frontend.run_ends(recorder.error());
    Ok(Ran {
        id,
        verdict,
        journal_failed: recorder.error().is_some(),
    })
}
