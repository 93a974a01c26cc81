//! Nodes are rebooted one after the other, and a majority serves at every moment.

use std::{cell::Cell, collections::BTreeSet};

use quorate_exec::{StopSignal, observe, run};
use quorate_plan::{
    Event, Goal, Intent, Missing, NodeName, Plan, Refusal, Seen, protocol::event::Verdict,
};
use quorate_testkit::{
    World,
    conform::{Left, follow},
    drive::{apply, approve},
    fixture::{Cluster, node, operator},
    memory::{Fault, Script, Shared},
};

async fn running(cluster: Cluster) -> (Shared, Intent) {
    let shared = Shared::new(World::new(&cluster.spec()));
    let intent = cluster.intent();
    let first = apply(&shared, &intent, operator(1), Script::none()).await;
    assert_eq!(first.verdict, Some(Verdict::Done), "{}", first.text());
    shared.rest().await;
    (shared, intent)
}

async fn of(shared: &Shared, intent: &Intent, names: &[&str]) -> Intent {
    let (seams, handle) = shared.operator(operator(2), Script::none());
    let seen = observe(&seams, intent).await;
    handle.kill();
    let nodes: BTreeSet<NodeName> = names.iter().map(|name| node(name)).collect();
    Intent {
        goal: Goal::reboot(&nodes, std::num::NonZeroUsize::MIN, &seen).unwrap(),
        ..intent.clone()
    }
}

fn titles(plan: &Plan) -> Vec<&str> {
    plan.stages.iter().map(|stage| &*stage.title).collect()
}

#[tokio::test(start_paused = true)]
async fn one_after_the_other() {
    let cluster = Cluster {
        workers: 1,
        ..Cluster::default()
    };
    let (shared, intent) = running(cluster).await;
    let boots = |shared: &Shared| {
        let world = shared.world();
        ["cp-1", "cp-2", "cp-3", "w-1"].map(|name| world.machine(&node(name)).boots)
    };
    let before = boots(&shared);
    let intent = of(&shared, &intent, &["cp-1", "cp-2", "cp-3", "w-1"]).await;
    let (seams, _handle) = shared.operator(operator(3), Script::none());
    let approved = approve(&seams, &intent).await.unwrap();
    assert_eq!(
        titles(&approved)[..5],
        [
            "Reboot cp-1: move its pods away",
            "Reboot cp-1: move its clients away",
            "Reboot cp-1",
            "Reboot cp-1: let clients return",
            "Reboot cp-1: let pods return",
        ]
    );
    let fewest = Cell::new(3);
    let mut events = Vec::new();
    let mut watch = |event| {
        let world = shared.world();
        let control_plane_nodes = ["cp-1", "cp-2", "cp-3"].map(node);
        let serves = |node: &&NodeName| world.machine(node).serves("etcd");
        fewest.set(
            fewest
                .get()
                .min(control_plane_nodes.iter().filter(serves).count()),
        );
        events.push(event);
    };
    let stop = StopSignal::new();
    let verdict = run(&approved, &intent, &seams, &operator(3), &stop, &mut watch).await;
    assert_eq!(verdict, Verdict::Done);
    assert_eq!(boots(&shared), before.map(|boots| boots + 1));
    assert!(fewest.get() >= 2, "{}", fewest.get());
    assert_eq!(shared.violations(), Vec::<String>::new());
    follow(&events, &Left::default()).unwrap_or_else(|diverged| panic!("{diverged}"));
    shared.rest().await;
    assert!(approve(&seams, &intent).await.unwrap().is_empty());
}

/// The operator's process is killed at every effect in turn. The same command then reboots only the nodes that have not booted yet.
#[tokio::test(start_paused = true)]
async fn an_interrupted_reboot_continues() {
    for effect in 1.. {
        let (shared, intent) = running(Cluster::default()).await;
        let first = of(&shared, &intent, &["cp-1", "cp-2"]).await;
        let script = Script::at(effect, Fault::KillAfter);
        let run = apply(&shared, &first, operator(3), script).await;
        if run.verdict.is_some() {
            assert!(effect > 8, "only {effect} effects: {}", run.text());
            break;
        }
        shared.rest().await;
        let (seams, handle) = shared.operator(operator(5), Script::none());
        let left = approve(&seams, &first).await.unwrap();
        handle.kill();
        if left.is_empty() {
            assert!(effect > 8, "only {effect} effects");
            break;
        }
        let again = of(&shared, &intent, &["cp-1", "cp-2"]).await;
        let run = apply(&shared, &again, operator(4), Script::none()).await;
        assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
        let world = shared.world();
        let boots = ["cp-1", "cp-2", "cp-3"].map(|name| world.machine(&node(name)).boots);
        assert_eq!(boots, [2, 2, 1], "effect {effect}");
    }
}

/// No token is visible while all machines are off, so the run that starts them takes a lower one than they have.
#[tokio::test(start_paused = true)]
async fn the_start_of_all_machines_is_followed_after_two_runs() {
    let (shared, intent) = running(Cluster::default()).await;
    let reboot = of(&shared, &intent, &["cp-1"]).await;
    let second = apply(&shared, &reboot, operator(3), Script::none()).await;
    let left = follow(&second.events, &Left::default()).unwrap().left;
    assert!(left.worlds[0].machine(&node("cp-1")).disk.fence.0 > 1);
    shared.change(|world| {
        intent
            .machines()
            .for_each(|(name, ..)| world.power_off(name))
    });
    let start = apply(&shared, &intent, operator(4), Script::none()).await;
    follow(&start.events, &left).unwrap_or_else(|diverged| panic!("{diverged}"));
}

/// A journal breaks off in its last step. A complete run for another node does not show whether the host has finished that step.
#[tokio::test(start_paused = true)]
async fn an_effect_stays_uncertain_after_a_run_that_does_not_depend_on_it() {
    let cluster = Cluster {
        workers: 2,
        ..Cluster::default()
    };
    let (shared, intent) = running(cluster).await;
    let mut left = Left {
        worlds: vec![shared.world()],
        unfinished: Vec::new(),
    };
    let one = of(&shared, &intent, &["w-1"]).await;
    let first = apply(&shared, &one, operator(3), Script::none()).await;
    let is_effect = |event: &Event| matches!(event, Event::StepStarted { .. });
    let last = first.events.iter().rposition(is_effect).unwrap();
    let other = of(&shared, &intent, &["w-2"]).await;
    let second = apply(&shared, &other, operator(4), Script::none()).await;
    assert_eq!(second.verdict, Some(Verdict::Done), "{}", second.text());
    for events in [&first.events[..=last], &second.events] {
        let followed = follow(events, &left).unwrap_or_else(|diverged| panic!("{diverged}"));
        left = followed.left;
    }
    let is_complete = |world: &World| {
        quorate_plan::plan(&one, &world.observe(&one))
            .plan
            .is_empty()
    };
    let possible: BTreeSet<bool> = left.worlds.iter().map(is_complete).collect();
    assert_eq!(possible, [false, true].into());
}

#[tokio::test(start_paused = true)]
async fn a_lost_sandbox_image_of_another_bundle_is_refused() {
    let (shared, intent) = running(Cluster::default()).await;
    let mut intent = of(&shared, &intent, &["cp-1", "cp-2"]).await;
    intent.bundle.id = "f".repeat(64);
    let planned = |intent: &Intent, images| {
        let mut seen = shared.world().observe(intent);
        let Some(Seen::Known { value: facts, .. }) = seen.hosts.get_mut(&node("cp-2")) else {
            panic!("cp-2 responds");
        };
        facts.images = images;
        quorate_plan::plan(intent, &seen)
    };
    let lost = planned(&intent, Seen::now([].into()));
    assert!(
        matches!(&lost.refused[..], [Refusal::UnfitHost { node, .. }] if node.as_str() == "cp-2"),
        "{:?}",
        lost.refused
    );
    assert!(lost.plan.stages.is_empty());

    let stopped = Missing::no_answer("images", "containerd does not run");
    let unknown = planned(&intent, Seen::Unknown(stopped));
    assert!(titles(&unknown.plan).contains(&"Reboot cp-2"));

    intent.accepted.insert("unfit-host=cp-2".parse().unwrap());
    assert_eq!(planned(&intent, Seen::now([].into())).plan, unknown.plan);
}
