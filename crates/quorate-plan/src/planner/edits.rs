//! Keeps a plan from changing files that someone has edited, unless the operator accepts their replacement. Start at [`respect`].

use super::draft::Draft;
use crate::{
    Ensure, Goal, HostState, Intent, NodeName, Observation, Place, Plan, Planning, Refusal,
    derived::edited,
    observation::HostFacts,
    plan::urgent,
    primitives::version::Version,
    refusal::RefusalCode,
    state,
    step::{Reason, Step},
};

/// Refuses a plan that needs such a file changed, or lets it begin with the replacement. The step for the components replaces their files itself.
pub(super) fn respect(intent: &Intent, seen: &Observation, planning: &mut Planning) {
    // A join at two voters changes none of them, and waits for nothing.
    if urgent::is_possible(seen) && !urgent::stages(&planning.plan, seen).is_empty() {
        return;
    }
    let (mut first, mut refused) = (Draft::default(), Vec::new());
    for (node, ..) in intent.spec.machines() {
        let Ok(facts) = seen.host(node) else { continue };
        if intent.accepts(RefusalCode::FileEdited, node) {
            let files = edited::others(facts);
            let step = Step::on_host(node, state::FilesReplaced { files }.into(), Reason::Asked);
            // A load balancer restarts, so hosts take turns.
            if facts.maintenance.get().is_ok()
                && (intent.goal == Goal::Converge || !planning.plan.is_empty())
            {
                first.stage(
                    seen,
                    &format!("Replace the edited files of {node}"),
                    None,
                    vec![step],
                );
            }
            continue;
        }
        let mut files = edited::all(&intent.spec, facts);
        if files.is_empty() {
            continue;
        }
        let ends = changed_by(&planning.plan, seen, node, facts);
        files.retain(|path, _| ends.iter().any(|end| path.ends_with(end)));
        refused.extend((!files.is_empty()).then(|| Refusal::FileEdited {
            node: node.clone(),
            why: "the plan has to change its configuration".to_owned(),
            files: edited::describe(&files),
        }));
    }
    if !refused.is_empty() {
        planning.plan = Plan::default();
        planning.refused.append(&mut refused);
    } else if planning.refused.is_empty() {
        planning
            .plan
            .stages
            .splice(0..0, first.finish().plan.stages);
    }
}

/// The ends of the paths whose content the steps on a host change. A step that only starts a unit changes none.
fn changed_by(
    plan: &Plan,
    seen: &Observation,
    node: &NodeName,
    facts: &HostFacts,
) -> Vec<&'static str> {
    const KEEPALIVED: &str = "/keepalived.conf";
    let share = facts.sharing.get().ok().and_then(|own| own.share.as_ref());
    let mut ends = Vec::new();
    for step in plan.steps() {
        let (Ensure::Host(state), Place::Host(on)) = (&step.ensure, &step.on) else {
            continue;
        };
        match state {
            _ if on != node => {}
            // The host has nothing of the cluster afterwards.
            HostState::Reset(_) => break,
            HostState::LoadBalancer(new) => {
                let differs =
                    matches!(facts.balancer.get(), Ok(Some(own)) if own.binary != new.binary);
                ends.extend(differs.then_some("/quorate-lb.service"));
            }
            HostState::SharedAddress(new) => {
                let mut peers = new.peers.iter().filter(|peer| peer.name != *node);
                let differs = share.is_some_and(|own| {
                    own.address != new.address
                        || peers.any(|peer| own.peers.get(&peer.name) != Some(&peer.address))
                });
                ends.extend(differs.then_some(KEEPALIVED));
            }
            HostState::EtcdVolume(_) => ends.extend(["etcd.mount", "etcd-volume.conf"]),
            HostState::SharedAddressPeerRemoved(_) => ends.push(KEEPALIVED),
            HostState::BackupsScheduled(new) => {
                if let (Some(schedule), Ok(Some(own))) = (&new.schedule, facts.backups.get()) {
                    ends.extend((own.binary != new.binary).then_some("/quorate-backup.service"));
                    let differs = own.schedule.every_hours != schedule.every_hours;
                    ends.extend(differs.then_some("/quorate-backup.timer"));
                }
            }
            HostState::Monitored(new) => {
                let differs = seen
                    .monitor(node)
                    .is_some_and(|own| own.binary != new.binary);
                ends.extend(
                    (differs && new.settings.is_some()).then_some("/quorate-monitor.service"),
                );
            }
            HostState::MetricsShared(new) if new.metrics.is_some() => {
                ends.extend(["/quorate-metrics.socket", "/quorate-metrics@.service"])
            }
            HostState::KubeletUpgraded(new) => {
                ends.extend(["/bin/kubelet", "/bin/kubeadm"]);
                // Each minor version has its own repository.
                let minor = |text: &str| Version::parse(text).map(Version::minor);
                let api = seen.api().ok().flatten();
                let object = api.and_then(|api| api.nodes.get().ok()?.get(node));
                if object.is_some_and(|object| minor(&object.kubelet) != minor(&new.version)) {
                    ends.extend(["kubernetes.list", "kubernetes.repo"]);
                }
            }
            _ => {}
        }
    }
    ends
}
