//! What a drill requires of a cluster, and which hosts a fault hits. These functions are pure.

use quorate_base::escape;
use quorate_plan::{
    Goal, Intent, Missing, NodeName, Observation, Refusal, Spec,
    assessment::{Health, assess},
    drill::{self, Effect, Roles},
    primitives::seen::Why,
};

use crate::{Drill, DrillError};

/// The first problems of a cluster. `None`: it is healthy.
pub(crate) fn problems(intent: &Intent, seen: &Observation) -> Option<String> {
    let assessment = assess(intent, seen);
    let known = assessment
        .problems
        .iter()
        .map(|problem| format!("{}: {}", problem.on, problem.what));
    let texts: Vec<String> = known
        .chain(assessment.unknown.iter().map(ToString::to_string))
        .take(2)
        .collect();
    match assessment.health {
        Health::Healthy => None,
        Health::Absent => Some("it does not exist yet".into()),
        Health::Degraded | Health::QuorumLost | Health::Unknown => {
            Some(escape::line(&texts.join("; ")))
        }
    }
}

/// Whether all hosts respond, and nothing is wrong except that probes got no response. A busy cluster looks like this for a moment.
pub(crate) fn lacks_only_responses(intent: &Intent, seen: &Observation) -> bool {
    let assessment = assess(intent, seen);
    let is_unanswered =
        |missing: &Missing| matches!(missing.why, Why::NoAnswer { .. } | Why::NotYet { .. });
    seen.hosts.values().all(|facts| facts.get().is_ok())
        && matches!(assessment.health, Health::Degraded | Health::Unknown)
        && assessment.problems.is_empty()
        && assessment.unknown.iter().all(is_unanswered)
}

/// Checks that a drill may begin.
///
/// # Errors
/// If the cluster is not healthy, or another operation is unfinished. Its own operator could take its lock, but would lose where it has stopped.
pub fn ready(intent: &Intent, seen: &Observation) -> Result<(), DrillError> {
    for (node, facts) in &seen.hosts {
        if let Ok(fencing) = facts.get().and_then(|facts| facts.fencing.get())
            && let Some(claim) = &fencing.claim
            && (fencing.connected || claim.intent.goal != Goal::Drill)
        {
            return Err(Refusal::OperationInProgress {
                holder: claim.operator.to_string(),
                goal: claim.intent.goal.to_string(),
                hosts: [node.clone()].into(),
            }
            .into());
        }
    }
    problems(intent, seen).map_or(Ok(()), |problems| Err(DrillError::NotHealthy(problems)))
}

/// Whether all hosts are marked as disposable. Such a cluster needs neither a backup nor a confirmation.
pub fn is_disposable(spec: &Spec, seen: &Observation) -> bool {
    spec.machines().all(|(node, ..)| matches!(seen.host(node).and_then(|facts| facts.mark.get()), Ok(Some(mark)) if mark.disposable))
}

/// The hosts that a fault hits now, if the guard permits that. The first is its target.
pub(crate) fn victims(
    drill: &Drill,
    spec: &Spec,
    seen: &Observation,
    roles: &Roles,
) -> Result<Vec<NodeName>, DrillError> {
    let node = drill
        .target
        .resolve(spec, seen, roles)
        .filter(|node| spec.machine(node).is_some())
        .ok_or_else(|| {
            DrillError::Inapplicable(format!(
                "no host of this cluster has the role `{}`",
                drill.target
            ))
        })?;
    if let Some(why) = drill::inapplicable(drill.fault, &node, spec, seen) {
        return Err(DrillError::Inapplicable(why));
    }
    if drill.is_in_suite && spec.workers.contains_key(&node) {
        return Err(DrillError::Inapplicable(format!(
            "a suite does not interrupt workers such as {node}"
        )));
    }
    drill::permit(drill.fault, &node, spec, seen)?;
    let count = match drill.fault.effect() {
        Effect::PowerOff(count) => count,
        _ => 1,
    };
    let others = spec.control_plane.keys().filter(|other| **other != node);
    Ok([&node]
        .into_iter()
        .chain(others)
        .take(count)
        .cloned()
        .collect())
}

/// Names the control-plane nodes among the victims that run workloads, because they have no taint.
pub fn workloads(seen: &Observation, victims: &[Result<Vec<NodeName>, String>]) -> Option<String> {
    let nodes = seen.api().ok()??.nodes.get().ok()?;
    let is_hit = |name| victims.iter().flatten().any(|hit| hit.contains(name));
    let shared = nodes
        .iter()
        .filter(|(name, node)| node.control_plane && !node.tainted && is_hit(*name));
    let names = Vec::from_iter(shared.map(|(name, _)| name.as_str())).join(", ");
    (!names.is_empty()).then(|| format!("These control-plane nodes have no taint, so faults also interrupt your pods on them: {names}\n"))
}

#[cfg(test)]
mod tests {
    use quorate_plan::{
        Fence, Seen,
        drill::{Fault, Target},
        observation::HostFacts,
        plan,
        refusal::RefusalCode,
    };
    use quorate_testkit::{
        World,
        fixture::{Cluster, node},
        walk::{take, turns},
    };

    use super::*;

    fn cluster(local: bool, change: impl FnOnce(&mut World)) -> (Intent, Observation) {
        let intent = Cluster {
            local,
            ..Cluster::default()
        }
        .intent();
        let mut world = World::new(&intent.spec);
        for (step, change) in turns(&plan(&intent, &world.observe(&intent)).plan) {
            take(&mut world, &intent, step, change, Fence(1)).unwrap();
        }
        change(&mut world);
        world.settle();
        let seen = world.observe(&intent);
        (intent, seen)
    }

    #[test]
    fn a_victim_without_a_taint_is_named_for_its_workloads() {
        let (_, seen) = cluster(false, |world| {
            for cluster in world.clusters.values_mut() {
                cluster.kube.nodes.get_mut(&node("cp-2")).unwrap().tainted = false;
            }
        });
        let named = |victim| workloads(&seen, &[Ok(vec![node(victim)])]);
        assert!(
            named("cp-2")
                .unwrap()
                .ends_with("your pods on them: cp-2\n")
        );
        assert_eq!(named("cp-1"), None);
    }

    fn value<T>(seen: &mut Seen<T>) -> &mut T {
        let Seen::Known { value, .. } = seen else {
            panic!("not observed")
        };
        value
    }

    fn facts<'a>(seen: &'a mut Observation, name: &str) -> &'a mut HostFacts {
        value(seen.hosts.get_mut(&node(name)).unwrap())
    }

    fn hit(fault: Fault, (intent, seen): &(Intent, Observation)) -> Result<usize, RefusalCode> {
        let drill = Drill {
            target: Target::Node(node("cp-1")),
            ..Drill::of(fault)
        };
        match victims(&drill, &intent.spec, seen, &Roles::default()) {
            Err(DrillError::Refused(all)) => Err(all[0].code()),
            other => Ok(other.unwrap().len()),
        }
    }

    #[test]
    fn only_local_hosts_are_disposable_and_may_lose_their_quorum() {
        for (local, expected) in [(true, Ok(2)), (false, Err(RefusalCode::Unpermitted))] {
            let cluster = cluster(local, |_| {});
            assert_eq!(is_disposable(&cluster.0.spec, &cluster.1), local);
            assert_eq!(hit(Fault::PowerLossTwo, &cluster), expected);
        }
    }

    #[test]
    fn the_guard_refuses_a_second_failure() {
        let degraded = cluster(false, |world| world.power_off(&node("cp-3")));
        for fault in [
            Fault::KillEtcd,
            Fault::FreezeKubelet,
            Fault::Isolate,
            Fault::Reboot,
        ] {
            assert_eq!(hit(fault, &degraded), Err(RefusalCode::WouldLoseQuorum));
        }
        let mut left = cluster(false, |_| {});
        value(&mut facts(&mut left.1, "cp-2").maintenance).has_fault = true;
        assert_eq!(hit(Fault::KillEtcd, &left), Err(RefusalCode::UnfitHost));
        assert!(
            problems(&left.0, &left.1)
                .unwrap()
                .starts_with("cp-2: a fault of a drill")
        );
    }

    #[test]
    fn only_an_unanswered_probe_is_worth_another_observation() {
        let (intent, mut seen) = cluster(false, |_| {});
        assert!(!lacks_only_responses(&intent, &seen));
        let unanswered = Seen::Unknown(Missing::no_answer("the API on cp-2", "timed out"));
        seen.api.insert(node("cp-2"), unanswered);
        assert!(lacks_only_responses(&intent, &seen));
        assert!(ready(&intent, &seen).is_err());

        value(&mut facts(&mut seen, "cp-3").maintenance).has_fault = true;
        assert!(!lacks_only_responses(&intent, &seen));
        let (intent, seen) = cluster(false, |world| world.power_off(&node("cp-3")));
        assert!(!lacks_only_responses(&intent, &seen));
    }

    #[test]
    fn a_reboot_needs_its_name_and_a_node_that_comes_back() {
        assert!(
            Drill::standard_suite()
                .iter()
                .all(|drill| drill.fault != Fault::Reboot)
        );
        let mut cluster = cluster(false, |_| {});
        assert_eq!(hit(Fault::Reboot, &cluster), Ok(1));
        value(&mut facts(&mut cluster.1, "cp-1").units)
            .get_mut("kubelet")
            .unwrap()
            .enabled = false;
        assert_eq!(
            hit(Fault::Reboot, &cluster),
            Err(RefusalCode::WouldNotStart)
        );
    }

    #[test]
    fn only_the_lock_of_an_abandoned_drill_is_taken_over() {
        let (intent, mut seen) = cluster(true, |_| {});
        for (goal, connected, is_ready) in [
            (Goal::Converge, false, false),
            (Goal::Drill, true, false),
            (Goal::Drill, false, true),
        ] {
            for facts in seen.hosts.values_mut() {
                let fencing = value(&mut value(facts).fencing);
                fencing.claim.as_mut().unwrap().intent.goal = goal.clone();
                fencing.connected = connected;
            }
            assert_eq!(ready(&intent, &seen).is_ok(), is_ready, "{goal}");
        }
    }
}
