//! Lets a rolling operation go on only if a node passes what it passed before it was taken out of service. Start at [`Gate::before`].
//!
//! The gate changes no plan. It runs between stages, and the node keeps its baseline for a run that continues the operation.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_base::{escape, timeouts::scaled};
use quorate_plan::{
    Ensure, Event, Goal, HostState, NodeName, Observation, Place, Quorum, Refusal, Stage,
    observation::{Checked, TrialKind, TrialResult},
    protocol::check::{Baseline, CheckCall, CheckReply},
    refusal::RefusalCode,
};
use tokio::time::{Instant, sleep};

use crate::{Hosts, Infra, check, run::Run, side_by_side};

/// Time for a node to pass. It may still be starting its pod network.
const PASSES_WITHIN: Duration = Duration::from_secs(180);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(2);

/// Number of other nodes that get a pod too.
const PEERS: usize = 2;

/// The nodes that are out of service, each with what it has to pass. `None`: the hosts were not asked yet.
#[derive(Default)]
pub(crate) struct Gate(Option<BTreeMap<NodeName, BTreeSet<TrialKind>>>);

/// The nodes that a stage takes out of service or changes.
fn visited(stage: &Stage) -> BTreeSet<NodeName> {
    let of_step = |step: &quorate_plan::Step| match (&step.ensure, &step.on) {
        (Ensure::Host(HostState::Drained(drained)), _) => Some(drained.node.clone()),
        (
            Ensure::Host(
                HostState::ControlPlaneUpgraded(_)
                | HostState::KubeletUpgraded(_)
                | HostState::Tuned(_)
                | HostState::Rebooted(_)
                | HostState::Maintained(_),
            ),
            Place::Host(node),
        ) => Some(node.clone()),
        _ => None,
    };
    stage.steps.iter().filter_map(of_step).collect()
}

/// Whether a stage lies between the drain of a node and the end of its change.
fn is_on_the_way(stage: &Stage) -> bool {
    stage.steps.iter().all(|step| {
        matches!(
            step.ensure,
            Ensure::Infra(_)
                | Ensure::Host(
                    HostState::BackendRemoved(_)
                        | HostState::LeaderMoved(_)
                        | HostState::Serving(_)
                )
        )
    })
}

impl Gate {
    pub(crate) fn has_waiting_nodes(&self) -> bool {
        self.0.as_ref().is_some_and(|waiting| !waiting.is_empty())
    }

    /// Checks the nodes whose change is over, and takes the baselines of those that `stage` changes. `None`: the plan is complete. Returns whether
    /// that took time, so that the observation is outdated.
    pub(crate) async fn before<H: Hosts, I: Infra>(
        &mut self,
        run: &Run<'_, H, I>,
        stage: Option<&Stage>,
        seen: &Observation,
    ) -> Result<bool, Refusal> {
        let intent = run.intent;
        let rolls = matches!(
            intent.goal,
            Goal::Upgrade { .. } | Goal::Tune { .. } | Goal::Reboot { .. } | Goal::Maintain { .. }
        );
        // At two voters, nothing may delay the third.
        if !rolls
            || matches!(Quorum::of(seen), Ok(Some(quorum)) if quorum.voter_count() == 2)
            || stage.is_some_and(is_on_the_way)
        {
            return Ok(false);
        }
        let (hosts, operation) = (&run.world.hosts, Baseline::operation_of(intent));
        let waiting = match &mut self.0 {
            Some(waiting) => waiting,
            None => self.0.insert(stored(hosts, seen, &operation).await),
        };
        let visited = stage.map(visited).unwrap_or_default();
        let due: BTreeMap<_, _> = waiting
            .iter()
            .filter(|(node, _)| !visited.contains(*node))
            .map(|(node, kinds)| (node.clone(), kinds.clone()))
            .collect();
        if !due.is_empty() {
            pass(run, &due).await?;
            for node in due.keys() {
                waiting.remove(node);
                // One that stays does no harm: it is only valid for this operation.
                let _ = hosts.check(node, CheckCall::KeepBaseline(None)).await;
            }
            return Ok(true);
        }
        let new = BTreeSet::from_iter(
            visited
                .into_iter()
                .filter(|node| !waiting.contains_key(node)),
        );
        if new.is_empty() {
            return Ok(false);
        }
        let checked = try_on(run, seen, new.clone()).await;
        for node in new {
            let passed = checked.passed(&node);
            let baseline = Baseline {
                operation: operation.clone(),
                passed: passed.clone(),
            };
            if let Err(error) = hosts
                .check(&node, CheckCall::KeepBaseline(Some(baseline)))
                .await
            {
                run.tell(Event::Noted {
                    what: escape::line(&format!(
                        "{node} does not keep the results of its check: {error}"
                    )),
                });
            }
            waiting.insert(node, passed);
        }
        Ok(true)
    }
}

/// The baselines that earlier runs of this operation have left.
async fn stored<H: Hosts>(
    hosts: &H,
    seen: &Observation,
    operation: &str,
) -> BTreeMap<NodeName, BTreeSet<TrialKind>> {
    let asked = seen
        .hosts
        .keys()
        .filter(|node| seen.host(node).is_ok())
        .map(
            async |node| match hosts.check(node, CheckCall::ReadBaseline).await {
                Ok(CheckReply::Baseline(Some(own))) if own.operation == operation => {
                    Some((node.clone(), own.passed))
                }
                _ => None,
            },
        );
    side_by_side(asked).await.into_iter().flatten().collect()
}

async fn try_on<H: Hosts, I: Infra>(
    run: &Run<'_, H, I>,
    seen: &Observation,
    mut nodes: BTreeSet<NodeName>,
) -> Checked {
    let spec = &run.intent.spec;
    let ready = check::ready_nodes(spec, seen);
    let peers = Vec::from_iter(ready.difference(&nodes).take(PEERS).cloned());
    nodes.retain(|node| ready.contains(node));
    nodes.extend(peers);
    check::run(&run.world.hosts, spec, seen, nodes, false).await
}

/// What a node lacks of its baseline, with the first cause.
fn failure(checked: &Checked, node: &NodeName, baseline: &BTreeSet<TrialKind>) -> Option<String> {
    let kind = *baseline.difference(&checked.passed(node)).next()?;
    let about = checked
        .trials
        .iter()
        .filter(|one| one.on.is_none() || (one.kind <= kind && one.involves(node)));
    let cause = about.filter_map(|one| match &one.result {
        TrialResult::Failed(why) | TrialResult::NotChecked(why) => {
            Some((one.kind != kind, why.as_str()))
        }
        TrialResult::Passed => None,
    });
    Some(format!(
        "{}: {}",
        kind.name(),
        cause.min().map_or("the node is not Ready", |(_, why)| why)
    ))
}

/// Whether the scheduler finds no node for any pod of cluster DNS, as while the only node is drained. Names resolve only after it is uncordoned.
fn is_dns_displaced(seen: &Observation) -> bool {
    let api = seen.api().ok().flatten();
    api.and_then(|api| api.cluster_dns.get().ok())
        .is_some_and(|dns| dns.nodes.is_empty() && dns.is_unschedulable && !dns.drained.is_empty())
}

/// Waits until these nodes pass. What fails without a baseline, or is accepted, is only reported.
async fn pass<H: Hosts, I: Infra>(
    run: &Run<'_, H, I>,
    due: &BTreeMap<NodeName, BTreeSet<TrialKind>>,
) -> Result<(), Refusal> {
    let (began, within, mut told) = (Instant::now(), scaled(PASSES_WITHIN), String::new());
    loop {
        let mut observed = run.look().await;
        let seen = observed.now();
        let checked = try_on(run, seen, due.keys().cloned().collect()).await;
        let lacks_dns = is_dns_displaced(seen);
        let failure = |node: &NodeName, mut kinds: BTreeSet<TrialKind>| {
            kinds.retain(|kind| !(lacks_dns && *kind == TrialKind::Resolve));
            failure(&checked, node, &kinds)
        };
        let mut gated = due
            .iter()
            .filter(|(node, _)| !run.intent.accepts(RefusalCode::CheckFailed, node));
        let Some((node, failure)) = gated
            .find_map(|(node, baseline)| Some((node.clone(), failure(node, baseline.clone())?)))
        else {
            for node in due.keys() {
                let own = checked
                    .trials
                    .iter()
                    .filter(|one| one.on.as_ref() == Some(node) && one.error().is_some());
                if let Some(failure) = failure(node, own.map(|one| one.kind).collect()) {
                    run.tell(Event::Noted {
                        what: escape::line(&format!("{node} fails the check of {failure}")),
                    });
                }
            }
            return Ok(());
        };
        if began.elapsed() >= within {
            return Err(Refusal::CheckFailed { node, failure });
        }
        if failure != told {
            let what = escape::line(&format!("{node} to pass its check of {failure}"));
            run.tell(Event::Waiting {
                what,
                at_most_s: within.as_secs(),
            });
            told = failure;
        }
        sleep(PAUSE).await;
    }
}
