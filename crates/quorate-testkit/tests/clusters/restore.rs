//! A restore ends with one cluster that has the data of the backup, wherever it is interrupted.

use quorate_exec::settle;
use quorate_plan::{
    Change, Goal, Intent, Refusal,
    assessment::{Health, assess},
    backup::BackupDescription,
    control_plane::restore::{Restore, RestorePhase},
    permit, plan,
    protocol::event::Verdict,
};
use quorate_testkit::{
    World,
    drive::apply,
    fixture::{Cluster, node, operator},
    invariant::violations,
    memory::{Fault, Script, Shared},
};

const NEWER: &str = "default/newer-than-the-backup";

/// A cluster with an object that its backup lacks.
async fn backed_up(cluster: Cluster) -> (World, BackupDescription) {
    let shared = Shared::new(World::new(&cluster.spec()));
    let run = apply(&shared, &cluster.intent(), operator(1), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    shared.rest().await;
    let mut world = shared.world();
    let backup = world.take_backup(&node("cp-1"));
    for etcd in world.clusters.values_mut() {
        etcd.kube.workloads.insert(NEWER.into());
    }
    (world, backup)
}

fn restoring(world: &World, mut intent: Intent, backup: &BackupDescription) -> (Intent, Restore) {
    let restore = Restore::new(
        &intent,
        &world.observe(&intent),
        backup,
        world.now_ms / 1000,
    );
    intent.goal = Goal::Restore {
        restore: Box::new(restore.clone()),
        backup: Box::new(backup.clone()),
    };
    (intent, restore)
}

async fn completes(shared: &Shared, intent: &Intent, case: &str) {
    let mut run = apply(shared, intent, operator(9), Script::none()).await;
    if run.verdict == Some(Verdict::More) {
        run = apply(shared, intent, operator(10), Script::none()).await;
    }
    assert_eq!(run.verdict, Some(Verdict::Done), "{case}: {}", run.text());
    shared.rest().await;
    let world = shared.world();
    assert_eq!(violations(&world), Vec::<String>::new(), "{case}");
    assert!(
        !shared
            .violations()
            .iter()
            .any(|one| one.contains("split brain")),
        "{case}"
    );
    let converge = Intent {
        goal: Goal::Converge,
        removed_from_spec: [].into(),
        ..intent.clone()
    };
    let seen = world.observe(&converge);
    let judged = assess(&converge, &seen);
    assert_eq!(judged.health, Health::Healthy, "{case}: {judged:?}");
    assert!(
        !seen
            .api()
            .unwrap()
            .unwrap()
            .workloads
            .get()
            .unwrap()
            .contains_key(NEWER),
        "{case}"
    );
    let planning = plan(&converge, &seen);
    assert!(
        planning.plan.is_empty() && planning.refused.is_empty(),
        "{case}: {planning:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_kill_and_a_power_failure_at_every_effect() {
    let three = Cluster {
        workers: 1,
        local: false,
        ..Cluster::default()
    };
    let moved = Cluster {
        swaps: [(2, 4), (3, 5)],
        ..three
    };
    let shared_address = Cluster {
        shared: true,
        balancers: 0,
        ..three
    };
    let five = Cluster {
        control_plane_nodes: 5,
        ..three
    };
    for (before, after, lost) in [
        (three, three, &[][..]),
        (three, three, &["cp-1", "cp-2", "cp-3"]),
        (three, moved, &[]),
        (shared_address, shared_address, &["cp-1", "cp-2"]),
        (five, five, &["cp-2", "cp-3", "cp-5"]),
    ] {
        let (mut world, backup) = backed_up(before).await;
        world.know(&after.spec());
        lost.iter().for_each(|name| world.lose_disk(&node(name)));
        world.settle();
        let (intent, _) = restoring(&world, after.intent_after(&before), &backup);
        for effect in 1.. {
            let case = format!("{after:?} without {lost:?}, effect {effect}");
            let shared = Shared::new(world.clone());
            let run = apply(
                &shared,
                &intent,
                operator(2),
                Script::at(effect, Fault::KillAfter),
            )
            .await;
            shared.rest().await;
            shared.change(|world| {
                for (name, ..) in intent.machines() {
                    world.power_off(name);
                    world.power_on(name);
                }
            });
            shared.rest().await;
            completes(&shared, &intent, &case).await;
            if lost.is_empty() {
                assert_eq!(
                    shared.world().machine(&node("cp-1")).disk.archived.len(),
                    1,
                    "{case}"
                );
            }
            if let Some(verdict) = &run.verdict {
                assert!(
                    *verdict == Verdict::Done && effect > 15,
                    "{case}: {}",
                    run.text()
                );
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_is_killed_and_loses_power_at_every_effect() {
    let three = Cluster {
        workers: 1,
        local: false,
        shared: true,
        balancers: 0,
        ..Cluster::default()
    };
    let five = Cluster {
        control_plane_nodes: 5,
        workers: 0,
        local: false,
        ..Cluster::default()
    };
    for (cluster, lost) in [
        (three, &["cp-2", "cp-3"][..]),
        (five, &["cp-2", "cp-4", "cp-5"]),
    ] {
        let (mut world, backup) = backed_up(cluster).await;
        lost.iter().for_each(|name| world.lose_disk(&node(name)));
        world.settle();
        let mut intent = cluster.intent();
        let restore = Restore::recovery(
            &intent,
            &world.observe(&intent),
            &backup,
            world.now_ms / 1000,
        );
        intent.goal = Goal::Restore {
            restore: restore.into(),
            backup: backup.into(),
        };
        for end in [Verdict::More, Verdict::Done] {
            for effect in 1.. {
                let (case, shared) = (
                    format!("without {lost:?}, until {end:?}, effect {effect}"),
                    Shared::new(world.clone()),
                );
                let run = apply(
                    &shared,
                    &intent,
                    operator(2),
                    Script::at(effect, Fault::KillAfter),
                )
                .await;
                if let Some(verdict) = &run.verdict {
                    assert!(*verdict == end && effect > 9, "{case}: {}", run.text());
                    world = shared.world();
                    break;
                }
                shared.rest().await;
                shared.change(|world| {
                    for (name, ..) in intent.machines() {
                        world.power_off(name);
                        world.power_on(name);
                    }
                });
                shared.rest().await;
                completes(&shared, &intent, &case).await;
            }
            assert!(world.machine(&node("cp-1")).serves("kube-apiserver"));
            assert_eq!(
                world.machine(&node("cp-2")).disk.mark.is_some(),
                end == Verdict::Done,
                "the API is back before a new host is prepared"
            );
        }
        assert_eq!(
            world.machine(&node("cp-3")).disk.archived.len(),
            usize::from(!lost.contains(&"cp-3"))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_phase_is_permitted_before_all_have_completed_the_previous_one() {
    let cluster = Cluster::default();
    let (world, backup) = backed_up(cluster).await;
    let (intent, restore) = restoring(&world, cluster.intent(), &backup);
    let shared = Shared::new(world);
    let script = Script::on("kubelet and control plane are stopped", Fault::KillBefore);
    assert_eq!(
        apply(&shared, &intent, operator(2), script).await.verdict,
        None
    );
    let seen = shared.world().observe(&intent);
    let permitted = |phase| permit(&seen, &Change::restore(&restore, phase), &[].into()).is_ok();
    let phases = [
        RestorePhase::Stopped,
        RestorePhase::Installed,
        RestorePhase::Started,
    ];
    assert_eq!(phases.map(permitted), [true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_voted_never_starts_from_the_snapshot_again() {
    let cluster = Cluster::default();
    let (world, backup) = backed_up(cluster).await;
    let (intent, _) = restoring(&world, cluster.intent(), &backup);
    let shared = Shared::new(world);
    let script = Script::on("empty-data guard", Fault::KillBefore);
    assert_eq!(
        apply(&shared, &intent, operator(2), script).await.verdict,
        None
    );
    shared.rest().await;
    shared.change(|world| world.lose_disk(&node("cp-2")));
    let refused = plan(&intent, &shared.world().observe(&intent)).refused;
    assert_eq!(refused, [Refusal::RestoreDataLost { node: node("cp-2") }]);
    let (again, _) = restoring(&shared.world(), cluster.intent(), &backup);
    completes(&shared, &again, "a new attempt").await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_does_not_wait_for_a_lost_worker() {
    let cluster = Cluster {
        workers: 2,
        local: false,
        ..Cluster::default()
    };
    let (mut world, backup) = backed_up(cluster).await;
    world.power_off(&node("w-2"));
    world.settle();
    let (intent, _) = restoring(&world, cluster.intent(), &backup);
    let shared = Shared::new(world);
    let run = apply(&shared, &intent, operator(2), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    shared.rest().await;
    let (seams, _handle) = shared.operator(operator(3), Script::none());
    let mut reasons = Vec::new();
    let mut report = |reason: &str| reasons.push(reason.to_owned());
    let seen = settle(&seams, &intent, &mut report).await;
    let judged = assess(&intent, &seen);
    assert_eq!(judged.health, Health::Degraded, "{judged:?}");
    assert!(reasons.is_empty(), "{reasons:?}: {judged:?}");

    // Nor together with other problems that time does not solve.
    shared.change(|world| {
        world.delete_image(&node("w-1"), "pause");
        world.kube_mut(&node("cp-1")).unwrap().dns_on = Some(node("cp-1"));
    });
    settle(&seams, &intent, &mut |reason| panic!("waits: {reason}")).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_stops_nothing_once_the_quorum_is_back() {
    let cluster = Cluster::default();
    let (world, backup) = backed_up(cluster).await;
    let (mut intent, _) = restoring(&world, cluster.intent(), &backup);
    if let Goal::Restore { restore, .. } = &mut intent.goal {
        restore.recovers = true;
    }
    let shared = Shared::new(world);
    let run = apply(&shared, &intent, operator(2), Script::none()).await;
    assert!(run.text().contains("may have newer data"), "{}", run.text());
    assert!(shared.world().machine(&node("cp-1")).serves("etcd"));
}

#[tokio::test(start_paused = true)]
async fn backups_of_other_clusters_and_versions_are_refused() {
    let cluster = Cluster::default();
    let (world, backup) = backed_up(cluster).await;
    let changes: [fn(&mut BackupDescription); 6] = [
        |one| one.summary.cluster = "other".parse().unwrap(),
        |one| one.kubeadm.kubernetes = "1.36.3".into(),
        |one| one.kubeadm.endpoint = "elsewhere:6443".into(),
        |one| one.cluster_ca = Some("other".into()),
        |one| one.authority = Some("other".into()),
        |one| one.manifests.get_mut("etcd").unwrap().image = "etcd:3.7.0-0".into(),
    ];
    for change in changes {
        let mut other = backup.clone();
        change(&mut other);
        let (intent, _) = restoring(&world, cluster.intent(), &other);
        let refused = plan(&intent, &world.observe(&intent)).refused;
        assert!(
            matches!(refused[..], [Refusal::BackupMismatch { .. }]),
            "{refused:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_from_before_a_conversion_needs_the_original_address() {
    let cluster = Cluster {
        control_plane_nodes: 1,
        ..Cluster::default()
    };
    let (world, mut backup) = backed_up(cluster).await;
    let own = *backup.addresses.first().unwrap();
    let gone = "192.0.2.1".parse().unwrap();
    for (endpoint, address, fits) in [
        (String::new(), own, true),
        (format!("{own}:6443"), own, true),
        (String::new(), gone, false),
        (format!("{gone}:6443"), own, false),
    ] {
        backup.kubeadm.endpoint = endpoint;
        backup.addresses = [address].into();
        let (intent, _) = restoring(&world, cluster.intent(), &backup);
        let refused = plan(&intent, &world.observe(&intent)).refused;
        let mismatch = matches!(refused[..], [Refusal::BackupMismatch { .. }]);
        assert_eq!((refused.is_empty(), mismatch), (fits, !fits), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn several_nodes_need_the_original_host_for_a_backup_from_before_a_conversion() {
    let cluster = Cluster::default();
    let (world, mut backup) = backed_up(cluster).await;
    backup.kubeadm.endpoint = String::new();
    let (intent, _) = restoring(&world, cluster.intent(), &backup);
    let refused = plan(&intent, &world.observe(&intent)).refused;
    assert!(
        matches!(&refused[..], [Refusal::BackupMismatch { what, .. }] if what == "before a conversion"),
        "{refused:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_node_inherits_encryption_at_rest_from_the_backup() {
    const FLAG: &str = "--encryption-provider-config=/etc/kubernetes/enc/keys.yaml";
    let cluster = Cluster::default();
    let (mut world, mut backup) = backed_up(cluster).await;
    let saved = backup.manifests.get_mut("kube-apiserver").unwrap();
    saved.flags.push(FLAG.to_owned());
    saved.mounts.insert("/etc/kubernetes/enc".to_owned());
    for name in ["cp-1", "cp-2", "cp-3"] {
        world.lose_disk(&node(name));
    }
    let (intent, _) = restoring(&world, cluster.intent(), &backup);
    let shared = Shared::new(world);
    completes(&shared, &intent, "with encryption").await;
    let manifests = shared.world().machine(&node("cp-3")).disk.manifests.clone();
    assert!(manifests["kube-apiserver"].flags.contains(&FLAG.to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_new_node_needs_the_flags_of_the_backup() {
    let cluster = Cluster::default();
    let (mut world, mut backup) = backed_up(cluster).await;
    for name in ["cp-1", "cp-2", "cp-3"] {
        world.edit_manifest(
            &node(name),
            "kube-apiserver",
            "--encryption-provider-config=/etc/kubernetes/enc.yaml",
        );
    }
    backup.manifests = world.machine(&node("cp-1")).disk.manifests.clone();
    let manifests = world.machine(&node("cp-3")).disk.manifests.clone();
    world.lose_disk(&node("cp-3"));
    let (intent, _) = restoring(&world, cluster.intent(), &backup);
    let shared = Shared::new(world);
    let run = apply(&shared, &intent, operator(2), Script::none()).await;
    assert!(
        run.text().contains("--encryption-provider-config"),
        "{}",
        run.text()
    );
    assert!(shared.world().machine(&node("cp-1")).serves("etcd"));

    // The guide's advice
    shared.change(|world| world.machine_mut(&node("cp-3")).disk.manifests = manifests.clone());
    completes(&shared, &intent, "with copied manifests").await;
    assert_eq!(
        shared.world().machine(&node("cp-3")).disk.manifests,
        manifests
    );
}
