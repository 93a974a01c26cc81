//! Upgrades under kills and power losses: at most one voter is interrupted, no kubelet is newer than an API server, versions are only mixed
//! with the mixed version proxy, and the same command finishes.

use std::num::NonZeroUsize;

use quorate_exec::{StopSignal, run};
use quorate_plan::{
    Goal, Intent,
    observation::{UpgradePart, UpgradeRecord},
    protocol::event::Verdict,
};
use quorate_testkit::{
    World,
    drive::{apply, approve},
    fixture::{Cluster, bundle, node, operator},
    memory::{Fault, Script, Shared},
};

const OLD: &str = "1.36.8";
const NEW: &str = "1.37.3";
const CONTROL_PLANE: [&str; 3] = ["cp-1", "cp-2", "cp-3"];

async fn running(cluster: Cluster) -> (World, Intent) {
    let cluster = Cluster {
        workers: 1,
        local: false,
        ..cluster
    };
    let mut intent = cluster.intent();
    intent.spec.kubernetes = OLD.into();
    intent.bundle = bundle(OLD);
    let shared = Shared::new(World::new(&intent.spec));
    let first = apply(&shared, &intent, operator(1), Script::none()).await;
    assert_eq!(first.verdict, Some(Verdict::Done), "{}", first.text());
    shared.rest().await;
    intent.spec.kubernetes = NEW.into();
    // An upgrade leaves the pod network to `apply`.
    let flannel = intent.bundle.images.remove_entry("flannel");
    intent.bundle = bundle(NEW);
    intent.bundle.images.extend(flannel);
    intent.bundle.id = "fedcba9876543210".into();
    intent.goal = Goal::Upgrade {
        keeps_certificates: false,
        pause_after: None,
        parallel: NonZeroUsize::MIN,
    };
    let world = shared.world().clone();
    (world, intent)
}

fn has_new_api_servers(world: &World) -> bool {
    CONTROL_PLANE.iter().all(|name| {
        world.machine(&node(name)).disk.manifests["kube-apiserver"]
            .image
            .ends_with(NEW)
    })
}

/// Runs the rest of the upgrade. Returns the most control-plane nodes that were down at once.
async fn finish(shared: &Shared, intent: &Intent) -> usize {
    let (seams, _handle) = shared.operator(operator(9), Script::none());
    let plan = approve(&seams, intent).await.unwrap();
    let mut most_down = 0;
    let stop = StopSignal::new();
    let watch = async {
        loop {
            {
                let world = shared.world();
                let down = CONTROL_PLANE.iter().filter(|name| {
                    !["etcd", "kube-apiserver"]
                        .iter()
                        .all(|pod| world.machine(&node(name)).serves(pod))
                });
                most_down = most_down.max(down.count());
                let servers = CONTROL_PLANE
                    .map(|name| &world.machine(&node(name)).disk.manifests["kube-apiserver"]);
                assert!(
                    servers.iter().all(|server| server.image.ends_with(OLD))
                        || servers
                            .iter()
                            .all(|server| server.flag("peer-ca-file").is_some())
                );
                let has_new_kubelet = world
                    .machines
                    .values()
                    .any(|machine| machine.disk.kubernetes == NEW);
                assert!(!has_new_kubelet || has_new_api_servers(&world));
            }
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    let (who, mut ignore) = (operator(9), drop);
    let verdict = tokio::select! {
        verdict = run(&plan, intent, &seams, &who, &stop, &mut ignore) => verdict,
        never = watch => never,
    };
    assert_eq!(verdict, Verdict::Done);
    shared.rest().await;
    assert_eq!(shared.violations(), Vec::<String>::new());
    assert!(has_new_api_servers(&shared.world()));
    assert_eq!(shared.world().machine(&node("w-1")).disk.kubernetes, NEW);
    let converge = Intent {
        goal: Goal::Converge,
        ..intent.clone()
    };
    assert_eq!(approve(&seams, &converge).await.unwrap().stages, []);
    most_down
}

#[tokio::test(start_paused = true)]
async fn behind_every_kind_of_load_balancer() {
    let default = Cluster::default;
    for cluster in [
        default(),
        Cluster {
            shared: true,
            ..default()
        },
        Cluster {
            balancers: 0,
            ..default()
        },
        Cluster {
            balancers: 0,
            nlb: true,
            ..default()
        },
    ] {
        let (world, intent) = running(cluster).await;
        assert_eq!(finish(&Shared::new(world), &intent).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_effect() {
    let (world, intent) = running(Cluster::default()).await;
    for (fault, loses_power) in [(Fault::KillAfter, false), (Fault::KillDuring, true)] {
        for effect in 1.. {
            let shared = Shared::new(world.clone());
            let killed = apply(
                &shared,
                &intent,
                operator(3),
                Script::at(effect, fault.clone()),
            )
            .await;
            if killed.verdict.is_some() {
                assert!(effect > 40, "only {effect} effects: {}", killed.text());
                break;
            }
            if loses_power {
                shared.change(|world| {
                    CONTROL_PLANE.iter().for_each(|name| {
                        world.power_off(&node(name));
                        world.power_on(&node(name));
                    })
                });
            }
            shared.rest().await;
            assert!(finish(&shared, &intent).await <= 1, "effect {effect}");
        }
    }
}

/// Runs plans until none is left. Returns whether the first one was killed.
async fn rejoin(shared: &Shared, intent: &Intent, script: Script) -> bool {
    let first = apply(shared, intent, operator(4), script).await;
    let mut verdict = first.verdict.clone();
    for run in 5..8 {
        shared.rest().await;
        if verdict == Some(Verdict::Done) {
            break;
        }
        let again = apply(shared, intent, operator(run), Script::none()).await;
        let has_gone_on = matches!(again.verdict, Some(Verdict::Done | Verdict::More));
        assert!(has_gone_on, "{}", again.text());
        verdict = again.verdict;
    }
    assert_eq!(verdict, Some(Verdict::Done));
    first.verdict.is_none()
}

#[tokio::test(start_paused = true)]
async fn a_member_that_cannot_be_rolled_back_joins_again() {
    for is_shared in [false, true] {
        let cluster = Cluster {
            shared: is_shared,
            ..Cluster::default()
        };
        let (world, intent) = running(cluster).await;
        let paused = Intent {
            goal: Goal::Upgrade {
                keeps_certificates: false,
                pause_after: Some(node("cp-2")),
                parallel: NonZeroUsize::MIN,
            },
            ..intent.clone()
        };
        let shared = Shared::new(world);
        let first = apply(&shared, &paused, operator(2), Script::none()).await;
        assert_eq!(first.verdict, Some(Verdict::Done), "{}", first.text());
        shared.change(|world| world.fail_rollback(&node("cp-3")));
        shared.rest().await;
        let failed = shared.world().clone();
        let old = failed.machine(&node("cp-3")).disk.etcd.clone().unwrap();
        for effect in 1.. {
            let shared = Shared::new(failed.clone());
            let was_killed = rejoin(&shared, &intent, Script::at(effect, Fault::KillAfter)).await;
            assert_eq!(shared.violations(), Vec::<String>::new());
            let world = shared.world();
            assert!(has_new_api_servers(&world), "effect {effect}");
            assert_eq!(world.machine(&node("w-1")).disk.kubernetes, NEW);
            let last = world.machine(&node("cp-3"));
            assert!(last.serves("etcd") && last.serves("kube-apiserver"));
            assert_ne!(last.disk.etcd.as_ref().unwrap().member, old.member);
            assert_eq!(last.disk.archived, std::slice::from_ref(&old));
            if !was_killed {
                assert!(effect > 10, "only {effect} effects");
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_node_continues_without_its_api() {
    let (mut world, intent) = running(Cluster {
        control_plane_nodes: 1,
        ..Cluster::default()
    })
    .await;
    let machine = world.machine_mut(&node("cp-1"));
    machine.memory.pods.clear();
    machine.disk.maintenance.upgrade = Some(UpgradeRecord {
        version: NEW.into(),
        bundle: intent.bundle.id.clone(),
        has_upgraded: false,
        unverified: Some(UpgradePart::ControlPlane),
        has_lost_etcd: false,
    });
    let seen = world.observe(&intent);
    let planning = quorate_plan::plan(&intent, &seen);
    let next = quorate_plan::plan::next::next(&planning, None, &intent, &seen)
        .unwrap()
        .unwrap();
    assert_eq!(next.stage.title, "Finish or roll back the upgrade of cp-1");
}

#[tokio::test(start_paused = true)]
async fn relayed_rounds_upgrade_all_nodes() {
    let (world, intent) = running(Cluster::default()).await;
    let shared = Shared::new(world);
    crate::relayed::play_all(&shared, &intent, 2).await;
    assert!(has_new_api_servers(&shared.world()));
}
