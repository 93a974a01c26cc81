//! Reconstructs an existing cluster, which Quorate did not create, from the plan that converts it. Start at [`bootstrapped_by_its_owner`].

use std::{collections::BTreeSet, time::Duration};

use quorate_plan::{
    Ensure, Goal, HostState, Intent, NodeName, Place, Plan, Spec, control_plane::adopted::Adopted,
    intent::Checkpoint, kubeadm::ClusterSettings, refusal::RefusalCode, spec::BalancerSpec, state,
};

use super::imagine::{grow, planned, settings};
use crate::World;
use crate::world::kubelet_of;

/// Whether the plan converts an existing cluster.
pub(super) fn converts(intent: &Intent) -> bool {
    match intent.goal {
        Goal::Convert { .. } => true,
        // Only the journal of an earlier run shows the state to which a rollback returns.
        Goal::Unconvert
        | Goal::RetireOldAddress { .. }
        | Goal::KeepOldAddress
        | Goal::RenewCertificates { .. }
        | Goal::Reboot { .. }
        | Goal::Defragment { .. }
        | Goal::Encrypt { .. }
        | Goal::Drill
        | Goal::PlanUpgrade
        | Goal::UpgradeEtcd { .. }
        | Goal::Tune { .. }
        | Goal::Maintain { .. }
        | Goal::Upgrade { .. }
        | Goal::ScheduleBackups { .. }
        | Goal::Restore { .. }
        | Goal::Converge
        | Goal::Replace { .. }
        | Goal::Remove { .. }
        | Goal::Repair => false,
    }
}

/// The cluster file that the owner would have written: it has the one control-plane node, and clients use any name for the API.
pub(super) fn owners_file(intent: &Intent, approved: &Plan) -> Spec {
    let mut spec = intent.spec.clone();
    let original = original(intent, approved);
    spec.control_plane.retain(|node, _| *node == original);
    spec.balancer = BalancerSpec::External;
    spec.hosts_file = false;
    spec
}

/// The first control-plane node: the one on which the plan backs up, serves or configures something. If the plan has no such step left, it is the
/// first node in the cluster file.
fn original(intent: &Intent, approved: &Plan) -> NodeName {
    let of = approved
        .steps()
        .find_map(|step| match (&step.ensure, &step.on) {
            (
                Ensure::Host(
                    HostState::BackedUp(state::BackedUp {
                        control_plane_node: true,
                        ..
                    })
                    | HostState::BackupOffHost(_)
                    | HostState::ServingCertificate(_)
                    | HostState::Configuration(_),
                ),
                Place::Host(node),
            ) => Some(node.clone()),
            _ => None,
        });
    let first = || intent.spec.control_plane.keys().next().cloned();
    of.or_else(first)
        .expect("a cluster has a control-plane node")
}

/// Whether the plan has a step on that host.
fn asked(approved: &Plan, node: &NodeName) -> bool {
    approved
        .steps()
        .any(|step| step.on == Place::Host(node.clone()))
}

/// Turns the cluster with one control-plane node into its owner's, with the configuration, names and addresses that the plan contains.
///
/// # Errors
/// If no plan converts such a cluster.
pub(super) fn bootstrapped_by_its_owner(
    world: &mut World,
    intent: &Intent,
    approved: &Plan,
) -> Result<(), String> {
    world.existing_cluster();
    // Before the conversion, the cluster file's name for the API resolved nowhere.
    world.resolves.clear();
    world.know(&intent.spec);
    let original = original(intent, approved);
    if intent.spec.balancer == BalancerSpec::Dns {
        world.resolves = [world.machine(&original).address].into();
    }
    // If these workers are off, the operator has accepted that by name.
    for accepted in &intent.accepted {
        if accepted.risk == RefusalCode::WorkerUnreachable && !asked(approved, &accepted.node) {
            world.power_off(&accepted.node);
        }
    }
    if lacks_kube_proxy(approved) {
        world.replace_kube_proxy();
    }
    world.settle();
    let Some(settings) = settings(approved) else {
        return Ok(());
    };
    if let Some(adopted) = settings.adopted.as_deref() {
        world.was_made_with(&original, adopted);
        let disk = &mut world.machine_mut(&original).disk;
        disk.kubelet = kubelet_of(settings);
        // kubeadm sets the proxy variables of all components but etcd.
        for (_, manifest) in disk
            .manifests
            .iter_mut()
            .filter(|(name, _)| *name != "etcd")
        {
            manifest.proxies.clone_from(&adopted.proxies);
        }
    }
    let images = inherited_images(approved);
    if !images.is_empty() {
        world.runs_images(&original, &images);
    }
    // The certificate also has names that neither the cluster file nor the configuration explains.
    let whole = Intent {
        goal: Goal::Convert {
            pause_after: Some(Checkpoint::Certificate),
        },
        ..intent.clone()
    };
    let plan = planned(&whole, world)?;
    let given = plan.steps().find_map(|step| match &step.ensure {
        Ensure::Host(HostState::ServingCertificate(state::ServingCertificate {
            settings, ..
        })) => Some(&settings.sans),
        _ => None,
    });
    let none = BTreeSet::new();
    let given = given.unwrap_or(&none);
    let more: Vec<String> = settings.sans.difference(given).cloned().collect();
    let machine = world.machine_mut(&original);
    if let Some(serving) = machine.disk.pki.certificates.get_mut("pki/apiserver.crt") {
        serving.sans.extend(more);
    }
    Ok(())
}

/// Whether a conversion has the steps before and after those of kube-proxy, but none between them.
fn lacks_kube_proxy(approved: &Plan) -> bool {
    let has = |is: fn(&HostState) -> bool| {
        let mut steps = approved.steps();
        steps.any(|step| matches!(&step.ensure, Ensure::Host(state) if is(state)))
    };
    has(|state| matches!(state, HostState::Configuration(_)))
        && has(|state| matches!(state, HostState::Kubeconfigs(_)))
        && !has(|state| matches!(state, HostState::Proxy(_) | HostState::ProxyConfig(_)))
}

/// Whether the plan is for a cluster with several control-plane nodes that Quorate did not create: it takes the cluster over, or the cluster's own settings
/// are in it.
pub(super) fn is_existing(intent: &Intent, approved: &Plan) -> bool {
    !converts(intent) && (takes_over(approved) || owners_settings(approved).is_some())
}

fn takes_over(approved: &Plan) -> bool {
    approved
        .steps()
        .any(|step| matches!(step.ensure, Ensure::Host(HostState::MarkedExisting(_))))
}

fn owners_settings(approved: &Plan) -> Option<(&ClusterSettings, &Adopted)> {
    let settings = settings(approved)?;
    Some((settings, settings.adopted.as_deref()?))
}

/// Turns the cluster into such an existing one. If the plan does not take it over, `earlier` did.
///
/// # Errors
/// If no plan takes the cluster over.
pub(super) fn existed(world: &mut World, earlier: &Intent, approved: &Plan) -> Result<(), String> {
    let owners = owners_settings(approved);
    world.others_with_endpoint(owners.map(|(_, adopted)| adopted));
    // Only a cluster that Quorate creates gets a monitor by default.
    for node in Vec::from_iter(world.machines.keys().cloned()) {
        world.machine_mut(&node).disk.maintenance.monitor = None;
    }
    learn(world, approved);
    match takes_over(approved) {
        true => Ok(()),
        false => grow(world, earlier),
    }
}

/// If the plan blocks clients on the old address, simulates that no client has connected there for the required time: a journal does not record the
/// passing of time.
pub(super) fn stay_away(world: &mut World, approved: &Plan) {
    for step in approved.steps() {
        if let (
            Ensure::Host(HostState::OldAddress(state::OldAddress {
                rule: Some(rule), ..
            })),
            Place::Host(node),
        ) = (&step.ensure, &step.on)
            && rule.refuse
            && let Some(now) = &mut world.machine_mut(node).disk.foreign.old_address
        {
            now.over = Duration::from_secs(rule.remember_s);
            now.connected_clients.clear();
        }
    }
}

/// The images that new nodes get from the existing ones.
fn inherited_images(approved: &Plan) -> BTreeSet<String> {
    approved
        .steps()
        .filter_map(|step| match &step.ensure {
            Ensure::Host(HostState::Images(state::Images {
                images,
                of: Some(_),
                ..
            })) => Some(images),
            _ => None,
        })
        .flatten()
        .cloned()
        .collect()
}

/// Gives an existing cluster the settings and images that this plan reveals. The plan that took it over had none of them.
pub(super) fn learn(world: &mut World, approved: &Plan) {
    let Some((settings, adopted)) = owners_settings(approved) else {
        return;
    };
    for step in approved.steps() {
        if let (Ensure::Host(HostState::Components(own)), Place::Host(node)) =
            (&step.ensure, &step.on)
            && world.machines.contains_key(node)
        {
            world.machine_mut(node).hardware.kind = own.runtime.kind;
        }
    }
    let images = inherited_images(approved);
    let machines = world
        .machines
        .iter()
        .filter(|(_, machine)| machine.disk.components.is_none() && machine.disk.etcd.is_some());
    for node in machines.map(|(node, _)| node.clone()).collect::<Vec<_>>() {
        if let Some(config) = world.kube_mut(&node).and_then(|kube| kube.kubeadm.as_mut()) {
            config.adopted = Some(Box::new(adopted.clone()));
        }
        if !images.is_empty() {
            world.runs_images(&node, &images);
        }
        let machine = world.machine_mut(&node);
        machine.hardware.kind = settings.kind;
        machine.disk.kubelet = kubelet_of(settings);
        for (_, manifest) in machine
            .disk
            .manifests
            .iter_mut()
            .filter(|(name, _)| *name != "etcd")
        {
            manifest.proxies.clone_from(&adopted.proxies);
        }
    }
}
