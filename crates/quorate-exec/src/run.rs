//! Executes an approved plan in a loop: observe, plan again, check the guards, act, and observe until the end state is reached. Start at [`run`].
//!
//! A run rolls nothing back and keeps no state: what is left to do follows from the observation. If a stage fails, the run ends once the running
//! steps have ended.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

use quorate_base::{escape, timeouts::scaled};
use quorate_plan::{
    Event, Intent, Observation, Operator, Plan, Planning, Refusal, Stage, Step,
    guard::passed_over,
    plan,
    plan::{
        next::{Decision, Hold, Next, next},
        urgent,
    },
    protocol::event::Verdict,
};
use tokio::time::{Instant, sleep};

use crate::{
    fence::{self, HeldLock},
    gate::Gate,
    hold::{awaited, ended, is_missing, may_rest, patience, refused},
    observe::TimedObservation,
    overload::Overload,
    pace, reuse,
    seam::{Environment, Hosts, Infra},
    stage::act,
    stop::{Stop, StopSignal},
    unready,
};

/// Executes `approved` until nothing of it is left, and returns the result. The same is reported as events. Each action has an event before and after
/// it.
///
/// The run continues as long as planning again yields the rest of the approved plan. It ends with [`Verdict::More`] if the approved plan is complete
/// and more is needed.
///
/// The run releases the lock when the approved plan is complete, if it has changed nothing, or if an upgrade or defragmentation has failed.
/// Otherwise the operation stays active on its hosts: any
/// operator's machine can complete it, and no other command can start meanwhile.
pub async fn run<H: Hosts, I: Infra>(
    approved: &Plan,
    intent: &Intent,
    world: &Environment<H, I>,
    operator: &Operator,
    stop: &StopSignal,
    emit: &mut dyn FnMut(Event),
) -> Verdict {
    run_planned(plan, approved, intent, world, operator, stop, emit).await
}

/// The planning function. It is a parameter so that tests can use a plan with three steps.
type Planner = fn(&Intent, &Observation) -> Planning;

async fn run_planned<H: Hosts, I: Infra>(
    planner: Planner,
    approved: &Plan,
    intent: &Intent,
    world: &Environment<H, I>,
    operator: &Operator,
    stop: &StopSignal,
    emit: &mut dyn FnMut(Event),
) -> Verdict {
    let run = Run {
        planner,
        approved,
        intent,
        world,
        stop,
        emit: RefCell::new(emit),
        acted: Cell::new(false),
        tries: RefCell::default(),
        rests: Cell::new(true),
        left: Cell::new(approved.len()),
        noted: RefCell::default(),
        decided: RefCell::default(),
        is_urgent: Cell::new(false),
    };
    run.tell(Event::Started {
        operator: operator.clone(),
        intent: Box::new(intent.clone()),
        plan: approved.clone(),
    });
    let mut held = None;
    let verdict = run.to_the_end(operator, &mut held).await;
    let needs_a_fix = intent.goal.profile().unlocks_after_failure
        && matches!(
            verdict,
            Verdict::Refused { .. } | Verdict::Failed { .. } | Verdict::Unknown { .. }
        );
    if let Some(held) = held
        && (matches!(verdict, Verdict::Done | Verdict::More) || needs_a_fix || !run.acted.get())
    {
        for error in held.release(&world.hosts).await {
            tracing::warn!(%error, "could not release the lock");
        }
    }
    if let Verdict::Refused { refusals } = &verdict {
        for refusal in refusals {
            run.tell(Event::Refused {
                refusal: refusal.clone(),
            });
        }
    }
    run.tell(Event::Ended {
        verdict: verdict.clone(),
    });
    verdict
}

/// Executes one stage of an operation that another program continues. See [`crate::relayed`].
pub(crate) async fn act_on<H: Hosts, I: Infra>(
    stage: &Stage,
    observed: TimedObservation,
    intent: &Intent,
    world: &Environment<H, I>,
    held: &HeldLock,
    emit: &mut dyn FnMut(Event),
) -> Result<(), Verdict> {
    let approved = Plan {
        stages: vec![stage.clone()],
    };
    let stop = StopSignal::new();
    let run = Run {
        planner: plan,
        approved: &approved,
        intent,
        world,
        stop: &stop,
        emit: RefCell::new(emit),
        acted: Cell::new(false),
        tries: RefCell::default(),
        rests: Cell::new(false),
        left: Cell::new(approved.len()),
        noted: RefCell::default(),
        decided: RefCell::default(),
        is_urgent: Cell::new(false),
    };
    act(&run, held, stage, &RefCell::new(observed)).await
}

/// A run in progress.
pub(crate) struct Run<'a, H, I> {
    planner: Planner,
    pub(crate) approved: &'a Plan,
    pub(crate) intent: &'a Intent,
    pub(crate) world: &'a Environment<H, I>,
    pub(crate) stop: &'a StopSignal,
    emit: RefCell<&'a mut dyn FnMut(Event)>,
    /// Whether the run has changed something. Afterwards the cluster may need a moment until planning yields the rest of the plan again.
    pub(crate) acted: Cell<bool>,
    /// How often the run has acted on each step.
    pub(crate) tries: RefCell<Vec<(String, Step, u32)>>,
    /// Whether the cluster can safely stay as it is, according to an observation after the last action. If so, the run can stop while it waits.
    pub(crate) rests: Cell<bool>,
    /// The number of steps in the latest plan.
    left: Cell<usize>,
    /// Notes that were already reported.
    noted: RefCell<BTreeSet<String>>,
    /// The last decision.
    decided: RefCell<Option<Decision>>,
    /// Whether the latest plan begins with an urgent join.
    is_urgent: Cell<bool>,
}

impl<H: Hosts, I: Infra> Run<'_, H, I> {
    pub(crate) fn tell(&self, event: Event) {
        (self.emit.borrow_mut())(event);
    }

    /// Observes everything. An urgent join does not need the targets, so it hardly waits for a cloud API that does not respond.
    pub(crate) async fn look(&self) -> TimedObservation {
        let targets_within = self.is_urgent.get().then_some(pace::URGENT_TARGETS_MAX);
        TimedObservation::look_within(self.world, self.intent, targets_within).await
    }

    async fn to_the_end(&self, operator: &Operator, held: &mut Option<HeldLock>) -> Verdict {
        let mut shown = 0;
        let began = Instant::now();
        let mut pause = pace::LOOK_PAUSE_MIN;
        let mut told = BTreeSet::new();
        let mut ready = None;
        let mut gate = Gate::default();
        loop {
            let next = match ready.take() {
                Some(next) => Ok(Some(next)),
                None => self.next().await,
            };
            let (Next { stage, left }, mut observed) = match next {
                Ok(Some(next)) => next,
                Ok(None) => return self.last_gate(&mut gate, Verdict::Done).await,
                Err(Verdict::More) => return self.last_gate(&mut gate, Verdict::More).await,
                Err(verdict) => return verdict,
            };
            if self.stops_at(observed.now()) {
                return Verdict::Stopped { left };
            }
            let Some(held) = held else {
                let seen = observed.now();
                match fence::take(
                    &self.world.hosts,
                    seen,
                    self.intent,
                    self.approved,
                    operator,
                )
                .await
                {
                    Ok(taken) => {
                        self.tell(Event::Fenced {
                            fence: taken.fence(),
                        });
                        *held = Some(taken);
                    }
                    // A host that is booting has a running machine, and will respond in a moment.
                    Err(refusals)
                        if refusals.iter().all(is_missing)
                            && began.elapsed() < pace::FENCE_MAX
                            && self.stop.asked() == Stop::No =>
                    {
                        let what = refusals.first().map(Refusal::to_string).unwrap_or_default();
                        self.tell_wait(&mut told, what, began, pace::FENCE_MAX);
                        sleep(pause).await;
                        pause = pace::longer(pause);
                    }
                    Err(refusals) => return refused(refusals),
                }
                // Another operator may have changed the cluster after the last observation and before the lock was taken. So observe again.
                continue;
            };
            match self.through(&mut gate, Some(&stage), observed.now()).await {
                Ok(false) => {}
                Ok(true) => continue,
                Err(verdict) => return verdict,
            }
            let number = self.number(&stage);
            if number > shown {
                shown = number;
                self.tell(Event::StageStarted {
                    number,
                    title: stage.title.clone(),
                    change: stage.change.clone(),
                });
                self.note(&stage, observed.now());
            }
            self.rests.set(false);
            let observed = RefCell::new(observed);
            let end = tokio::select! {
                biased;
                end = act(self, held, &stage, &observed) => end,
                () = self.stop.reached(Stop::Now) => return Verdict::Stopped { left },
            };
            if let Err(verdict) = end {
                return verdict;
            }
            if !self.rests.get() {
                self.left.set(left.saturating_sub(stage.steps.len()));
            }
            ready = self.next_at_once(&stage, observed.into_inner());
        }
    }

    /// Passes the gate, unless the operator stops the run. Returns whether the observation is outdated.
    async fn through(
        &self,
        gate: &mut Gate,
        stage: Option<&Stage>,
        seen: &Observation,
    ) -> Result<bool, Verdict> {
        tokio::select! {
            biased;
            passed = Box::pin(gate.before(self, stage, seen)) => passed.map_err(|refusal| refused(vec![refusal])),
            () = self.is_left() => Err(self.stopped()),
        }
    }

    /// Checks the last node that the run has changed.
    async fn last_gate(&self, gate: &mut Gate, verdict: Verdict) -> Verdict {
        if !gate.has_waiting_nodes() {
            return verdict;
        }
        let mut observed = self.look().await;
        self.through(gate, None, observed.now())
            .await
            .err()
            .unwrap_or(verdict)
    }

    /// The stage after `done`, if the observation that `done` ended with is enough for it.
    fn next_at_once(
        &self,
        done: &Stage,
        mut observed: TimedObservation,
    ) -> Option<(Next, TimedObservation)> {
        if !reuse::only_moves(done) || self.stop.asked() != Stop::No {
            return None;
        }
        let age = observed.whole_at.elapsed();
        let seen = observed.now();
        let planning = (self.planner)(self.intent, seen);
        let next = next(&planning, Some(self.approved), self.intent, seen).ok()??;
        // An older part of the observation may show an earlier stage as open.
        let is_later = self.number(&next.stage) > self.number(done);
        if !is_later || !reuse::is_enough(done, &next.stage, age) {
            return None;
        }
        self.tell_decision(Decision::Stage(next.stage.clone()), seen);
        self.left.set(next.left);
        Some((next, observed))
    }

    /// Reports, once each, problems that the guard only tolerates for this stage's change.
    fn note(&self, stage: &Stage, seen: &Observation) {
        let Some(change) = &stage.change else { return };
        for refusal in passed_over(seen, change) {
            let what = escape::line(&format!(
                "{refusal}; two voters tolerate no failure, so the third one joins anyway"
            ));
            if self.noted.borrow_mut().insert(what.clone()) {
                self.tell(Event::Noted { what });
            }
        }
    }

    /// Reports a decision that differs from the previous one. A new observation alone is not reported.
    fn tell_decision(&self, decision: Decision, seen: &Observation) {
        if self.decided.borrow().as_ref() != Some(&decision) {
            self.decided.replace(Some(decision.clone()));
            self.tell(Event::Decided {
                decision,
                seen: Box::new(seen.clone()),
            });
        }
    }

    /// Reports each reason of a wait once. A delay of a few moments is not reported.
    fn tell_wait(
        &self,
        told: &mut BTreeSet<String>,
        what: String,
        since: Instant,
        at_most: Duration,
    ) {
        if since.elapsed() >= pace::NEWS_AFTER && told.insert(what.clone()) {
            self.tell(Event::Waiting {
                what: escape::line(&what),
                at_most_s: at_most.as_secs(),
            });
        }
    }

    /// Waits until a stop is requested that is allowed while the run observes and waits.
    async fn is_left(&self) {
        let enough = if self.rests.get() {
            Stop::AtSafePoint
        } else {
            Stop::Now
        };
        self.stop.reached(enough).await;
    }

    /// Observes and plans until a stage can be executed, nothing is left, or neither is going to happen.
    ///
    /// Right after an action, a host may restart the components that report its state. A refusal or a changed plan then gets a limited time to
    /// resolve.
    async fn next(&self) -> Result<Option<(Next, TimedObservation)>, Verdict> {
        let since = Instant::now();
        let mut pause = pace::LOOK_PAUSE_MIN;
        let mut told = BTreeSet::new();
        let mut overload = Overload::default();
        let mut longest = Duration::ZERO;
        loop {
            let began = Instant::now();
            // An observation may wait for an unresponsive host for longer than an operator waits after Ctrl-C.
            let mut observed = tokio::select! {
                biased;
                () = self.is_left() => return Err(self.stopped()),
                observed = self.look() => observed,
            };
            self.rests
                .set(!self.acted.get() || may_rest(observed.now()));
            let seen = observed.now();
            let planning = (self.planner)(self.intent, seen);
            self.is_urgent
                .set(!urgent::stages(&planning.plan, seen).is_empty());
            let result = next(&planning, Some(self.approved), self.intent, seen);
            self.tell_decision(Decision::of(&result, &planning, self.intent, seen), seen);
            let hold = match result {
                Ok(None) => return Ok(None),
                Ok(Some(next)) => {
                    self.left.set(next.left);
                    return Ok(Some((next, observed)));
                }
                Err(hold) => hold,
            };
            let cause = unready::cause(&hold, &planning.plan, seen);
            let mut usual = patience(&hold, self.acted.get(), seen);
            longest = longest.max(usual.min(pace::SETTLING_MAX));
            // An observation that lacks information says nothing about what the run was waiting for, so it does not shorten that wait.
            if matches!(&hold, Hold::Refused(refusals) if refusals.iter().all(is_missing)) {
                overload.note(seen, began.elapsed());
                usual = usual.max(longest);
            } else if matches!(&hold, Hold::PlanChanged(change) if change.only_waits()) {
                // An overloaded API server responds, but is unready because its own check of etcd times out.
                overload.note(seen, began.elapsed());
            }
            let patience = scaled(overload.patience(usual));
            if since.elapsed() >= patience || self.stop.asked() >= Stop::BeforeNextEffect {
                return Err(match (hold, cause) {
                    (Hold::PlanChanged(_), Some(cause)) => refused(vec![cause]),
                    (hold, _) => ended(hold),
                });
            }
            let what = cause.map_or_else(|| awaited(&hold), |cause| cause.to_string());
            self.tell_wait(&mut told, what, since, patience);
            tokio::select! {
                biased;
                () = self.is_left() => return Err(self.stopped()),
                () = self.stop.reached(Stop::BeforeNextEffect) => {}
                () = sleep(pause) => {}
            }
            pause = pace::longer(pause);
        }
    }

    fn stopped(&self) -> Verdict {
        Verdict::Stopped {
            left: self.left.get(),
        }
    }

    /// Whether to stop here, between two independent steps.
    pub(crate) fn stops_at(&self, seen: &Observation) -> bool {
        match self.stop.asked() {
            Stop::No => false,
            Stop::AtSafePoint => !self.acted.get() || may_rest(seen),
            Stop::BeforeNextEffect | Stop::Now => true,
        }
    }

    /// The stage's number in the approved plan, starting at 1.
    fn number(&self, stage: &Stage) -> usize {
        let place = self.approved.stages.iter().position(|old| {
            old.title == stage.title
                && old.change == stage.change
                && stage.steps.iter().all(|step| old.steps.contains(step))
        });
        1 + place.expect("the plan is the rest of the approved one, so its stages are in it")
    }
}

#[cfg(test)]
#[path = "run_tests/mod.rs"]
pub(crate) mod tests;
