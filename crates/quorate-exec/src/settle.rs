//! Waits after the last step until the cluster is healthy: pods start, nodes become ready, etcd elects a leader. Start at [`settle`].

use std::{collections::BTreeSet, time::Duration};

use quorate_base::timeouts::scaled;
use quorate_plan::{
    Goal, Intent, Missing, NodeName, Observation, Refusal,
    assessment::{Health, Problem, ProblemKind, assess},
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
    let mut reported = BTreeSet::new();
    // A restore goes on without workers that do not respond. One that has responded during this wait is not lost.
    let is_restore = matches!(intent.goal, Goal::Restore { .. });
    let mut lost: Vec<&NodeName> = intent.spec.workers.keys().filter(|_| is_restore).collect();
    loop {
        let seen = observe(world, intent).await;
        lost.retain(|node| seen.host(node).is_err());
        let Some(reason) = awaited(intent, &seen, &lost) else {
            return seen;
        };
        if began.elapsed() > scaled(HEALTHY_MAX) {
            return seen;
        }
        if reported.insert(reason.clone()) {
            report(&reason);
        }
        sleep(PAUSE).await;
    }
}

/// The first reason to wait. `None`: more time cannot help.
fn awaited(intent: &Intent, seen: &Observation, lost: &[&NodeName]) -> Option<String> {
    let assessment = assess(intent, seen);
    let mut ignored = skipped_workers(intent, seen);
    ignored.extend(lost.iter().filter_map(|node| seen.host(node).err()));
    let may_pass =
        |one: &&Problem| !one.code.is_permanent() && !follows_from_loss(one, lost, intent, seen);
    if let Some(problem) = assessment.problems.iter().find(may_pass) {
        return Some(format!("{}: {}", problem.on, problem.what));
    }
    if let Some(missing) = assessment.unknown.iter().find(|one| !ignored.contains(one)) {
        return Some(missing.to_string());
    }
    let serves = matches!(assessment.health, Health::Healthy | Health::Degraded);
    (!serves).then(|| "the control plane does not serve".into())
}

/// Whether the only problem besides backups is that all pods of the cluster DNS run on one node.
pub(crate) fn only_dns_is_on_one_node(intent: &Intent, seen: &Observation) -> bool {
    let mut assessment = assess(intent, seen);
    assessment
        .problems
        .retain(|one| one.code != ProblemKind::Backups);
    matches!(&assessment.problems[..], [one] if one.code == ProblemKind::DnsOnOneNode)
        && assessment.unknown.is_empty()
}

/// Whether the loss of these workers explains a problem. Nodes that the cluster file lacks may be lost with them.
fn follows_from_loss(
    problem: &Problem,
    lost: &[&NodeName],
    intent: &Intent,
    seen: &Observation,
) -> bool {
    if lost.is_empty() {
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
    let subject = problem.what.split_once(": ");
    let workload = subject.and_then(|(name, _)| workloads.get(name));
    // Each of them may have had one pod of a workload.
    workload.is_some_and(|one| one.wanted as usize <= one.ready as usize + away.len())
        || away.iter().any(|node| problem.on == node.as_str())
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
