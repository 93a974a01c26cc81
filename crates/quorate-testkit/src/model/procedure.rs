//! The procedures that the model explores. Start at [`all`].
//!
//! Hosts already exist, so no provider is involved. One load balancer forwards to the control-plane nodes, and hosts that will join are
//! prepared: the simulation covers the part of a plan before the first change to the cluster.

use std::num::NonZeroUsize;

use quorate_plan::{
    Fence, Goal, Intent, NodeName, Planning, observation::Node, plan, spec::BringUp,
};

use super::Procedure;
use crate::{
    World,
    fixture::{Cluster, bundle, node},
    render,
    walk::{take, turns},
};

/// Executes one plan after another without faults, until nothing is left to do.
///
/// # Panics
/// If the planner refuses, a step fails, or the fourth plan is still not empty.
pub fn grow(world: &mut World, intent: &Intent) {
    for _ in 0..4 {
        let plan = planned(world, intent);
        if plan.is_empty() {
            return;
        }
        for (step, change) in turns(&plan) {
            take(world, intent, step, change, Fence(1))
                .unwrap_or_else(|error| panic!("{}: {error:?}", render::step(step)));
        }
    }
    panic!("it is not done after four plans");
}

fn planned(world: &World, intent: &Intent) -> quorate_plan::Plan {
    let Planning { plan, refused, .. } = plan(intent, &world.observe(intent));
    assert_eq!(refused, [], "{}", render::plan(&plan));
    plan
}

/// A world with that cluster, which was created long ago and has no operation in progress.
pub fn grown(cluster: Cluster) -> World {
    let intent = cluster.intent();
    let mut world = World::new(&intent.spec);
    grow(&mut world, &intent);
    release(&mut world, Fence(1));
    world
}

fn release(world: &mut World, fence: Fence) {
    let nodes: Vec<NodeName> = world.machines.keys().cloned().collect();
    for node in nodes {
        // Some hosts are off, and some were never claimed.
        let _ = world.release(&node, fence);
    }
}

fn given(control_plane_nodes: u8) -> Cluster {
    Cluster {
        control_plane_nodes,
        bring_up: BringUp::OneByOne,
        local: false,
        flannel: false,
        ..Cluster::default()
    }
}

/// Three control-plane nodes that are Ready, which needs a pod network.
fn ready() -> Cluster {
    Cluster {
        flannel: true,
        ..given(3)
    }
}

/// A cluster with `cp-4` in place of that control-plane node.
fn swapped(goes: u8) -> Cluster {
    Cluster {
        swaps: [(goes, 4), (0, 0)],
        ..given(3)
    }
}

/// Executes the steps of a plan before the first change to the cluster.
fn prepare(world: &mut World, intent: &Intent) {
    const TITLE: &str = "Prepare the hosts";
    let plan = planned(world, intent);
    let stage = plan.stages.iter().find(|stage| stage.title == TITLE);
    for step in stage.iter().flat_map(|stage| &stage.steps) {
        take(world, intent, step, None, Fence(2))
            .unwrap_or_else(|error| panic!("{}: {error:?}", render::step(step)));
    }
    release(world, Fence(2));
}

/// The change from one cluster to another.
fn change(name: &'static str, before: Cluster, then: Cluster) -> Procedure {
    let mut world = grown(before);
    let intent = then.intent_after(&before);
    world.know(&intent.spec);
    prepare(&mut world, &intent);
    Procedure {
        name,
        world,
        intents: vec![intent],
        wants: [vec![0], vec![0]],
    }
}

/// One control-plane node becomes three.
pub fn one_to_three() -> Procedure {
    change("one-to-three", given(1), given(3))
}

/// Three control-plane nodes become five.
pub fn three_to_five() -> Procedure {
    change("three-to-five", given(3), given(5))
}

/// Five control-plane nodes become three.
pub fn five_to_three() -> Procedure {
    change("five-to-three", given(5), given(3))
}

/// A healthy control-plane node is replaced by another host. The other operator wants the same, by another command.
pub fn replace_healthy() -> Procedure {
    replace("replace-healthy", 3)
}

/// The same with the control-plane node that leads etcd and executes everything for the others.
pub fn replace_leader() -> Procedure {
    replace("replace-leader", 1)
}

fn replace(name: &'static str, goes: u8) -> Procedure {
    let mut procedure = change(name, given(3), swapped(goes));
    let applies = procedure.intents[0].clone();
    let gone = node(&format!("cp-{goes}"));
    let goal = Goal::Replace {
        node: gone,
        with: Some(node("cp-4")),
        member: None,
        uid: None,
    };
    procedure.intents = vec![
        Intent {
            goal,
            ..applies.clone()
        },
        applies,
    ];
    procedure.wants = [vec![0], vec![1]];
    procedure
}

/// A control-plane node without power is replaced by another host.
pub fn replace_dead() -> Procedure {
    let mut procedure = replace("replace-dead", 3);
    procedure.world.power_off(&node("cp-3"));
    procedure.world.settle();
    procedure.world.now_ms += 60_000;
    procedure
}

/// A control-plane node whose disk was lost joins again under its own name.
pub fn replace_in_place() -> Procedure {
    let mut world = grown(given(3));
    world.lose_disk(&node("cp-3"));
    world.settle();
    world.now_ms += 60_000;
    let intent = given(3).intent();
    let goal = Goal::replace(&intent, node("cp-3"), None, &world.observe(&intent));
    let intent = Intent {
        goal: goal.expect("etcd tells of its members"),
        ..intent
    };
    Procedure {
        name: "replace-reinstalled",
        world,
        intents: vec![intent],
        wants: [vec![0], vec![0]],
    }
}

/// Repairs what a join has left that was killed after it had added its learner, and leftovers of earlier times. The other operator applies
/// the cluster file, which wants that join.
pub fn repair() -> Procedure {
    let joining = change("repair", given(3), given(5));
    let mut world = joining.world;
    let applies = joining.intents[0].clone();
    let plan = planned(&world, &applies);
    let begun = turns(&plan)
        .into_iter()
        .take_while(|(step, _)| !render::step(step).contains("etcd manifest"));
    for (step, change) in begun {
        take(&mut world, &applies, step, change, Fence(3))
            .unwrap_or_else(|error| panic!("{}: {error:?}", render::step(step)));
    }
    release(&mut world, Fence(3));
    let kube = world.kube_mut(&node("cp-1")).expect("it is ready");
    kube.tokens.insert("t00009".into());
    kube.stale_endpoints
        .insert("10.0.0.77".parse().expect("an address"));
    let gone = Node {
        other_flannel_address: None,
        other_calico_address: None,
        settings: Default::default(),
        has_other_zone: false,
        ready: false,
        reason: "Kubelet stopped posting node status.".into(),
        control_plane: true,
        tainted: true,
        kubelet: crate::fixture::KUBERNETES.into(),
        addresses: ["10.0.0.88".parse().expect("an address")].into(),
        heartbeat: None,
        uid: String::new(),
        pressures: [].into(),
    };
    kube.nodes.insert(node("cp-9"), gone);
    kube.silent_since.insert(node("cp-9"), 0);
    world.settle();
    let repairs = Intent {
        goal: Goal::Repair,
        ..given(3).intent_after(&given(5))
    };
    Procedure {
        name: "repair",
        world,
        intents: vec![repairs, applies],
        wants: [vec![0], vec![1]],
    }
}

/// Five control-plane nodes, of which two are dead for good. The cluster file contains three: the dead ones and one of the others. So two
/// of the living ones would have to leave, which the guards must not allow.
pub fn degraded() -> Procedure {
    let five = given(5);
    let mut world = grown(five);
    for name in ["cp-4", "cp-5"] {
        world.power_off(&node(name));
    }
    world.settle();
    world.now_ms += 60_000;
    let mut intent = five.intent();
    for name in ["cp-2", "cp-3"] {
        let machine = intent.spec.control_plane.remove(&node(name));
        intent
            .removed_from_spec
            .insert(node(name), machine.expect("it is one of five"));
    }
    Procedure {
        name: "degraded",
        world,
        intents: vec![intent],
        wants: [vec![0], vec![0]],
    }
}

/// Three control-plane nodes go to the next minor version, and get the mixed version proxy first.
pub fn upgrade() -> Procedure {
    let mut intent = ready().intent();
    (intent.spec.kubernetes, intent.bundle) = ("1.36.8".into(), bundle("1.36.8"));
    let mut world = World::new(&intent.spec);
    grow(&mut world, &intent);
    release(&mut world, Fence(1));
    (intent.spec.kubernetes, intent.bundle) = ("1.37.3".into(), bundle("1.37.3"));
    intent.bundle.id = "fedcba9876543210".into();
    intent.goal = Goal::Upgrade {
        keeps_certificates: false,
        pause_after: None,
        parallel: NonZeroUsize::MIN,
    };
    Procedure {
        name: "upgrade",
        world,
        intents: vec![intent],
        wants: [vec![0], vec![0]],
    }
}

/// Three control-plane nodes reboot one after the other.
pub fn reboot() -> Procedure {
    let (mut world, mut intent) = (grown(ready()), ready().intent());
    let nodes = intent.spec.control_plane.keys().cloned().collect();
    // The canonical form does not count boots, but a boot erases this ID.
    for node in &nodes {
        world.machine_mut(node).memory.boot_id = Some("before".into());
    }
    let goal = Goal::reboot(&nodes, NonZeroUsize::MIN, &world.observe(&intent));
    intent.goal = goal.expect("the hosts respond");
    Procedure {
        name: "reboot",
        world,
        intents: vec![intent],
        wants: [vec![0], vec![0]],
    }
}

/// All procedures except [`degraded`].
pub fn all() -> Vec<Procedure> {
    vec![
        one_to_three(),
        three_to_five(),
        five_to_three(),
        replace_healthy(),
        replace_leader(),
        replace_dead(),
        replace_in_place(),
        repair(),
        upgrade(),
        reboot(),
    ]
}
