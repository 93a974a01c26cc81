//! Makes the first plan of a command, and waits for what may still arrive by itself. Start at [`consider`].

use std::{collections::BTreeSet, time::Duration};

use quorate_base::timeouts::scaled;
use quorate_plan::{
    Intent, NodeName, Observation, Plan, Planning, Quorum, Refusal, Seen,
    observation::HostFacts,
    plan,
    plan::{Waiting, lint},
};
use tokio::time::{Instant, sleep};

use crate::{
    check_images,
    observe::TimedObservation,
    overload, pace,
    seam::{Environment, Hosts, Infra},
};

/// What a plan is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It is executed. Its machines may have been switched on a moment ago.
    Run,
    /// It is only shown or saved.
    Preview,
}

/// How long to wait for booting or unresponsive hosts before the first action.
pub(crate) fn arriving_max(seen: &Observation) -> Duration {
    let boots = |host: &Seen<HostFacts>| {
        host.get()
            .is_ok_and(|facts| matches!(facts.booting, Seen::Known { value: true, .. }))
    };
    if seen.hosts.values().any(boots) {
        pace::BOOT_MAX
    } else {
        pace::VERDICT_MAX
    }
}

/// Whether this machine has a route to none of the hosts. Then they are all off, or it is on another network.
fn has_no_route(seen: &Observation) -> bool {
    let is_unrouted = |host: &Seen<HostFacts>| host.get().is_err_and(|why| why.has_no_route());
    seen.hosts.values().all(is_unrouted)
}

/// The hosts that do not respond, are booting, or have just booted.
fn late_hosts(seen: &Observation) -> impl Iterator<Item = NodeName> {
    let is_up = |facts: &HostFacts| {
        facts.booting.get() != Ok(&true) && !facts.machine.get().is_ok_and(|it| it.just_booted)
    };
    let late = seen.hosts.iter();
    let late = late.filter(move |(_, host)| !host.get().is_ok_and(is_up));
    late.map(|(node, _)| node.clone())
}

/// Whether etcd has no quorum, and none of these hosts has a member that could start and bring it back.
fn stays_without_quorum(seen: &Observation, late: &BTreeSet<NodeName>) -> bool {
    let has_no_data = |node| {
        let data = seen.host(node).and_then(|facts| facts.etcd_data.get());
        data.is_ok_and(|data| !data.wal)
    };
    Quorum::of(seen).is_err() && late.iter().all(has_no_data)
}

/// Whether all hosts respond, and one finished booting shortly before the command began.
fn has_just_booted(seen: &Observation) -> bool {
    let hosts: Result<Vec<_>, _> = seen.hosts.values().map(Seen::get).collect();
    let is_recent = |facts: &&HostFacts| facts.machine.get().is_ok_and(|it| it.just_booted);
    hosts.is_ok_and(|hosts| hosts.iter().any(is_recent))
}

/// Observes and plans. As long as the plan only waits, repeats this for a limited time: hosts may be booting, or an unresponsive host may have to be
/// declared dead, for which one failed observation is not enough. After hosts have booted, their components get some time to start. An overloaded
/// cluster is observed again. `tell` receives each awaited condition once, with the time limit.
pub async fn consider<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    intent: &Intent,
    purpose: Purpose,
    tell: &mut dyn FnMut(&[Waiting], Duration),
) -> (Observation, Planning) {
    let (mut seen, mut planning) = considered(plan, world, intent, purpose, tell).await;
    check_images(&world.hosts, intent, &mut seen).await;
    if !seen.unavailable_images.is_empty() {
        planning = plan(intent, &seen);
    }
    let closed = crate::ports::check(&world.hosts, intent, &seen, &planning.plan).await;
    if !closed.is_empty() {
        planning.plan = Plan::default();
        planning.refused.extend(closed);
    }
    // Do not let an operator approve a plan that would not be executed.
    if let Err(refusal) = lint::sound(&planning.plan, &seen) {
        planning.plan = Plan::default();
        planning.refused.push(refusal);
    }
    (seen, planning)
}

pub(crate) async fn considered<H: Hosts, I: Infra>(
    planner: fn(&Intent, &Observation) -> Planning,
    world: &Environment<H, I>,
    intent: &Intent,
    purpose: Purpose,
    tell: &mut dyn FnMut(&[Waiting], Duration),
) -> (Observation, Planning) {
    let began = Instant::now();
    let mut pause = pace::LOOK_PAUSE_MIN;
    let mut arrived: Option<Instant> = None;
    let mut slow_since: Option<Instant> = None;
    let (mut late, mut told) = (BTreeSet::new(), Vec::new());
    loop {
        let asked = Instant::now();
        let mut observed = TimedObservation::look(world, intent).await;
        let seen = observed.now();
        let is_slow = overload::gets_longer_limits(seen, asked.elapsed());
        let planning = planner(intent, seen);
        late.extend(late_hosts(seen));
        if is_amid_election(&planning, seen) && began.elapsed() < pace::FIRST_LOOK_MAX {
            sleep(pause).await;
            pause = pace::longer(pause);
            continue;
        }
        if arrived.is_none() && !planning.refused.is_empty() && has_just_booted(seen) {
            arrived = Some(Instant::now());
        }
        let (mut for_what, since, at_most) = match (arriving(&planning), arrived) {
            (Some(waiting), _) => {
                arrived = Some(Instant::now());
                match purpose == Purpose::Preview && has_no_route(seen) {
                    true => (waiting, began, pace::UNROUTED_MAX),
                    false => (waiting, began, arriving_max(seen)),
                }
            }
            (None, Some(arrived)) => match coming_up(&planning) {
                Some(waiting) if !stays_without_quorum(seen, &late) => {
                    (waiting, arrived, pace::SETTLING_MAX)
                }
                Some(_) | None => return (seen.clone(), planning),
            },
            // One slow response of a healthy API server is no reason to ask the operator for a run.
            (None, None) if only_waits(&planning) => {
                let waiting = coming_up(&planning).unwrap_or_default();
                (waiting, began, pace::FIRST_LOOK_MAX)
            }
            // The first observation has the normal time limits, which an overloaded cluster may never meet.
            (None, None) => match coming_up(&planning) {
                Some(waiting) if is_slow && !planning.refused.is_empty() => {
                    let since = *slow_since.get_or_insert_with(Instant::now);
                    (waiting, since, pace::FIRST_LOOK_MAX)
                }
                Some(_) | None => return (seen.clone(), planning),
            },
        };
        if since.elapsed() >= scaled(at_most) {
            return (seen.clone(), planning);
        }
        for_what.retain(|one| !told.contains(one));
        if !for_what.is_empty() && began.elapsed() >= pace::NEWS_AFTER {
            tell(&for_what, scaled(at_most));
            told.extend(for_what);
        }
        sleep(pause).await;
        pause = pace::longer(pause);
    }
}

/// Whether a voter may only seem unhealthy, because members responded before and after an election. A host completes the move of the leadership
/// that a killed command has begun.
pub(crate) fn is_amid_election(planning: &Planning, seen: &Observation) -> bool {
    let needs_voters = |refusal: &Refusal| {
        matches!(
            refusal,
            Refusal::WouldLoseQuorum { .. } | Refusal::UpgradeBlocked { .. }
        )
    };
    let views = seen.etcd.values();
    let views = views.filter_map(|view| view.get().ok()?.as_ref());
    let leaders: BTreeSet<_> = views.map(|view| view.leader).collect();
    leaders.len() > 1 && planning.refused.iter().any(needs_voters)
}

/// Returns what the planning waits for, if it contains nothing else.
fn arriving(planning: &Planning) -> Option<Vec<Waiting>> {
    let waits =
        planning.plan.is_empty() && planning.refused.is_empty() && !planning.waiting.is_empty();
    waits.then(|| planning.waiting.clone())
}

/// Whether there is a plan, and it changes nothing.
fn only_waits(planning: &Planning) -> bool {
    let plan = &planning.plan;
    planning.refused.is_empty()
        && !plan.is_empty()
        && plan.steps().all(|step| step.ensure.only_waits())
}

/// Returns what becomes available by itself on hosts that have just booted: etcd elects a leader, and API servers start.
fn coming_up(planning: &Planning) -> Option<Vec<Waiting>> {
    let missing: Option<Vec<Waiting>> = planning
        .refused
        .iter()
        .map(|refusal| match refusal {
            Refusal::Missing { missing } => Some(missing.clone().into()),
            _ => None,
        })
        .collect();
    match missing {
        Some(missing) if !missing.is_empty() => Some(missing),
        Some(_) if planning.plan.begins_with_waiting() => {
            let first = planning.plan.stages.first()?;
            let steps = first.steps.iter().map(|step| Waiting {
                on: step.on.clone(),
                what: step.ensure.to_string(),
            });
            Some(steps.collect())
        }
        Some(_) | None => None,
    }
}
