//! Waits after the last step until the cluster is healthy: pods start, nodes become ready, etcd elects a leader. Start at [`settle`].

use std::time::Duration;

use quorate_plan::{
    Goal, Intent, Missing, NodeName, Observation, Refusal,
    assessment::{Assessment, BACKUPS, Health, Problem, assess},
};
use tokio::time::{Instant, sleep};

use crate::{
    observe,
    seam::{Environment, Hosts, Infra},
};

/// How long a cluster may take to become healthy.
const HEALTHY_MAX: Duration = Duration::from_secs(180);

/// Pause between two observations.
const PAUSE: Duration = Duration::from_millis(500);

/// Observes the cluster until it is healthy, more time cannot help, or the time is up. Returns the last observation. `report` gets every new
/// reason to wait, which is not escaped yet.
pub async fn settle<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    intent: &Intent,
    report: &mut dyn FnMut(&str),
) -> Observation {
    let began = Instant::now();
    let mut reported = String::new();
    // A restore goes on without workers that do not respond. One that has responded during this wait is not lost.
    let is_restore = matches!(intent.goal, Goal::Restore { .. });
    let mut lost: Vec<&NodeName> = intent.spec.workers.keys().filter(|_| is_restore).collect();
    loop {
        let seen = observe(world, intent).await;
        lost.retain(|node| seen.host(node).is_err());
        let assessment = assess(intent, &seen);
        let skipped = skipped_workers(intent, &seen);
        let only_skipped = assessment.problems.is_empty()
            && !assessment.unknown.is_empty()
            && assessment.unknown.iter().all(|one| skipped.contains(one));
        let only_permanent = assessment.health == Health::Degraded
            && assessment.unknown.is_empty()
            && assessment.problems.iter().all(Problem::is_permanent);
        if assessment.health == Health::Healthy
            || only_permanent
            || only_skipped
            || only_lost_workers(&lost, intent, &seen, &assessment)
            || only_dns_is_on_one_node(intent, &seen)
            || began.elapsed() > HEALTHY_MAX
        {
            return seen;
        }
        let problem = assessment.problems.first();
        let reason = problem
            .map(|problem| format!("{}: {}", problem.on, problem.what))
            .or_else(|| assessment.unknown.first().map(ToString::to_string))
            .unwrap_or_default();
        if reason != reported {
            report(&reason);
            reported = reason;
        }
        sleep(PAUSE).await;
    }
}

/// Whether the only problem besides backups is that all pods of the cluster DNS run on one node. They do not move by themselves.
pub(crate) fn only_dns_is_on_one_node(intent: &Intent, seen: &Observation) -> bool {
    let assessment = assess(intent, seen);
    let on_one_node =
        matches!(seen.api(), Ok(Some(api)) if matches!(api.dns_on_one_node(), Ok(Some(_))));
    let problems = assessment.problems.iter().filter(|one| one.on != BACKUPS);
    on_one_node && problems.count() == 1 && assessment.unknown.is_empty()
}

/// Whether the loss of these workers explains all that is wrong besides backups. Nodes that the cluster file lacks may be lost with them.
fn only_lost_workers(
    lost: &[&NodeName],
    intent: &Intent,
    seen: &Observation,
    assessment: &Assessment,
) -> bool {
    if lost.is_empty() || assessment.health != Health::Degraded {
        return false;
    }
    let Ok(Some(api)) = seen.api() else {
        return false;
    };
    let (Ok(nodes), Ok(workloads)) = (api.nodes.get(), api.workloads.get()) else {
        return false;
    };
    let mut away = lost.to_vec();
    away.extend(
        nodes
            .keys()
            .filter(|node| intent.spec.machine(node).is_none()),
    );
    // Each of them may have had one pod of a workload.
    let lacks_their_pods = |problem: &Problem| {
        let subject = problem.what.split_once(": ");
        let workload = subject.and_then(|(name, _)| workloads.get(name));
        workload.is_some_and(|one| one.wanted as usize <= one.ready as usize + away.len())
    };
    let is_explained = |problem: &Problem| {
        problem.on == BACKUPS
            || away.iter().any(|node| problem.on == node.as_str())
            || lacks_their_pods(problem)
    };
    let hosts: Vec<Missing> = lost
        .iter()
        .filter_map(|node| seen.host(node).err())
        .collect();
    assessment.problems.iter().all(is_explained)
        && assessment.unknown.iter().all(|one| hosts.contains(one))
}

/// Unreachable workers that the operator told the conversion to skip.
fn skipped_workers(intent: &Intent, seen: &Observation) -> Vec<Missing> {
    let is_skipped = |node: &&NodeName| {
        let away = Refusal::WorkerUnreachable {
            node: (*node).clone(),
            seen: String::new(),
        };
        away.accepted(&intent.accepted)
    };
    let workers = intent.spec.workers.keys().filter(is_skipped);
    workers.filter_map(|node| seen.host(node).err()).collect()
}
