//! A bootstrap that loses initial members before it ends: it continues, or restarts once.

use quorate_plan::{Ensure, Fence, HostState, Step, protocol::event::Verdict};
use quorate_testkit::{
    drive::{apply, apply_until_done},
    fixture::{Cluster, node, operator},
    memory::{Fault, Script, Shared},
    render,
    walk::{bootstrapped_by, take, turns},
};

use super::{Situation, grown, killed_at_every_effect, same, well};

/// Existing hosts in the middle of their bootstrap, in which these have started.
fn bootstrap(name: &'static str, started: &[&str]) -> Situation {
    let cluster = Cluster {
        local: false,
        ..Cluster::default()
    };
    let intent = cluster.intent();
    let started: Vec<_> = started.iter().map(|name| node(name)).collect();
    Situation {
        name,
        world: bootstrapped_by(&intent, &started),
        intent,
    }
}

fn late() -> Situation {
    let mut late = bootstrap("an initial member re-created", &["cp-1", "cp-2"]);
    late.world.lose_disk(&node("cp-3"));
    late
}

fn again() -> Situation {
    let mut again = bootstrap("two initial members re-created", &["cp-1"]);
    again.world.lose_disk(&node("cp-2"));
    again.world.lose_disk(&node("cp-3"));
    again
}

fn stages(run: &quorate_testkit::drive::Run) -> String {
    let stages = run.approved.stages.iter();
    let titles: Vec<&str> = stages.map(|stage| stage.title.as_str()).collect();
    titles.join("; ")
}

/// The host was off while the others bootstrapped, and returns with its data. It continues the bootstrap.
#[tokio::test(start_paused = true)]
async fn an_initial_member_that_was_away_goes_on() {
    let Situation {
        name,
        mut world,
        intent,
    } = bootstrap("an initial member away", &["cp-1", "cp-2"]);
    world.power_off(&node("cp-3"));
    let shared = Shared::new(world);
    let run = apply(&shared, &intent, operator(1), Script::none()).await;
    assert_eq!(run.text(), "cannot be seen: cp-3 to answer: no answer");
    assert_eq!(run.effects, 0);
    shared.change(|world| world.power_on(&node("cp-3")));
    let run = apply(&shared, &intent, operator(2), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    assert!(
        run.approved.stages[0].title == "Bootstrap the control plane"
            && !stages(&run).contains("Remove"),
        "{}",
        stages(&run)
    );
    shared.rest().await;
    well(&shared, name);
    let bootstrapped = grown(Cluster {
        local: false,
        ..Cluster::default()
    });
    same(&render::lasting(&bootstrapped.await), &shared, name);
}

/// The host stays off, and the cluster file replaces it by another one.
#[tokio::test(start_paused = true)]
async fn an_initial_member_that_stays_away_is_swapped_for_another() {
    let Situation {
        name,
        mut world,
        intent,
    } = bootstrap("an initial member gone", &["cp-1", "cp-2"]);
    let before = Cluster {
        local: false,
        ..Cluster::default()
    };
    let then = Cluster {
        swaps: [(3, 4), (0, 0)],
        ..before
    };
    drop(intent);
    let intent = then.intent_after(&before);
    world.know(&intent.spec);
    world.power_off(&node("cp-3"));
    let shared = Shared::new(world);
    for run in apply_until_done(&shared, &intent, 1, 4).await {
        assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    }
    shared.rest().await;
    well(&shared, name);
    let members: Vec<String> = shared
        .world()
        .clusters
        .values()
        .flat_map(|cluster| cluster.members.values())
        .map(|member| member.name.clone())
        .collect();
    assert_eq!(members.len(), 3, "{members:?}");
    assert!(!members.contains(&"cp-3".into()), "{members:?}");
}

#[tokio::test(start_paused = true)]
async fn killed_while_a_late_initial_member_joins_the_next_operator_reaches_the_same_end() {
    killed_at_every_effect(late()).await;
}

#[tokio::test(start_paused = true)]
async fn killed_while_a_bootstrap_begins_again_the_next_operator_reaches_the_same_end() {
    killed_at_every_effect(again()).await;
}

/// Two hosts had data, and the operator was killed after the data of one was archived. The record on that host already names the second attempt, but
/// the bootstrap may still restart.
#[tokio::test(start_paused = true)]
async fn a_bootstrap_that_is_half_archived_begins_again() {
    let cluster = Cluster {
        control_plane_nodes: 5,
        local: false,
        ..Cluster::default()
    };
    let intent = cluster.intent();
    let mut world = bootstrapped_by(&intent, &[node("cp-1"), node("cp-2")]);
    for name in ["cp-3", "cp-4", "cp-5"] {
        world.lose_disk(&node(name));
    }
    let planned = quorate_plan::plan(&intent, &world.observe(&intent));
    assert_eq!(planned.refused, []);
    let archived =
        |step: &Step| matches!(&step.ensure, Ensure::Host(HostState::BootstrapArchived(_)));
    let turns = turns(&planned.plan);
    let of_both: Vec<_> = turns.iter().filter(|(step, _)| archived(step)).collect();
    assert_eq!(of_both.len(), 2);
    let (step, change) = of_both[0];
    take(&mut world, &intent, step, *change, Fence(1)).expect("archived");
    world.machine_mut(&node("cp-1")).memory.connected = false;
    let shared = Shared::new(world);
    for run in apply_until_done(&shared, &intent, 1, 2).await {
        assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    }
    shared.rest().await;
    well(&shared, "half archived");
    for name in ["cp-1", "cp-5"] {
        let noted = shared.world().machine(&node(name)).disk.bootstrap.clone();
        assert_eq!(noted.map(|noted| noted.restarts), Some(1), "{name}");
    }
}

/// After a second failure, the run reports it and does nothing.
#[tokio::test(start_paused = true)]
async fn a_bootstrap_begins_again_once() {
    let Situation {
        name,
        world,
        intent,
    } = again();
    let shared = Shared::new(world);
    // The bootstrap fails again: cp-2 and cp-3 lose their disks while the others start.
    let script = Script::on("cp-1: kubelet runs", Fault::KillAfter);
    let run = apply(&shared, &intent, operator(1), script).await;
    assert_eq!(run.verdict, None);
    assert!(
        run.approved
            .stages
            .iter()
            .any(|stage| stage.title == "Archive the data of the failed bootstrap"),
        "{}",
        stages(&run)
    );
    shared.rest().await;
    let noted = shared.world().machine(&node("cp-1")).disk.bootstrap.clone();
    assert_eq!(noted.map(|bootstrap| bootstrap.restarts), Some(1));
    assert!(shared.world().machine(&node("cp-1")).disk.etcd.is_some());
    shared.change(|world| {
        for name in ["cp-2", "cp-3"] {
            world.lose_disk(&node(name));
        }
    });
    let run = apply(&shared, &intent, operator(2), Script::none()).await;
    assert_eq!(
        run.text(),
        "refused (bootstrap-failed): the bootstrap on cp-1, cp-2, cp-3 failed twice: \
         2 of 3 nodes have no data of it (cp-2, cp-3)"
    );
    assert_eq!(run.effects, 0, "{name}");
}
