//! The test `power-loss`: one host stops abruptly (or freezes) under load, stays off for a while, and returns.

use std::{net::SocketAddr, time::Duration};

use quorate_exec::{Environment, Hosts, Infra, observe};
use quorate_kube::{Client, KubeError, Kubeconfig};
use quorate_plan::{
    Intent, NodeName, Observation,
    assessment::{Assessment, Health, assess},
    quorum::Quorum,
};
use tokio::time::Instant;

use crate::{
    fault::{Fault, FaultError, Faults},
    history::{self, Outcome},
    leaders::{self, Leader},
    probe::{PERIOD, Probe, Seen},
    report::Report,
};

/// The host that gets the fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The host of the etcd leader.
    Leader,
    /// A control-plane node whose member does not lead: the last by name.
    Follower,
    /// This host.
    Node(NodeName),
}

/// A failure test.
#[derive(Clone, Debug)]
pub struct Drill {
    /// The fault.
    pub fault: Fault,
    /// The host that gets it.
    pub target: Target,
    /// How long the load runs before the fault, to measure the normal state.
    pub before: Duration,
    /// Minimum time for which the host stays off.
    pub away: Duration,
    /// The operator named the cluster, so the test runs even if it is not marked as disposable.
    pub named: bool,
    /// The namespace for the test's objects. It is deleted afterwards.
    pub namespace: String,
}

/// Maximum time until the cluster is healthy again after the host has returned: booting, etcd catching up, Node conditions.
const WHOLE_MAX: Duration = Duration::from_secs(240);

/// Maximum time until all streams succeed again after the fault. After that, the test continues without them.
const RECOVERY_MAX: Duration = Duration::from_secs(120);

/// Time between two checks of whether the cluster has recovered.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Why a test did not run.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The cluster is not marked as disposable.
    #[error(
        "{node} is not marked as disposable, and a failure test breaks hosts: use --cluster {cluster} to test it anyway"
    )]
    NotDisposable {
        /// A host without the mark.
        node: NodeName,
        /// The cluster's name.
        cluster: String,
    },
    /// The cluster was not healthy at the start.
    #[error("the cluster is not healthy before the test: {}", problems(.assessment))]
    NotHealthy {
        /// The observed state.
        assessment: Box<Assessment>,
    },
    /// The host is not a control-plane node, or no leader was observed.
    #[error("there is no such target: {what}")]
    NoTarget {
        /// The host that was requested.
        what: String,
    },
    /// A fault could not be caused or reverted.
    #[error(transparent)]
    Fault(#[from] FaultError),
    /// A request to the API failed.
    #[error("failed to {what}")]
    Api {
        /// The failed action.
        what: &'static str,
        /// Why it failed.
        #[source]
        source: KubeError,
    },
    /// A component that led before a freeze neither leads nor has restarted.
    #[error("{component} on {node} neither renewed its Lease nor restarted within {} s", WHOLE_MAX.as_secs())]
    StaleLeader {
        /// The scheduler or the controller manager.
        component: &'static str,
        /// The host that was frozen.
        node: NodeName,
    },
    /// The cluster did not become healthy again.
    #[error("the cluster was not healthy again within {} s: {}", WHOLE_MAX.as_secs(), problems(.assessment))]
    NotWhole {
        /// The last observed state.
        assessment: Box<Assessment>,
    },
}

fn problems(assessment: &Assessment) -> String {
    let mut texts: Vec<String> = assessment
        .problems
        .iter()
        .map(|problem| format!("{}: {}", problem.on, problem.what))
        .collect();
    texts.extend(assessment.unknown.iter().map(ToString::to_string));
    texts.truncate(4);
    texts.join("; ")
}

/// Runs the test. `tell` gets a line for every phase.
///
/// The host is restored whatever happens after the fault.
///
/// # Errors
/// See [`DrillError`]. Violated rules are not an error: they are in the report.
pub async fn run<H: Hosts, I: Infra>(
    drill: &Drill,
    intent: &Intent,
    world: &Environment<H, I>,
    faults: &impl Faults,
    kubeconfig: &Kubeconfig,
    address: Option<SocketAddr>,
    tell: &mut dyn FnMut(String),
) -> Result<Report, DrillError> {
    let seen = observe(world, intent).await;
    ready(drill, intent, &seen)?;
    let (node, led_etcd) = target(drill, intent, &seen)?;
    let client = Client::new(kubeconfig, address).map_err(unreadable_leases)?;
    let leaders = match drill.fault {
        Fault::Freeze => leaders::on(&client, &node)
            .await
            .map_err(unreadable_leases)?,
        Fault::PowerLoss => Vec::new(),
    };
    tell(format!(
        "probing through the endpoint for {} s",
        drill.before.as_secs()
    ));
    let probe = Probe::start(kubeconfig, address, &drill.namespace)
        .await
        .map_err(|source| DrillError::Api {
            what: "begin to probe",
            source,
        })?;
    tokio::time::sleep(drill.before).await;

    tell(format!(
        "{} of {node}{}",
        drill.fault,
        if led_etcd { ", etcd's leader" } else { "" }
    ));
    let struck = probe.now();
    let outcome = away(drill, &probe, faults, &node, struck, tell).await;
    // Restores the host first and reports errors afterwards, so that no broken host is left.
    let healed = probe.now();
    tell(format!("restoring {node}"));
    let healing = faults.heal(drill.fault, &node).await;
    let recovered = match outcome.and_then(|recovered| Ok(healing.map(|()| recovered)?)) {
        Ok(recovered) => recovered,
        Err(error) => {
            drop(probe);
            if let Err(error) = Probe::clean_up(kubeconfig, address, &drill.namespace).await {
                tell(format!(
                    "could not delete the namespace {}: {error}",
                    drill.namespace
                ));
            }
            return Err(error);
        }
    };

    let back = Instant::now();
    let whole = match wait_for_leaders(&client, leaders, back, tell).await {
        Ok(()) => whole_again(intent, world, tell).await,
        failed => failed,
    };
    let whole_after = back.elapsed();
    // The return of the host may also interrupt clients, which shows a little later.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let ended = probe.now();
    tell("reading everything back".into());
    let (seen, found) = probe.finish().await.map_err(|source| DrillError::Api {
        what: "read back what was written",
        source,
    })?;
    let cleaned = Probe::clean_up(kubeconfig, address, &drill.namespace).await;
    whole?;
    cleaned.map_err(|source| DrillError::Api {
        what: "delete the drill's namespace",
        source,
    })?;
    let violations = history::check(&seen.writes, &found, &seen.watched);
    Ok(report(
        drill,
        intent,
        &node,
        led_etcd,
        &seen,
        violations,
        [struck, healed, ended],
        recovered,
        whole_after,
    ))
}

fn ready(drill: &Drill, intent: &Intent, seen: &Observation) -> Result<(), DrillError> {
    for (node, ..) in intent.spec.machines() {
        let disposable = match seen.host(node).and_then(|facts| facts.mark.get()) {
            Ok(Some(mark)) => mark.disposable,
            Ok(None) => false,
            // A host that was not observed may have the mark. The assessment below reports what is wrong with it, and refuses.
            Err(_) => continue,
        };
        if !disposable && !drill.named {
            return Err(DrillError::NotDisposable {
                node: node.clone(),
                cluster: intent.spec.name.to_string(),
            });
        }
    }
    let assessment = assess(intent, seen);
    match assessment.health {
        Health::Healthy => Ok(()),
        Health::Degraded | Health::QuorumLost | Health::Absent | Health::Unknown => {
            Err(DrillError::NotHealthy {
                assessment: Box::new(assessment),
            })
        }
    }
}

fn target(
    drill: &Drill,
    intent: &Intent,
    seen: &Observation,
) -> Result<(NodeName, bool), DrillError> {
    let leader = Quorum::of(seen).ok().flatten().and_then(|quorum| {
        let member = quorum.members.get(&quorum.leader?)?.clone();
        intent
            .spec
            .peers()
            .into_iter()
            .find(|peer| member.peer_urls.contains(&peer.peer_url()))
            .map(|peer| peer.name)
    });
    let leader = leader.ok_or_else(|| DrillError::NoTarget {
        what: "etcd's leader".into(),
    })?;
    let node = match &drill.target {
        Target::Leader => leader.clone(),
        Target::Follower => {
            let follower = intent
                .spec
                .control_plane
                .keys()
                .rev()
                .find(|node| **node != leader);
            follower.cloned().ok_or_else(|| DrillError::NoTarget {
                what: "a control-plane node that is not etcd's leader".into(),
            })?
        }
        Target::Node(node) if intent.spec.control_plane.contains_key(node) => node.clone(),
        Target::Node(node) => {
            return Err(DrillError::NoTarget {
                what: format!("a control-plane node {node}"),
            });
        }
    };
    let led = node == leader;
    Ok((node, led))
}

/// Causes the fault, and waits until every stream has succeeded again, and at least as long as the test requires. Returns how long the streams took.
async fn away(
    drill: &Drill,
    probe: &Probe,
    faults: &impl Faults,
    node: &NodeName,
    struck: Duration,
    tell: &mut dyn FnMut(String),
) -> Result<Duration, DrillError> {
    faults.strike(drill.fault, node).await?;
    // A response that was already in transit does not count: a stream has recovered when a request succeeds that was sent after the fault was
    // complete.
    let whole = probe.now();
    let recovered = loop {
        if probe.all_succeeded_after(whole).await {
            break probe.now() - struck;
        }
        if probe.now() - struck > RECOVERY_MAX {
            tell(format!(
                "not every stream has succeeded again after {} s",
                RECOVERY_MAX.as_secs()
            ));
            break RECOVERY_MAX;
        }
        tokio::time::sleep(PERIOD).await;
    };
    tokio::time::sleep(drill.away.saturating_sub(probe.now() - struck)).await;
    Ok(recovered)
}

fn unreadable_leases(source: KubeError) -> DrillError {
    let what = "read which scheduler and controller manager lead";
    DrillError::Api { what, source }
}

async fn wait_for_leaders(
    client: &Client,
    leaders: Vec<Leader>,
    thawed: Instant,
    tell: &mut dyn FnMut(String),
) -> Result<(), DrillError> {
    for mut leader in leaders {
        let (component, node) = (leader.component, leader.node.clone());
        tell(format!(
            "waiting: {node}: {component} has to renew its Lease or restart"
        ));
        loop {
            match leader.has_recovered(client).await {
                Ok(true) => break,
                _ if thawed.elapsed() < WHOLE_MAX => tokio::time::sleep(POLL_INTERVAL).await,
                Ok(false) => return Err(DrillError::StaleLeader { component, node }),
                Err(error) => return Err(unreadable_leases(error)),
            }
        }
    }
    Ok(())
}

async fn whole_again<H: Hosts, I: Infra>(
    intent: &Intent,
    world: &Environment<H, I>,
    tell: &mut dyn FnMut(String),
) -> Result<(), DrillError> {
    let began = Instant::now();
    let mut told = String::new();
    loop {
        let assessment = assess(intent, &observe(world, intent).await);
        match assessment.health {
            Health::Healthy => return Ok(()),
            Health::Degraded | Health::QuorumLost | Health::Absent | Health::Unknown => {}
        }
        if began.elapsed() > WHOLE_MAX {
            return Err(DrillError::NotWhole {
                assessment: Box::new(assessment),
            });
        }
        let left = problems(&assessment);
        if left != told {
            tell(format!("waiting: {left}"));
            told = left;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[allow(
    clippy::too_many_arguments,
    reason = "the parts of one report, put together in one place"
)]
fn report(
    drill: &Drill,
    intent: &Intent,
    node: &NodeName,
    led_etcd: bool,
    seen: &Seen,
    violations: Vec<history::Violation>,
    [struck, healed, ended]: [Duration; 3],
    recovered: Duration,
    whole: Duration,
) -> Report {
    let returned =
        [&seen.new, &seen.kept, &seen.write].map(|timeline| timeline.summary(healed, ended));
    Report {
        api_version: "quorate/v1".into(),
        kind: "DrillReport".into(),
        cluster: intent.spec.name.to_string(),
        fault: drill.fault,
        node: node.clone(),
        led_etcd,
        new_connections: seen.new.summary(struck, healed),
        kept_connection: seen.kept.summary(struck, healed),
        writes: seen.write.summary(struck, healed),
        watch_cuts: seen
            .watch_cuts
            .iter()
            .filter(|cut| **cut > struck && **cut <= healed)
            .count(),
        recovered_ms: recovered.as_millis() as u64,
        whole_ms: whole.as_millis() as u64,
        return_gaps_ms: returned.clone().map(|summary| summary.longest_gap_ms),
        return_failed: returned.iter().map(|summary| summary.failed).sum(),
        acknowledged_writes: seen
            .writes
            .iter()
            .filter(|write| {
                matches!(
                    write.outcome,
                    Outcome::Acknowledged { .. } | Outcome::FoundThere
                )
            })
            .count(),
        unknown_writes: seen
            .writes
            .iter()
            .filter(|write| write.outcome == Outcome::Unknown)
            .count(),
        violations,
        load_average: load_average(),
    }
}

/// The load average from the kernel. Empty if it is not available.
fn load_average() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace()
        .take(3)
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use quorate_plan::{Fence, plan};
    use quorate_testkit::{
        World,
        fixture::{Cluster, node},
        walk::{take, turns},
    };

    use super::*;

    fn drill() -> Drill {
        Drill {
            fault: Fault::Freeze,
            target: Target::Leader,
            before: Duration::ZERO,
            away: Duration::ZERO,
            named: false,
            namespace: "x".into(),
        }
    }

    /// Why no test starts on such a cluster after this change.
    fn refused(cluster: Cluster, change: impl FnOnce(&mut World)) -> Option<DrillError> {
        let intent = cluster.intent();
        let mut world = World::new(&intent.spec);
        let planning = plan(&intent, &world.observe(&intent));
        for (step, change) in turns(&planning.plan) {
            take(&mut world, &intent, step, change, Fence(1)).expect("it is brought up");
        }
        change(&mut world);
        world.settle();
        ready(&drill(), &intent, &world.observe(&intent)).err()
    }

    #[test]
    fn a_drill_begins_on_disposable_clusters_that_are_whole() {
        assert!(refused(Cluster::default(), |_| {}).is_none());
        let theirs = Cluster {
            local: false,
            ..Cluster::default()
        };
        let mark = refused(theirs, |_| {});
        assert!(
            matches!(mark, Some(DrillError::NotDisposable { .. })),
            "{mark:?}"
        );
        // The mark of a host that does not respond is unknown. The missing host is reported instead.
        let off = refused(Cluster::default(), |world| world.power_off(&node("cp-3")));
        assert!(
            matches!(off, Some(DrillError::NotHealthy { .. })),
            "{off:?}"
        );
    }
}
