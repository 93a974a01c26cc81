//! Asks the hosts for what `status` and `check` add to an observation. Start at [`standbys`] and [`run`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::escape;
use quorate_plan::{
    Missing, NodeName, Observation, Seen, Spec,
    observation::{Checked, Trial, TrialKind, TrialResult},
    primitives::families,
    protocol::check::{CheckCall, CheckReply, Pods},
    spec::Cni,
};

use crate::{HostError, Hosts, side_by_side};

/// Number of workers in a sample.
const WORKERS_MAX: usize = 8;

/// Number of other pods that each pod connects to, besides those with a Service. All control-plane nodes together ask each pod at least once.
const PEERS_MAX: usize = 6;

/// The control-plane nodes whose API server is ready.
fn serving<'a>(spec: &'a Spec, seen: &'a Observation) -> impl Iterator<Item = &'a NodeName> {
    spec.control_plane
        .keys()
        .filter(|node| matches!(seen.api_at(node), Ok(Some(api)) if api.readyz.ready))
}

/// The nodes that respond and are Ready. `status` reports the others.
pub fn ready_nodes(spec: &Spec, seen: &Observation) -> BTreeSet<NodeName> {
    let nodes = seen
        .api()
        .ok()
        .flatten()
        .and_then(|api| api.nodes.get().ok());
    let is_ready = |node: &&NodeName| {
        seen.host(node).is_ok()
            && nodes
                .and_then(|all| all.get(*node))
                .is_some_and(|it| it.ready)
    };
    spec.control_plane
        .keys()
        .chain(spec.workers.keys())
        .filter(is_ready)
        .cloned()
        .collect()
}

/// All control-plane nodes among them, and workers from all over the list. It is the same each time, so that results can be compared.
pub fn sample(spec: &Spec, seen: &Observation) -> BTreeSet<NodeName> {
    let (workers, mut nodes): (BTreeSet<_>, BTreeSet<_>) = ready_nodes(spec, seen)
        .into_iter()
        .partition(|node| spec.workers.contains_key(node));
    let step = workers.len().div_ceil(WORKERS_MAX).max(1);
    nodes.extend(workers.into_iter().step_by(step));
    nodes
}

/// Adds what each control-plane node finds out about itself.
pub async fn standbys<H: Hosts>(hosts: &H, spec: &Spec, seen: &mut Observation) {
    let kubelets = &sample(spec, seen);
    let asked = serving(spec, seen).enumerate().map(async |(number, node)| {
        let call = CheckCall::Standby {
            kubelets: kubelets.clone(),
            lists_pods: number == 0,
        };
        let standby = match hosts.check(node, call).await {
            Ok(CheckReply::Standby(standby)) => Seen::now(*standby),
            other => Seen::Unknown(Missing::no_answer(
                format!("whether {node} could take over"),
                problem(other),
            )),
        };
        (node.clone(), standby)
    });
    seen.standbys = side_by_side(asked).await.into_iter().collect();
}

fn problem(reply: Result<CheckReply, HostError>) -> String {
    reply.map_or_else(
        |error| escape::line(&error.to_string()),
        |_| "the host gave another answer".to_owned(),
    )
}

/// The trials in a reply. Without one, `kind` counts as not checked.
fn trials(
    reply: Result<CheckReply, HostError>,
    kind: TrialKind,
    on: Option<&NodeName>,
) -> Vec<Trial> {
    match reply {
        Ok(CheckReply::Trials(trials)) => trials,
        other => vec![Trial::of(kind, on, TrialResult::NotChecked(problem(other)))],
    }
}

/// Uses the cluster on these nodes. `awaits_deletion`: the deletion of the namespace is a trial too, which takes several seconds.
pub async fn run<H: Hosts>(
    hosts: &H,
    spec: &Spec,
    seen: &Observation,
    nodes: BTreeSet<NodeName>,
    awaits_deletion: bool,
) -> Checked {
    let servers = Vec::from_iter(serving(spec, seen));
    let mut found = Vec::new();
    let Some(first) = servers.first() else {
        found.push(Trial::of(
            TrialKind::Namespace,
            None,
            TrialResult::NotChecked("no API server is ready".to_owned()),
        ));
        return Checked {
            nodes,
            trials: found,
        };
    };
    let mut images = BTreeMap::new();
    for (node, reply) in side_by_side(
        nodes
            .iter()
            .map(async |node| (node, hosts.check(node, CheckCall::Image).await)),
    )
    .await
    {
        match reply {
            Ok(CheckReply::Image(image)) => images.extend([(node.clone(), image)]),
            other => found.extend(trials(other, TrialKind::Start, Some(node))),
        }
    }
    match hosts.check(first, CheckCall::Start(images)).await {
        Ok(CheckReply::Started(pods, mut started)) => {
            require_ipv6(spec, &pods, &mut started);
            let has_namespace = started
                .first()
                .is_some_and(|made| made.result == TrialResult::Passed);
            found.extend(started);
            if has_namespace {
                found.extend(serve(hosts, spec, &servers, &pods).await);
                found.extend(connect(hosts, pods).await);
            }
        }
        other => found.push(Trial::of(TrialKind::Namespace, None, Err(problem(other)))),
    }
    let ended = trials(
        hosts.check(first, CheckCall::End(awaits_deletion)).await,
        TrialKind::Deletion,
        None,
    );
    found.extend(ended.into_iter().filter(|_| awaits_deletion));
    Checked {
        nodes,
        trials: found,
    }
}

/// Fails the start of a pod without an IPv6 address, if Quorate's pod network or another pod shows that it should have one. The IPv6 range of another
/// pod network may be unused.
fn require_ipv6(spec: &Spec, pods: &Pods, started: &mut [Trial]) {
    let is_configured =
        spec.network.cni == Cni::Flannel && families::ipv6(&spec.network.pods).is_some();
    if !is_configured && pods.on.values().all(|pod| pod.ipv6.is_none()) {
        return;
    }
    for trial in started {
        let pod = trial.on.as_ref().and_then(|node| pods.on.get(node));
        if pod.is_some_and(|pod| pod.ipv6.is_none()) {
            trial.result = TrialResult::Failed("it got no IPv6 address".to_owned());
        }
    }
}

async fn serve<H: Hosts>(hosts: &H, spec: &Spec, servers: &[&NodeName], pods: &Pods) -> Vec<Trial> {
    let peers = &Vec::from_iter(servers.iter().filter_map(|node| spec.peer(node)));
    let is_small = pods.on.len() <= WORKERS_MAX + servers.len();
    let asked = servers.iter().enumerate().map(async |(number, node)| {
        let mut own = pods.clone();
        own.on = own
            .on
            .into_iter()
            .skip(if is_small { 0 } else { number })
            .step_by(if is_small { 1 } else { servers.len() })
            .collect();
        trials(
            hosts
                .check(node, CheckCall::Serve((*node).clone(), own, peers.clone()))
                .await,
            TrialKind::Token,
            Some(node),
        )
    });
    side_by_side(asked).await.concat()
}

async fn connect<H: Hosts>(hosts: &H, mut pods: Pods) -> Vec<Trial> {
    let listens = pods.on.keys().map(async |node| {
        (
            node.clone(),
            hosts
                .check(node, CheckCall::Listen(pods.namespace.clone()))
                .await,
        )
    });
    let mut found = Vec::new();
    for (node, reply) in side_by_side(listens)
        .await
        .into_iter()
        .filter(|(_, reply)| reply.is_err())
    {
        found.extend(trials(reply, TrialKind::Reach, Some(&node)));
        pods.on.remove(&node);
    }
    let asked = pods.on.keys().enumerate().map(async |(number, node)| {
        let following = pods.on.iter().cycle().skip(number).take(PEERS_MAX + 1);
        let targets = following.chain(pods.on.iter().filter(|(_, pod)| pod.service.is_some()));
        let own = Pods {
            on: targets
                .map(|(node, pod)| (node.clone(), pod.clone()))
                .collect(),
            namespace: pods.namespace.clone(),
            ..Pods::default()
        };
        trials(
            hosts
                .check(node, CheckCall::Connect(node.clone(), own))
                .await,
            TrialKind::Reach,
            Some(node),
        )
    });
    found.extend(side_by_side(asked).await.concat());
    if pods.have_policies {
        excuse(&mut found);
    }
    found
}

/// A network policy treats all pods of the check alike. So it may explain a kind of trial that fails everywhere.
fn excuse(trials: &mut [Trial]) {
    let passed: BTreeSet<TrialKind> = trials
        .iter()
        .filter(|one| one.result == TrialResult::Passed)
        .map(|one| one.kind)
        .collect();
    for trial in trials
        .iter_mut()
        .filter(|one| one.error().is_some() && !passed.contains(&one.kind))
    {
        trial.result = TrialResult::NotChecked("a network policy may forbid it".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_only_explains_what_fails_everywhere() {
        let (fails, passes) = (
            |kind| Trial::of(kind, None, Err(String::new())),
            |kind| Trial::of(kind, None, Ok(())),
        );
        let mut trials = [
            fails(TrialKind::Reach),
            fails(TrialKind::Reach),
            fails(TrialKind::Resolve),
            passes(TrialKind::Resolve),
        ];
        excuse(&mut trials);
        assert_eq!(
            trials.map(|one| one.error().is_some()),
            [false, false, true, false]
        );
    }
}
