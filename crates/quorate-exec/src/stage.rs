//! Executes one stage. Its hosts are processed in parallel, up to [`crate::HOSTS_AT_ONCE`], and the steps of one host in order. Start at [`act`].

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use quorate_base::{escape, timeouts::scaled};
use quorate_plan::{
    Ensure, Event, Evidence, HostState, InfraState, NodeName, Place, Refusal, Request, Stage,
    Status, Step, protocol::event::Verdict, refusal::RefusalCode,
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    fence::HeldLock,
    hold::{may_rest, refused},
    observe::TimedObservation,
    overload::Overload,
    pace,
    run::Run,
    seam::{HostError, Hosts, Infra},
    side_by_side::side_by_side,
    stop::Stop,
};

/// Executes all steps of a stage whose end states are not reached yet. After a failure no further step starts, and the running ones are awaited.
///
/// # Errors
/// The result of the run: the first failure in the order of the stage.
pub(crate) async fn act<H: Hosts, I: Infra>(
    run: &Run<'_, H, I>,
    held: &HeldLock,
    stage: &Stage,
    observed: &RefCell<TimedObservation>,
) -> Result<(), Verdict> {
    let running = RunningStage {
        run,
        held,
        stage,
        observed,
        failed: Cell::new(false),
        looking: Mutex::default(),
    };
    let mut lanes: Vec<(Place, Vec<&Step>)> = Vec::new();
    for step in &stage.steps {
        let place = lane(step);
        match lanes.iter_mut().find(|(lane, _)| *lane == place) {
            Some((_, steps)) => steps.push(step),
            None => lanes.push((place, vec![step])),
        }
    }
    let ends = side_by_side(lanes.iter().map(|(_, steps)| running.act_on_lane(steps))).await;
    let refusals = ends.iter().flat_map(|end| match end {
        Err(Verdict::Refused { refusals }) => refusals.as_slice(),
        Ok(()) | Err(_) => &[],
    });
    let refusals: Vec<Refusal> = refusals.cloned().collect();
    if !refusals.is_empty() && stage.steps.iter().any(only_checks) {
        return Err(refused(refusals));
    }
    ends.into_iter().collect()
}

/// Whether the other hosts continue after this step has failed, so that one run finds the blockers of all.
fn only_checks(step: &Step) -> bool {
    matches!(step.ensure, Ensure::Host(HostState::UpgradeStaged(_)))
}

/// The queue of a step. A provider can work on several machines in parallel, so each machine has its own queue, which is also that of its host.
fn lane(step: &Step) -> Place {
    match &step.ensure {
        Ensure::Infra(infra) => Place::Host(infra.node().clone()),
        Ensure::Host(_) => step.on.clone(),
    }
}

/// Why a step has not reached its end state.
pub(crate) enum Failure {
    /// The host or its guard refused.
    Refused(Refusal),
    /// Any other failure, as a message.
    Failed(String),
    /// A stop was requested before the end state was reached.
    Left,
}

/// A stage that is being executed.
pub(crate) struct RunningStage<'a, 'r, H, I> {
    pub(crate) run: &'a Run<'r, H, I>,
    pub(crate) held: &'a HeldLock,
    stage: &'a Stage,
    pub(crate) observed: &'a RefCell<TimedObservation>,
    failed: Cell<bool>,
    /// Locked during an observation of all hosts, so that the steps share one.
    looking: Mutex<()>,
}

impl<H: Hosts, I: Infra> RunningStage<'_, '_, H, I> {
    async fn act_on_lane(&self, steps: &[&Step]) -> Result<(), Verdict> {
        for step in steps {
            if self.failed.get() || self.stops() {
                return Ok(());
            }
            if let Err(verdict) = self.bring_to_end_state(step).await {
                if !only_checks(step) {
                    self.failed.set(true);
                }
                return Err(verdict);
            }
        }
        Ok(())
    }

    /// Whether no further step of this stage may start. A stage that changes etcd's membership is always completed once it has started.
    fn stops(&self) -> bool {
        match self.run.stop.asked() {
            Stop::No => false,
            Stop::AtSafePoint => {
                self.stage.change.is_none() && self.run.stops_at(self.observed.borrow_mut().now())
            }
            Stop::BeforeNextEffect | Stop::Now => true,
        }
    }

    async fn bring_to_end_state(&self, step: &Step) -> Result<(), Verdict> {
        let begun = Instant::now();
        if let Status::Reached(evidence) = self.status(step) {
            self.is_satisfied(step, evidence, begun);
            return Ok(());
        }
        self.run.tell(Event::StepStarted {
            step: Box::new(step.clone()),
        });
        // The journal has just received the event for this action. If it could not write the event, the action must not start.
        if self.run.stop.asked() >= Stop::BeforeNextEffect {
            return Ok(());
        }
        self.run.acted.set(true);
        let failure = match self.try_again(step) {
            Ok(()) => match self
                .satisfy(step, begun + scaled(step.ensure.limit()))
                .await
            {
                Ok(evidence) => {
                    self.is_satisfied(step, evidence, begun);
                    return Ok(());
                }
                Err(failure) => failure,
            },
            Err(failure) => failure,
        };
        let (error, verdict) = match failure {
            // Treat the step as not started. The next run executes it again.
            Failure::Left => return Ok(()),
            Failure::Refused(refusal) => (refusal.to_string(), refused(vec![refusal])),
            Failure::Failed(error) => (
                error.clone(),
                Verdict::Failed {
                    step: Box::new(step.clone()),
                    error,
                },
            ),
        };
        self.run.tell(Event::StepFailed {
            step: Box::new(step.clone()),
            error,
        });
        Err(verdict)
    }

    fn is_satisfied(&self, step: &Step, evidence: Evidence, begun: Instant) {
        self.run.tell(Event::StepSatisfied {
            step: Box::new(step.clone()),
            evidence,
            took_ms: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
        });
    }

    pub(crate) fn status(&self, step: &Step) -> Status {
        step.status(self.observed.borrow_mut().now())
    }

    /// Counts how often the run has acted on a step of this stage. If an end state is repeatedly lost, the run reports a failure instead of repeating the step
    /// forever.
    fn try_again(&self, step: &Step) -> Result<(), Failure> {
        let mut tries = self.run.tries.borrow_mut();
        match tries
            .iter_mut()
            .find(|(title, tried, _)| tried == step && *title == self.stage.title)
        {
            Some((.., times)) if *times >= pace::TRIES_MAX => Err(Failure::Failed(format!(
                "the step succeeded {times} times in this run, but its result did not last"
            ))),
            Some((.., times)) => {
                *times += 1;
                Ok(())
            }
            None => {
                tries.push((self.stage.title.clone(), step.clone(), 1));
                Ok(())
            }
        }
    }

    /// Acts once, then observes until the end state is reached.
    async fn satisfy(&self, step: &Step, deadline: Instant) -> Result<Evidence, Failure> {
        match (&step.ensure, &step.on) {
            (Ensure::Infra(what), _) if what.is_about_target() => {
                self.move_target(step, what, deadline).await?;
                return self
                    .observe_until_target_satisfied(step, what, deadline)
                    .await;
            }
            (Ensure::Infra(what), _) => self.make_machine(step, what, deadline).await?,
            (Ensure::Host(what), Place::Host(node)) => {
                self.make_on_host(step, what, node, deadline).await?;
                if let HostState::LeaderMoved(_) = what {
                    // The other members were seen with the previous leader, so the guard would not count them as healthy.
                    self.look_at_everything(Duration::ZERO).await;
                }
                let shows = Instant::now() + pace::SHOWS_WITHIN;
                return self
                    .observe_until_satisfied(step, deadline.min(shows))
                    .await;
            }
            (Ensure::Host(_), Place::Operator) => {
                unreachable!("the planner puts host steps on hosts")
            }
        }
        self.observe_until_satisfied(step, deadline).await
    }

    async fn make_machine(
        &self,
        step: &Step,
        what: &InfraState,
        deadline: Instant,
    ) -> Result<(), Failure> {
        match what {
            InfraState::Machine { .. } => {}
            // Release the lock while the host still responds.
            InfraState::MachineOff { node } => {
                self.held.give_back(&self.run.world.hosts, node).await
            }
            InfraState::Target { .. } | InfraState::TargetRemoved { .. } => {
                unreachable!("a load balancer target is not a machine")
            }
        }
        let mut progress = |line: String| self.progress(step, &line);
        let made = timeout_at(deadline, self.run.world.infra.ensure(what, &mut progress)).await;
        match made {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Err(Failure::Failed(escape::text(&error.to_string()))),
            Err(_) => {
                return Err(Failure::Failed(
                    self.late(step, "the provider has not finished"),
                ));
            }
        }
        self.look_at(step).await;
        Ok(())
    }

    /// Sends a request to a host until the host succeeds, refuses, fails, or the time is over. A lost connection is no result: the host may still
    /// execute the request. The request can be repeated, because it describes an end state.
    async fn make_on_host(
        &self,
        step: &Step,
        what: &HostState,
        node: &NodeName,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let mut pause = pace::LOOK_PAUSE_MIN;
        let silence_max = match what {
            // It is expected to be away, for as long as it takes to boot.
            HostState::Rebooted(_) => scaled(step.ensure.limit()),
            _ => pace::SILENCE_MAX,
        };
        // The time since when the host is unresponsive. A single lost connection does not end even a long step.
        let mut silent: Option<Instant> = None;
        let mut told: Option<(String, Instant)> = None;
        let mut unsure: Option<Instant> = None;
        let mut overload = Overload::default();
        loop {
            // The host refused because of missing information, so observe again however recent the last observation is.
            let afresh = unsure.is_some();
            let began = Instant::now();
            let last_contact = Cell::new(began);
            let question = self.ask(step, what, node, afresh, &last_contact);
            // The host itself stops at the deadline, and its response contains the reason.
            let question = timeout_at(deadline + pace::ANSWER_GRACE, question);
            // An unresponsive host may delay the response for long, so a stop request ends the wait. If the host does execute the request, it
            // completes it.
            // A drain may wait for a disruption budget. It is the only action that a host ends when the operator disconnects.
            let asked = if silent.is_some() || matches!(what, HostState::Drained(_)) {
                self.unless_left(question).await?
            } else {
                question.await
            };
            let reason = match asked {
                Ok(Ok(())) => return Ok(()),
                Err(_) => {
                    return Err(Failure::Failed(
                        self.late(step, "the host has not finished"),
                    ));
                }
                Ok(Err(HostError::Refused { refusal, .. })) => {
                    // Missing information may be available soon: a learner or another node's API server is starting. If etcd members were queried
                    // before and after an election, they report two leaders, and the followers of one of them do not count as healthy.
                    silent = None;
                    let since = *unsure.get_or_insert_with(Instant::now);
                    if refusal.code() == RefusalCode::Missing {
                        overload.note(self.observed.borrow_mut().now(), began.elapsed());
                    }
                    let limit = match refusal.code() {
                        RefusalCode::Missing | RefusalCode::WouldLoseQuorum => {
                            overload.patience(pace::SETTLING_MAX)
                        }
                        // The leader's host needs two observations in this session to notice that an open stream is silent.
                        RefusalCode::NotProvenDead => pace::FIRST_LOOK_MAX,
                        _ => Duration::ZERO,
                    };
                    if since.elapsed() >= limit {
                        return Err(Failure::Refused(*refusal));
                    }
                    refusal.to_string()
                }
                Ok(Err(HostError::Failed { error, .. })) => {
                    return Err(Failure::Failed(escape::text(&error)));
                }
                Ok(Err(error @ HostError::Busy { .. })) => {
                    silent = None;
                    error.to_string()
                }
                Ok(Err(HostError::Unreachable { node, detail })) => {
                    // Connecting to an unresponsive host fails much earlier. So this connection was established and then lost.
                    if last_contact.get() > began || began.elapsed() >= pace::SILENCE_MAX {
                        silent = None;
                    }
                    let since = *silent.get_or_insert_with(Instant::now);
                    if since.elapsed() >= silence_max {
                        return Err(Failure::Failed(format!(
                            "{node} did not answer for {} s: {detail}; the result of the action is unknown",
                            since.elapsed().as_secs()
                        )));
                    }
                    format!("{node} does not answer: {detail}")
                }
            };
            if Instant::now() >= deadline {
                return Err(Failure::Failed(self.late(step, &reason)));
            }
            let news = told.as_ref().is_none_or(|(before, at)| {
                let pause = if *before == reason {
                    pace::REASON_EVERY
                } else {
                    pace::OTHER_REASON_AFTER
                };
                at.elapsed() >= pause
            });
            if news {
                self.progress(step, &format!("asking again: {reason}"));
                told = Some((reason, Instant::now()));
            }
            self.pause(&mut pause, deadline).await?;
            self.unless_left(self.look_at(step)).await?;
            if let Status::Reached(_) = self.status(step) {
                return Ok(());
            }
        }
    }

    /// Sends one request to one host: takes the lock there, lets other hosts encrypt the secrets it needs, and asks for the end state. With `afresh`,
    /// the request's evidence is observed right now. `last_contact` is set to the time of the host's last progress message.
    async fn ask(
        &self,
        step: &Step,
        what: &HostState,
        node: &NodeName,
        afresh: bool,
        last_contact: &Cell<Instant>,
    ) -> Result<(), HostError> {
        let hosts = &self.run.world.hosts;
        self.held.on(hosts, node).await?;
        let mut sealed = Vec::new();
        if let Some(secret_transfer) = &step.secret_transfer {
            self.held.on(hosts, secret_transfer.from()).await?;
            let recipient = hosts.recipient(node).await?;
            sealed.push(
                hosts
                    .seal(self.held.fence(), secret_transfer, &recipient)
                    .await?,
            );
        }
        let age_max = match what {
            _ if self.stage.change.is_some() => Some(pace::OBSERVATIONS_AGE_MAX),
            HostState::Backend(_) => Some(pace::READINESS_AGE_MAX),
            _ => None,
        };
        if let Some(age_max) = age_max {
            let age_max = if afresh { Duration::ZERO } else { age_max };
            self.look_at_everything(age_max).await;
        }
        let request = Request {
            fence: self.held.fence(),
            ensure: what.clone(),
            change: self.stage.change.clone(),
            sealed,
            receipt: None,
            accepted: self.run.intent.accepted.clone(),
            peer_observations: self.observed.borrow_mut().now().peer_observations(
                &self.run.intent.spec,
                self.stage.change.as_ref(),
                [what],
            ),
        };
        let mut progress = |line: String| {
            last_contact.set(Instant::now());
            self.progress(step, &line);
        };
        let (outcome, ()) = tokio::join!(
            hosts.ensure(node, request, &mut progress),
            self.hold_writes(step, what)
        );
        self.observed.borrow_mut().record(node, outcome?.report);
        Ok(())
    }

    async fn observe_until_satisfied(
        &self,
        step: &Step,
        deadline: Instant,
    ) -> Result<Evidence, Failure> {
        let mut pause = pace::LOOK_PAUSE_MIN;
        let mut tells = Instant::now() + pace::NEWS_AFTER;
        loop {
            let seen = match self.status(step).evidence() {
                Ok(evidence) => return Ok(evidence),
                Err(seen) => seen,
            };
            if Instant::now() >= deadline {
                let within = scaled(step.ensure.limit()).min(pace::SHOWS_WITHIN);
                return Err(Failure::Failed(late(step, within, &seen)));
            }
            if Instant::now() >= tells {
                self.progress(step, &format!("waiting: {seen}"));
                tells = Instant::now() + pace::REASON_EVERY;
            }
            self.pause(&mut pause, deadline).await?;
            let due = self.observed.borrow().whole_at.elapsed() >= pace::WHOLE_LOOK_EVERY;
            let look = async {
                if due && self.looking.try_lock().is_ok() {
                    self.look_at_everything(pace::WHOLE_LOOK_EVERY).await;
                } else {
                    self.look_at(step).await;
                }
            };
            self.unless_left(look).await?;
        }
    }

    async fn pause(&self, pause: &mut Duration, deadline: Instant) -> Result<(), Failure> {
        let left = deadline.saturating_duration_since(Instant::now());
        self.wait((*pause).min(left)).await?;
        *pause = pace::longer(*pause);
        Ok(())
    }

    /// Waits between two observations or requests.
    ///
    /// # Errors
    /// [`Failure::Left`] if a stop is requested.
    pub(crate) async fn wait(&self, time: Duration) -> Result<(), Failure> {
        self.unless_left(sleep(time)).await
    }

    /// Awaits something that can be cancelled at any moment, because it changes nothing.
    ///
    /// # Errors
    /// [`Failure::Left`] if a stop is requested.
    async fn unless_left<T>(&self, waits: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            biased;
            () = self.is_left() => {
                self.run.rests.set(true);
                Err(Failure::Left)
            }
            ended = waits => Ok(ended),
        }
    }

    /// Waits until a stop is requested and the stage can be left. A change of etcd's membership is always completed once it has started.
    async fn is_left(&self) {
        if self.stage.change.is_some() || !may_rest(self.observed.borrow_mut().now()) {
            std::future::pending::<()>().await;
        }
        self.run.stop.reached(Stop::AtSafePoint).await;
    }

    /// Observes the host of a step, and also its machine if the step is about that.
    pub(crate) async fn look_at(&self, step: &Step) {
        if let Ensure::Infra(infra) = &step.ensure
            && infra.is_about_target()
        {
            let targets = TimedObservation::look_at_targets(self.run.world).await;
            self.observed.borrow_mut().take_in_targets(targets);
            return;
        }
        let (node, with_infra) = match (&step.ensure, &step.on) {
            (Ensure::Infra(infra), _) => (infra.node(), true),
            (Ensure::Host(_), Place::Host(node)) => (node, false),
            (Ensure::Host(_), Place::Operator) => return,
        };
        let probe = TimedObservation::look_at(self.run.world, node, with_infra).await;
        self.observed.borrow_mut().take_in(probe);
    }

    /// Observes all hosts, unless any step has done so within `age_max`.
    pub(crate) async fn look_at_everything(&self, age_max: Duration) {
        let _alone = self.looking.lock().await;
        if self.observed.borrow().whole_at.elapsed() <= age_max {
            return;
        }
        let observed = self.run.look().await;
        self.observed.borrow_mut().merge(observed);
    }

    pub(crate) fn progress(&self, step: &Step, line: &str) {
        self.run.tell(Event::StepProgress {
            step: Box::new(step.clone()),
            line: escape::line(line),
        });
    }

    pub(crate) fn late(&self, step: &Step, seen: &str) -> String {
        late(step, scaled(step.ensure.limit()), seen)
    }
}

fn late(step: &Step, within: Duration, seen: &str) -> String {
    format!(
        "timed out after {} s waiting until {}: {seen}",
        within.as_secs(),
        step.ensure
    )
}
