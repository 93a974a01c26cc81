//! What hosts need for official components.

use quorate_plan::{
    Fence, Goal, Quorum, plan,
    spec::{Official, Packages},
};
use quorate_testkit::{
    World,
    fixture::{Cluster, node},
    walk::{take, turns},
    world::Hardware,
};

/// The refusals for a new cluster of this version, after a change to one host.
fn refused(kubernetes: &str, change: fn(&mut Hardware)) -> String {
    let cluster = Cluster {
        local: false,
        ..Cluster::default()
    };
    let mut intent = cluster.intent();
    intent.spec.kubernetes = kubernetes.into();
    intent.bundle.kubernetes = kubernetes.into();
    intent.spec.packages = Some(Packages::official(Official::default(), kubernetes));
    let mut world = World::new(&intent.spec);
    change(&mut world.machine_mut(&node("cp-2")).hardware);
    let refused = plan(&intent, &world.observe(&intent)).refused;
    refused.iter().map(ToString::to_string).collect()
}

#[test]
fn a_containerd_that_is_kept_needs_ctr() {
    let said = refused("1.36.3", |host| host.lacks_ctr = true);
    assert!(said.contains("containerd's client `ctr`"), "{said}");
}

#[test]
fn a_package_manager_and_no_runc() {
    assert_eq!(refused("1.36.3", |host| host.lacks_runc = true), "");
    let said = refused("1.36.3", |host| host.lacks_package_manager = true);
    assert!(said.contains("apt or dnf"), "{said}");
}

#[test]
fn containerd_1_ends_with_kubernetes_1_35() {
    let first = |host: &mut Hardware| host.containerd = Some("1.7.24".into());
    assert_eq!(refused("1.35.4", first), "");
    let said = refused("1.36.3", first);
    assert!(said.contains("containerd 1.7.24: remove"), "{said}");
    let second = |host: &mut Hardware| host.containerd = Some("2.2.1".into());
    assert_eq!(refused("1.36.3", second), "");
}

#[test]
fn a_member_stays_if_its_host_could_not_join_again() {
    let cluster = Cluster {
        local: false,
        ..Cluster::default()
    };
    let mut intent = cluster.intent();
    intent.spec.kubernetes = "1.36.3".into();
    intent.bundle.kubernetes = "1.36.3".into();
    intent.bundle.id = String::new();
    intent.spec.packages = Some(Packages::official(Official::default(), "1.36.3"));
    let mut world = World::new(&intent.spec);
    let first = plan(&intent, &world.observe(&intent)).plan;
    for (step, change) in turns(&first) {
        take(&mut world, &intent, step, change, Fence(1)).unwrap();
    }
    let quorum = Quorum::of(&world.observe(&intent)).unwrap().unwrap();
    let peer = intent.spec.peer(&node("cp-2")).unwrap();
    intent.goal = Goal::Replace {
        node: node("cp-2"),
        with: None,
        member: quorum.by_peer_url(&peer.peer_url()).map(|(id, _)| id),
        uid: None,
    };
    let after = |change: fn(&mut Hardware)| {
        let mut world = world.clone();
        change(&mut world.machine_mut(&node("cp-2")).hardware);
        plan(&intent, &world.observe(&intent))
    };
    let fit = after(|_| {});
    assert_eq!(fit.refused, []);
    assert!(!fit.plan.is_empty());
    for (planning, words) in [
        (
            after(|host| host.containerd = Some("1.7.24".into())),
            "containerd 1.7.24",
        ),
        (
            after(|host| host.lacks_package_manager = true),
            "apt or dnf",
        ),
        (after(|host| host.cpus = 1), "2 processors"),
        (after(|host| host.disk_free_bytes = 3 << 30), "4 GiB"),
        (after(|host| host.clock_off_ms = 9_000), "clock"),
    ] {
        let said: Vec<String> = planning.refused.iter().map(ToString::to_string).collect();
        assert!(said.len() == 1 && said[0].contains(words), "{said:?}");
        assert!(planning.plan.is_empty(), "{words}");
    }
}

#[test]
fn the_plan_pulls_etcdutl_where_image_and_host_lack_it() {
    let mut intent = Cluster {
        local: false,
        ..Cluster::default()
    }
    .intent();
    intent.spec.packages = Some(Packages::official(
        Official::default(),
        &intent.spec.kubernetes,
    ));
    intent.spec.backups = Some(quorate_plan::spec::schedule::BackupSchedule::default());
    intent
        .bundle
        .images
        .insert("etcd".into(), "example.org/etcd:3.6.4-0".into());
    let mut world = World::new(&intent.spec);
    world.machine_mut(&node("cp-2")).hardware.lacks_etcdutl = true;
    let planned = plan(&intent, &world.observe(&intent)).plan;
    let pulls = planned.stages[0]
        .steps
        .iter()
        .filter(|step| format!("{step:?}").contains("example.org/etcd:3.6.5-0"));
    assert_eq!(
        pulls.map(|step| step.on.to_string()).collect::<Vec<_>>(),
        ["cp-2"]
    );
}
