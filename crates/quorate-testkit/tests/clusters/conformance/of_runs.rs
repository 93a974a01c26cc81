//! All runs of a cluster, one after another: each starts where the earlier ones ended, and the test reports what happened to machines in between.

use std::{collections::BTreeSet, path::Path, time::SystemTime};

use quorate_exec::Journal;
use quorate_plan::{
    Ensure, Event, Fence, Goal, HostState, Intent, NodeName,
    observation::{Cgroup, MachineKind},
    protocol::event::Verdict,
};
use quorate_testkit::{
    World,
    conform::{Dated, Found, Happened, Left, Told, follow_runs},
    drive::{Run, apply, apply_until_done},
    fixture::{Cluster, node, operator},
    memory::{Fault, Script, Shared},
};

use super::{begun, followed, fresh, killed_within, planned_in, run, situations};

#[tokio::test(start_paused = true)]
async fn a_journal_on_disk_is_followed() {
    let situation = &situations()[0];
    let (_, run) = run(situation, Script::none()).await;
    let runs = tempfile::tempdir().expect("a directory");
    let mut journal = Journal::open(runs.path(), "run-1").expect("a journal");
    for event in &run.events {
        journal.append(event).expect("it is written");
    }
    let told = follow_runs(runs.path(), &[]).expect("it is read");
    let [Told { run: id, found }] = &told[..] else {
        panic!("one run: {told:?}");
    };
    assert_eq!(id, "run-1");
    let Found::Reconstructed { followed: read, .. } = found else {
        panic!("it is followed: {found:?}");
    };
    let written = followed(&run.events, &Left::default(), "as it was told");
    assert_eq!(
        (read.effects, read.prefixes),
        (written.effects, written.prefixes)
    );
}

/// No world explains the plan of the second run. The hosts still complete what the first run requested.
#[tokio::test(start_paused = true)]
async fn an_unfinished_step_outlasts_a_run_that_is_not_followed() {
    let (events, left) = killed_within("containerd runs").await;
    let unfinished = left.unfinished.last().expect("it was begun").clone();
    let before = planned_in(&left.worlds[0], &events[0]);
    let mut second = before.clone();
    let (Event::Started { plan: odd, .. }, Event::Started { plan, .. }) = (&mut second, &before)
    else {
        panic!("runs begin");
    };
    odd.stages.truncate(1);
    // The third run observes before that host has finished, and finds the step satisfied when it is next.
    let (at, stage) = (1..)
        .zip(&plan.stages)
        .find(|(_, stage)| stage.steps.contains(&unfinished))
        .expect("it was planned");
    let lane = stage.steps.iter().filter(|step| step.on == unfinished.on);
    let next = lane.skip_while(|step| **step != unfinished).nth(1);
    let third = [
        before.clone(),
        Event::Fenced { fence: Fence(3) },
        Event::StageStarted {
            number: at,
            title: stage.title.clone(),
            change: stage.change.clone(),
        },
        Event::StepStarted {
            step: Box::new(next.expect("images come after components").clone()),
        },
    ];
    let runs = tempfile::tempdir().expect("a directory");
    for (number, run) in (1..).zip([&events[..], &[second], &third]) {
        let mut journal = Journal::open(runs.path(), &format!("run-{number}")).expect("a journal");
        for event in run {
            journal.append(event).expect("it is written");
        }
    }
    let told = follow_runs(runs.path(), &[]).expect("it is read");
    let [first, second, third] = &told[..] else {
        panic!("three runs: {told:?}");
    };
    assert!(
        matches!(first.found, Found::Reconstructed { .. }),
        "{first}"
    );
    assert!(matches!(second.found, Found::Unexplained(_)), "{second}");
    assert!(
        matches!(third.found, Found::Reconstructed { .. }),
        "{third}"
    );
}

/// Writes the journal of a run.
fn written(runs: &Path, id: &str, events: &[Event]) {
    let mut journal = Journal::open(runs, id).expect("a journal");
    for event in events {
        journal.append(event).expect("it is written");
    }
}

/// An event that happened after everything that has been written so far.
fn just_now(what: Happened) -> Dated {
    let since = SystemTime::UNIX_EPOCH.elapsed().expect("it is later");
    Dated {
        at_ms: since.as_millis() as u64,
        what,
    }
}

/// A bootstrap was killed after it had started its kubelets, and one host was destroyed. Only with a report of that is the plan of the next run
/// explained.
#[tokio::test(start_paused = true)]
async fn what_somebody_did_to_machines_is_known_when_it_is_told() {
    let situation = &situations()[0];
    let whole = run(situation, Script::none()).await.1.events;
    let effects = |event: &&Event| matches!(event, Event::StepStarted { .. });
    let before = &whole[..begun(&whole, "kubelet runs")];
    // On all three control-plane nodes.
    let last = before.iter().filter(effects).count() as u64 + 3;
    let (shared, first) = run(situation, Script::at(last, Fault::KillAfter)).await;
    shared.change(|world| {
        world.lose_disk(&node("cp-3"));
        world.settle();
    });
    let rest = apply_until_done(&shared, &situation.intent, 2, 4).await;
    let begins = |run: &&Run| !run.events.is_empty();
    let second = rest.iter().find(begins).expect("somebody goes on");

    let runs = tempfile::tempdir().expect("a directory");
    written(runs.path(), "run-1", &first.events);
    let destroyed = just_now(Happened::Destroyed(node("cp-3")));
    written(runs.path(), "run-2", &second.events);
    let told = follow_runs(runs.path(), &[destroyed]).expect("it is read");
    assert!(matches!(told[1].found, Found::GoesOn(_)), "{}", told[1]);
    let untold = follow_runs(runs.path(), &[]).expect("it is read");
    assert!(
        !matches!(untold[1].found, Found::GoesOn(_)),
        "{}",
        untold[1]
    );
}

/// A control-plane node that is disconnected from all others is replaced as a dead one. When it is connected again, a repair removes it. Only a world
/// in which the node kept running explains that plan.
#[tokio::test(start_paused = true)]
async fn a_control_plane_node_that_was_cut_off_comes_back() {
    let swapped = Cluster {
        swaps: [(3, 4), (0, 0)],
        ..Cluster::default()
    };
    let bootstrap = fresh("bootstrap", Cluster::default());
    let (shared, bootstrapped) = run(&bootstrap, Script::none()).await;
    let cut_off = node("cp-3");
    shared.change(|world| {
        world.know(&swapped.spec());
        world.cut(&cut_off);
        world.settle();
        world.now_ms += 60_000;
    });
    let mut wanted = swapped.intent();
    let gone = bootstrap.intent.spec.control_plane;
    wanted.removed_from_spec = gone
        .into_iter()
        .filter(|(name, _)| *name == cut_off)
        .collect();
    let swap = apply(&shared, &wanted, operator(2), Script::none()).await;
    assert_eq!(swap.verdict, Some(Verdict::Done), "{}", swap.text());
    shared.change(|world| {
        world.heal(&cut_off);
        world.settle();
    });
    wanted.goal = Goal::Repair;
    let repair = apply(&shared, &wanted, operator(3), Script::none()).await;
    assert!(repair.effects > 0, "{}", repair.text());

    let runs = tempfile::tempdir().expect("a directory");
    written(runs.path(), "run-1", &bootstrapped.events);
    let cut = just_now(Happened::CutOff(cut_off));
    written(runs.path(), "run-2", &swap.events);
    let healed = just_now(Happened::Healed);
    written(runs.path(), "run-3", &repair.events);
    let told = follow_runs(runs.path(), &[cut, healed]).expect("it is read");
    let goes_on = |run: &Told| matches!(run.found, Found::GoesOn(_));
    assert!(told[1..].iter().all(goes_on), "{}\n{}", told[1], told[2]);
}

/// Each of three control-plane nodes is replaced by another, on machines that differ from the model's default. The last plan gets their properties
/// from the nodes that joined later.
#[tokio::test(start_paused = true)]
async fn control_plane_nodes_that_are_all_replaced_are_followed() {
    let all = Cluster {
        control_plane_nodes: 6,
        ..Cluster::default()
    };
    let kind = MachineKind {
        cgroup: Cgroup::V1,
        oom_score_adjustable: false,
        swap: false,
        shared_disk: true,
    };
    let shared = Shared::new(World::new(&all.spec()));
    shared.change(|world| {
        for name in all.spec().control_plane.keys() {
            world.machine_mut(name).hardware.kind = kind;
        }
    });
    let runs = tempfile::tempdir().expect("a directory");
    let mut there: BTreeSet<NodeName> = [1, 2, 3].map(|n| node(&format!("cp-{n}"))).into();
    let bootstrapped = apply(
        &shared,
        &of_these(&all, &there),
        operator(1),
        Script::none(),
    )
    .await;
    written(runs.path(), "run-1", &bootstrapped.events);
    for (run, goes, comes) in [
        (2, "cp-1", "cp-4"),
        (3, "cp-2", "cp-5"),
        (4, "cp-3", "cp-6"),
    ] {
        there.remove(&node(goes));
        there.insert(node(comes));
        let mut file = of_these(&all, &there);
        let seen = shared.world().observe(&file);
        file.goal =
            Goal::replace(&file, node(goes), Some(node(comes)), &seen).expect("there are members");
        let swap = apply(&shared, &file, operator(run), Script::none()).await;
        assert_eq!(swap.verdict, Some(Verdict::Done), "{}", swap.text());
        written(runs.path(), &format!("run-{run}"), &swap.events);
    }
    let told = follow_runs(runs.path(), &[]).expect("it is read");
    let [_, swaps @ ..] = &told[..] else {
        panic!("four runs: {told:?}");
    };
    for swap in swaps {
        assert!(matches!(swap.found, Found::GoesOn(_)), "{swap}");
    }
}

/// Three control-plane nodes that share an address, the run that bootstrapped them, and the cluster file that replaces `cp-2` by `cp-4`. In the plan
/// for that, the step that moves leadership is alone in its stage.
async fn about_to_replace() -> (Shared, Run, Intent) {
    let all = Cluster {
        control_plane_nodes: 4,
        balancers: 0,
        shared: true,
        ..Cluster::default()
    };
    let named = |numbers: [u8; 3]| numbers.map(|n| node(&format!("cp-{n}"))).into();
    let shared = Shared::new(World::new(&all.spec()));
    let bootstrap = of_these(&all, &named([1, 2, 3]));
    let bootstrapped = apply(&shared, &bootstrap, operator(1), Script::none()).await;
    let mut file = of_these(&all, &named([1, 3, 4]));
    let seen = shared.world().observe(&file);
    file.goal =
        Goal::replace(&file, node("cp-2"), Some(node("cp-4")), &seen).expect("there are members");
    (shared, bootstrapped, file)
}

/// No journal records which member leads etcd, and the plan is the same for every leader. Whether the leaving member led shows only when the step
/// that moves leadership starts.
#[tokio::test(start_paused = true)]
async fn a_control_plane_node_that_came_to_lead_untold_is_followed() {
    for leads in ["cp-1", "cp-2", "cp-3"] {
        let (shared, bootstrapped, file) = about_to_replace().await;
        let runs = tempfile::tempdir().expect("a directory");
        written(runs.path(), "run-1", &bootstrapped.events);
        shared.change(|world| world.elect_on(&node(leads)));
        let swap = apply(&shared, &file, operator(2), Script::none()).await;
        assert_eq!(swap.verdict, Some(Verdict::Done), "{}", swap.text());
        let begun = |event: &Event| {
            matches!(event, Event::StepStarted { step }
                if matches!(step.ensure, Ensure::Host(HostState::LeaderMoved(_))))
        };
        let moved = swap.events.iter().any(begun);
        assert_eq!(moved, leads == "cp-2", "{leads} leads: {}", swap.text());
        written(runs.path(), "run-2", &swap.events);
        let told = follow_runs(runs.path(), &[]).expect("it is read");
        let goes_on = matches!(told[1].found, Found::GoesOn(_));
        assert!(goes_on, "{leads} leads: {}", told[1]);
    }
}

/// Whichever member becomes the leader, and at whichever effect of a replacement: the run completes, and the model allows its journal.
#[tokio::test(start_paused = true)]
async fn elections_within_a_replacement_are_followed() {
    let (bootstrap, bootstrapped, file) = about_to_replace().await;
    let left = followed(&bootstrapped.events, &Left::default(), "bootstrap").left;
    let begun = bootstrap.world();
    for leads in ["cp-2", "cp-4"] {
        for effect in 1.. {
            let at = format!("{leads} leads from effect {effect}");
            let shared = Shared::new(begun.clone());
            let script = Script::at(effect, Fault::Elect(node(leads)));
            let swap = apply(&shared, &file, operator(2), script).await;
            assert_eq!(swap.verdict, Some(Verdict::Done), "{at}: {}", swap.text());
            followed(&swap.events, &left, &at);
            if effect > swap.effects {
                break;
            }
        }
    }
}

/// The cluster file with only these control-plane nodes, of an operator who remembers the earlier ones.
fn of_these(all: &Cluster, there: &BTreeSet<NodeName>) -> Intent {
    let mut file = all.intent();
    let last = there.last().expect("there is one").clone();
    file.removed_from_spec = file.spec.control_plane.clone();
    file.removed_from_spec
        .retain(|name, _| !there.contains(name) && *name < last);
    file.spec
        .control_plane
        .retain(|name, _| there.contains(name));
    file
}

/// Two operators run at the same time. The refused one had planned what the other one is about to do, and leaves everything unchanged.
#[tokio::test(start_paused = true)]
async fn a_run_that_began_nothing_leaves_everything_as_it_was() {
    let situation = &situations()[0];
    let (shared, first) = run(situation, Script::none()).await;
    let refused = Event::Ended {
        verdict: Verdict::Refused {
            refusals: Vec::new(),
        },
    };
    let beside = [first.events[0].clone(), refused];
    let again = apply(&shared, &situation.intent, operator(2), Script::none()).await;

    let runs = tempfile::tempdir().expect("a directory");
    written(runs.path(), "run-1", &first.events);
    written(runs.path(), "run-2", &beside);
    written(runs.path(), "run-3", &again.events);
    let told = follow_runs(runs.path(), &[]).expect("it is read");
    assert!(matches!(told[2].found, Found::GoesOn(_)), "{}", told[2]);
}

/// The refused one of two operators starts its journal second. Its plan fits the world in which the other one started.
#[tokio::test(start_paused = true)]
async fn a_run_that_lost_the_lock_is_followed() {
    let (shared, bootstrapped, file) = about_to_replace().await;
    let swap = apply(&shared, &file, operator(2), Script::none()).await;
    let (started, rest) = swap.events.split_first().expect("it has begun");
    let refused = Event::Ended {
        verdict: Verdict::Refused {
            refusals: Vec::new(),
        },
    };

    let runs = tempfile::tempdir().expect("a directory");
    written(runs.path(), "run-1", &bootstrapped.events);
    let mut journal = Journal::open(runs.path(), "run-2").expect("a journal");
    journal.append(started).expect("it is written");
    written(runs.path(), "run-3", &[started.clone(), refused]);
    for event in rest {
        journal.append(event).expect("it is written");
    }
    let told = follow_runs(runs.path(), &[]).expect("it is read");
    let goes_on = |run: &Told| matches!(run.found, Found::GoesOn(_));
    assert!(told[1..].iter().all(goes_on), "{}\n{}", told[1], told[2]);
}
