//! The rules for upgrades and reboots, which interrupt one node after the other. [`super::judge`] calls them.

use quorate_plan::{Ensure, Goal, HostState, Intent, NodeName, Step, primitives::version::Version};

use super::{
    rules::Rules,
    state::{Broken, State},
};
use crate::{World, world::EtcdCluster};

/// Whether the step may restart the static pods of its host.
pub(super) fn interrupts(step: &Step) -> bool {
    matches!(
        step.ensure,
        Ensure::Host(
            HostState::ControlPlaneUpgraded(_)
                | HostState::KubeletUpgraded(_)
                | HostState::Rebooted(_)
                | HostState::Tuned(_)
                | HostState::EtcdUpgraded(_)
        )
    )
}

/// Checks an interruption that a host has accepted: no other control-plane node is out of service. A fault that is not observed yet does not count.
pub(super) fn accepted(rules: &Rules, state: &State, op: usize, slot: usize) -> Option<Broken> {
    let (engine, own) = (&rules.engine, &state.operators[op]);
    let nodes = &engine.intents[usize::from(own.intent)].spec.control_plane;
    let is_out = |other: usize| {
        let (machine, task) = (engine.machine(state.world, other), state.tasks[other].task);
        let is_interrupted = task != 0 && interrupts(&engine.turn(engine.task_of(task).turn).step);
        let is_observed = own.view.reports[other] == engine.look(state.world).bare[other];
        match state.struck() {
            true => !machine.serves("etcd") && is_observed,
            false => is_interrupted || !machine.serves("etcd") || !machine.serves("kube-apiserver"),
        }
    };
    let mut others = nodes.keys().map(|node| engine.slot(node));
    (nodes.contains_key(&engine.nodes[slot]) && others.any(|other| other != slot && is_out(other)))
        .then_some(Broken::TwoInterrupted)
}

fn api_server(world: &World, node: &NodeName) -> Option<Version> {
    let manifest = world.machine(node).disk.manifests.get("kube-apiserver")?;
    Version::of_image(&manifest.image)
}

/// Whether a kubelet is newer than an API server.
pub(super) fn is_skewed(world: &World) -> bool {
    let oldest = (world.machines.keys())
        .filter_map(|node| api_server(world, node))
        .min();
    let kubelets = world.machines.values();
    let mut kubelets = kubelets.filter_map(|machine| Version::parse(&machine.disk.kubernetes));
    oldest.is_some_and(|oldest| kubelets.any(|kubelet| kubelet > oldest))
}

/// Whether every node has had its turn, and has its pods and clients back.
pub(super) fn is_done(world: &World, intent: &Intent, cluster: &EtcdCluster) -> bool {
    let spec = &intent.spec;
    let has_had_its_turn = |node: &NodeName| {
        let machine = world.machine(node);
        match &intent.goal {
            Goal::Reboot { boots, .. } => machine.memory.boot_id.as_ref() != boots.get(node),
            _ => {
                machine.disk.kubernetes == spec.kubernetes
                    && api_server(world, node) == Version::parse(&spec.kubernetes)
            }
        }
    };
    let has_all = |(balancer, _)| {
        let config = world.machine(balancer).disk.balancer.as_ref();
        config.is_some_and(|config| config.backends.keys().eq(spec.control_plane.keys()))
    };
    spec.control_plane.keys().all(has_had_its_turn)
        && cluster.kube.drained.is_empty()
        && spec.balancers().all(has_all)
}
