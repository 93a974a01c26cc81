//! The terminal's side of every command that changes a cluster: shows the plan, asks once, shows progress, and prints the cluster's status at
//! the end. Start at [`run`]; [`quorate_exec::operation`] drives the operation.

use std::time::Duration;

use quorate_base::escape;
use quorate_exec::{
    Environment, Hosts, Infra, JournalError, Purpose, StopSignal, check, fence, observe,
    operation::{Ending, Frontend, Planned, Ran, dns_follow_up, dns_spread, operate},
    settle,
};
use quorate_plan::{
    Event, Goal, Intent, Observation, Plan, assessment::assess, plan::Waiting,
    protocol::event::Verdict,
};

use super::{
    backup::{
        by_default,
        recipients::{self, Access},
    },
    bundle::check_components,
    plan::{ONLY_PENDING, pending, refused, say_changes_here, say_notes, say_rest},
};
use crate::{
    cluster::ClusterFile,
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    interrupts::{Interrupts, Stopping},
    known,
    reach::Reach,
    show::{self, assessment, conversion, counted, duration, progress::Progress},
};

/// The Ansible collection reports a change when it reads this.
const DNS_ON_ONE_NODE: &str =
    "The operation is complete, but all pods of cluster DNS run on one node.";

const OLD_CA_REMAINS: &str = "kubeconfigs outside the nodes, and pods that started before now, keep the earlier CA: before it expires, run \
    `quorate kubeconfig --force` and restart the pods that use the API. Then take a backup";

/// Observes the cluster and plans, and shows which hosts it waits for. A plan that `is_not_run` waits less.
///
/// # Errors
/// When the operator interrupts it.
pub(super) async fn plan<H: Hosts, I: Infra>(
    intent: &Intent,
    world: &Environment<H, I>,
    is_not_run: bool,
    console: &mut Console,
) -> Result<Planned, Failure> {
    plan_for(None, intent, world, is_not_run, console).await
}

/// Like [`plan`], for a cluster that may be `new` to this operator: the first wait also says what that may need.
pub(super) async fn plan_for<H: Hosts, I: Infra>(
    mut new: Option<&ClusterFile>,
    intent: &Intent,
    world: &Environment<H, I>,
    is_not_run: bool,
    console: &mut Console,
) -> Result<Planned, Failure> {
    let interrupts = console.interrupts()?;
    let mut report = |hosts: &[Waiting], at_most| {
        say_hosts(hosts, at_most, console);
        if let Some(cluster) = new
            .take()
            .filter(|cluster| !cluster.state().runs().exists())
        {
            cluster.hint_at_keys(console);
        }
    };
    let purpose = match is_not_run {
        true => Purpose::Preview,
        false => Purpose::Run,
    };
    let planned = Planned::new(world, intent, purpose, &mut report);
    interrupts.interruptible(planned).await
}

/// Runs the plan after asking once, unless `yes`, and prints the cluster's status.
///
/// # Errors
/// When the operation did not reach its goal, or the cluster is not healthy afterwards.
pub(super) async fn run<H: Hosts, I: Infra>(
    cluster: &ClusterFile,
    intent: &Intent,
    yes: bool,
    world: &Environment<H, I>,
    planned: Planned,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let interrupts = console.interrupts()?;
    let journals = cluster.state().runs();
    let creates = quorate_plan::planner::creates_cluster(intent, &planned.seen);
    let ending = {
        let mut terminal = Terminal {
            cluster,
            intent,
            yes,
            console,
            reach,
            interrupts: &interrupts,
            running: None,
        };
        let operation = operate(world, intent, planned, &journals, &mut terminal);
        interrupts.interruptible(operation).await??
    };
    let mut prefix = String::new();
    let has_run = matches!(ending, Ending::Ran(_));
    let checks = has_run
        && (creates
            || matches!(
                intent.goal,
                Goal::Convert { .. } | Goal::Replace { .. } | Goal::Restore { .. }
            ));
    let (mut seen, may_improve) = match ending {
        Ending::NothingToDo(planned) => {
            prefix = format!("{}: ", name(intent, console));
            match pending(intent, &planned.seen).is_empty() {
                true => console.say(format!("{prefix}nothing to do")),
                false => console.say(format!("{prefix}{ONLY_PENDING}")),
            }
            // Not interruptible: some hosts would keep the lock.
            let released = fence::release_left_over(world, &planned.seen, intent).await;
            (planned.seen, planned.waited || released)
        }
        Ending::Ran(ran) => {
            completed(&ran, cluster, console)?;
            let seen = interrupts.interruptible(observe(world, intent)).await?;
            // An interrupted run has also locked hosts on which this one had no step left.
            fence::release_left_over(world, &seen, intent).await;
            (seen, true)
        }
    };
    by_default::end(cluster, intent)?;
    if let Some(text) = conversion::status(&cluster.path, intent, &seen) {
        console.say(format!("{prefix}{text}"));
        return known::forget_reset(cluster, intent, &seen, console);
    }
    if let Goal::RenewCertificates { signed, .. } = &intent.goal
        && signed.keys().any(|node| seen.awaits_restore(node))
    {
        console.say("The certificates are installed. Next: run the refused `quorate restore` or `quorate recover` again");
        return Ok(());
    }
    if may_improve {
        let mut report = |reason: &str| say_reason(reason, console);
        let settled = settle(world, intent, &mut report);
        seen = interrupts.interruptible(settled).await?;
    }
    known::forget_reset(cluster, intent, &seen, console)?;
    if let Goal::Restore { .. } = intent.goal {
        for kept in show::backup::kept_nodes(&cluster.path, &intent.spec, &seen) {
            console.warn(kept);
        }
    }
    if has_run && matches!(intent.goal, Goal::RenewCertificates { cas: true, .. }) {
        console.warn(OLD_CA_REMAINS);
    }
    if checks {
        Box::pin(say_check(intent, world, &seen, console)).await?;
    }
    let follow_up = Box::pin(dns_follow_up(world, intent, &seen));
    if let Some((intent, planned)) = interrupts.interruptible(follow_up).await? {
        console.say(DNS_ON_ONE_NODE);
        return Box::pin(run(cluster, &intent, yes, world, planned, console, reach)).await;
    }
    say_health(cluster, intent, &seen, console)
}

/// Ends an operation whose requests another program has relayed as [`run`] ends one: waits until the cluster is healthy, spreads cluster DNS if
/// needed, and prints the cluster's status.
///
/// # Errors
/// When the cluster is not healthy afterwards.
pub(super) async fn settle_relayed<H: Hosts, I: Infra>(
    cluster: &ClusterFile,
    intent: &Intent,
    world: &Environment<H, I>,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let interrupts = console.interrupts()?;
    let mut report = |reason: &str| say_reason(reason, console);
    let settled = settle(world, intent, &mut report);
    let seen = interrupts.interruptible(settled).await?;
    let follow_up = Box::pin(dns_spread(world, intent, &seen));
    if let Some((intent, planned)) = interrupts.interruptible(follow_up).await? {
        console.say(DNS_ON_ONE_NODE);
        return Box::pin(run(cluster, &intent, true, world, planned, console, reach)).await;
    }
    say_health(cluster, intent, &seen, console)
}

/// Completes what [`run`] does after an operation, in case it was interrupted there: releases a lock that is left, and spreads cluster DNS if that is
/// all that the cluster needs.
///
/// # Errors
/// If cluster DNS could not be spread.
pub(super) async fn end_follow_up<H: Hosts, I: Infra>(
    cluster: &ClusterFile,
    intent: &Intent,
    yes: bool,
    world: &Environment<H, I>,
    mut seen: Observation,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let interrupts = console.interrupts()?;
    if fence::release_left_over(world, &seen, intent).await {
        let mut report = |reason: &str| say_reason(reason, console);
        let settled = settle(world, intent, &mut report);
        seen = interrupts.interruptible(settled).await?;
    }
    let follow_up = Box::pin(dns_spread(world, intent, &seen));
    let Some((intent, planned)) = interrupts.interruptible(follow_up).await? else {
        return Ok(());
    };
    console.say(DNS_ON_ONE_NODE);
    Box::pin(run(cluster, &intent, yes, world, planned, console, reach)).await
}

/// Uses the cluster as `quorate check` does. What fails is a warning, because the operation itself is complete.
async fn say_check<H: Hosts, I: Infra>(
    intent: &Intent,
    world: &Environment<H, I>,
    seen: &Observation,
    console: &mut Console,
) -> Result<(), Failure> {
    let (spec, interrupts) = (&intent.spec, console.interrupts()?);
    console.say("checking that the cluster works:");
    let checked = check::run(&world.hosts, spec, seen, check::sample(spec, seen), true);
    let checked = interrupts.interruptible(checked).await?;
    console.ask(show::check::lines(spec, &checked));
    let (known, checked) = (assess(intent, seen).problems, Some(Box::new(checked)));
    for problem in assess(
        intent,
        &Observation {
            checked,
            ..seen.clone()
        },
    )
    .problems
    {
        if problem.cause.is_none() && !known.iter().any(|one| one.what == problem.what) {
            console.warn(format!(
                "{}: {}; `quorate check` tries again",
                problem.on,
                escape::line(&problem.what)
            ));
        }
    }
    Ok(())
}

fn say_health(
    cluster: &ClusterFile,
    intent: &Intent,
    seen: &Observation,
    console: &mut Console,
) -> Result<(), Failure> {
    for line in pending(intent, seen) {
        console.warn(line);
    }
    if let Some(access) = Access::of(cluster, seen) {
        access.warn(cluster, console);
    }
    let judged = assess(intent, seen);
    let paint = console.paint_out();
    console.data(&assessment::verdict(intent, seen, &judged, paint))?;
    console.data(&show::problems::text(&judged, &cluster.path, paint))?;
    match assessment::exit(judged.health) {
        Exit::Done => Ok(()),
        exit => Err(Failure::silent(exit)),
    }
}

struct Terminal<'a, R> {
    cluster: &'a ClusterFile,
    intent: &'a Intent,
    /// Do not ask for confirmation.
    yes: bool,
    console: &'a mut Console,
    reach: &'a R,
    interrupts: &'a Interrupts,
    /// During a run, Ctrl-C stops only the run.
    running: Option<(Progress, Stopping<'a>)>,
}

impl<R: Reach> Frontend for Terminal<'_, R> {
    type Error = Failure;

    async fn approve(&mut self, planned: &Planned, changed: bool) -> Result<(), Failure> {
        let Self {
            cluster,
            intent,
            console,
            ..
        } = self;
        let Planned { seen, planning, .. } = planned;
        let plan = &planning.plan;
        if !plan.is_empty() {
            let paint = console.paint_err();
            console.ask(show::plan::text(plan, &intent.goal, seen, false, paint));
            let size = show::plan::size(plan);
            console.say(format!("\n{}: {size}", name(intent, console)));
            say_changes_here(plan, cluster, console, self.reach).await?;
            say_notes(plan, intent, seen, console);
        }
        say_rest(planning, console);
        if let Some(failure) = refused(planning) {
            for line in pending(intent, seen) {
                console.say(line);
            }
            cluster.hint_at_trust(seen, console);
            hint_at_lost_hosts(intent, planned, console);
            return Err(failure);
        }
        if plan.is_empty() {
            return Ok(());
        }
        let (question, word) = match &intent.goal {
            Goal::Restore { restore, backup } if !changed && !restore.is_joining(seen) => {
                console.warn(show::backup::loss(restore, &backup.summary));
                ("Replace the cluster's data", intent.spec.name.as_str())
            }
            _ => ("Apply this plan", "yes"),
        };
        if !self.yes && !console.confirm(question, word, "use --yes in scripts")? {
            return Err(Failure::usage(match changed {
                true => "cancelled: nothing more was changed",
                false => "cancelled: nothing was changed",
            }));
        }
        check_components(cluster, plan, console)?;
        recipients::confirm(plan, intent, cluster, console)?;
        by_default::begin(cluster, intent, seen)?;
        known::remember(cluster, intent)
    }

    fn run_begins(&mut self, plan: &Plan) -> Result<StopSignal, Failure> {
        let stop = StopSignal::new();
        let progress = Progress::new(self.console, plan.stages.len());
        let stopping = self.interrupts.stopping(stop.clone(), progress.voice())?;
        self.running = Some((progress, stopping));
        Ok(stop)
    }

    fn event(&mut self, event: &Event) {
        if let Some((progress, _)) = &mut self.running {
            progress.show(event);
        }
    }

    fn run_ends(&mut self, journal: Option<&JournalError>) {
        if let Some((mut progress, stopping)) = self.running.take() {
            drop(stopping);
            progress.end();
            let took = duration(progress.elapsed());
            if progress.steps() > 0 {
                let steps = counted(progress.steps(), "step");
                self.console.say(format!("{steps} in {took}"));
            }
        }
        if let Some(error) = journal {
            self.console
                .failure(&Failure::from_error(Exit::Unexpected, error));
        }
    }

    fn waits_for_hosts(&mut self, hosts: &[Waiting], at_most: Duration) {
        say_hosts(hosts, at_most, self.console);
    }

    fn waits_for_health(&mut self, reason: &str) {
        say_reason(reason, self.console);
    }
}

/// An upgrade needs every node. Prints how it continues without one that does not respond.
fn hint_at_lost_hosts(intent: &Intent, planned: &Planned, console: &mut Console) {
    if !matches!(intent.goal, Goal::Upgrade { .. }) || planned.planning.waiting.is_empty() {
        return;
    }
    let label = console.paint_err().paint(Style::Bold, "hint:");
    let spec = &intent.spec;
    let control_plane = spec.control_plane.keys().map(|node| (node, "replace"));
    for (node, verb) in control_plane.chain(spec.workers.keys().map(|node| (node, "remove"))) {
        if planned.seen.host(node).is_err() {
            console.say(format!(
                "{label} if {node} is lost, run `quorate {verb} {node}` first"
            ));
        }
    }
}

/// The cluster's name, for stderr.
fn name(intent: &Intent, console: &Console) -> String {
    let paint = console.paint_err();
    paint.paint(Style::Bold, &intent.spec.name).to_string()
}

fn say_hosts(hosts: &[Waiting], at_most: Duration, console: &mut Console) {
    for line in show::refusal::waiting(hosts, console.paint_err()).lines() {
        console.say(format!("{line} (at most {})", duration(at_most)));
    }
}

fn say_reason(reason: &str, console: &mut Console) {
    console.say(format!("waiting: {}", escape::text(reason)));
}

/// Checks that a run has completed its plan.
fn completed(ran: &Ran, cluster: &ClusterFile, console: &mut Console) -> Result<(), Failure> {
    let again = format!(
        "run the same command again to continue; `quorate journal explain {}` shows what happened",
        ran.id
    );
    let failure = match &ran.verdict {
        Verdict::Done | Verdict::More => return Ok(()),
        Verdict::Refused { refusals } => {
            console.ask(show::refusal::all(refusals, console.paint_err()));
            return Err(Failure::silent(Exit::Refused).hint(format!(
                "completed steps are kept; `quorate status -f {}` shows the cluster",
                crate::show::path_word(&cluster.path)
            )));
        }
        Verdict::Failed { step, error } => {
            Failure::new(Exit::StepFailed, show::plan::failure(step, error))
        }
        Verdict::Unknown { missing } => {
            let mut failure = Failure::new(
                Exit::Unknown,
                "could not check whether all steps are complete",
            );
            failure.causes = missing.iter().map(|one| escape::text(one)).collect();
            failure
        }
        Verdict::Stopped { left } => {
            let exit = match ran.journal_failed {
                true => Exit::Unexpected,
                false => Exit::Interrupted,
            };
            Failure::new(
                exit,
                format!("stopped, {} remaining", counted(*left, "step")),
            )
        }
    };
    Err(failure.hint(again))
}
