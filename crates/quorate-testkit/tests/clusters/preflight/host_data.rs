//! Hosts that have lost their etcd data, or that have data or certificate authorities of another cluster.

use quorate_plan::{observation::MemberMark, spec::BringUp};
use quorate_testkit::{
    World,
    fixture::{Cluster, node},
};

use super::{given, grown, refused, said};

#[test]
fn data_that_is_lost() {
    let intent = given().intent();
    let mut world = grown(&intent);
    let member = world
        .machine(&node("cp-3"))
        .disk
        .etcd
        .as_ref()
        .expect("a member")
        .member;
    world.lose_etcd_data(&node("cp-3"));
    world.settle();
    assert!(
        !world.machine(&node("cp-3")).active("kubelet"),
        "the empty-data guard holds the kubelet"
    );
    assert_eq!(
        said(&world, &intent),
        format!(
            "refused (data-lost): cp-3 was member {member} and its etcd data is gone: it must not start an empty etcd\n"
        )
    );
}

#[test]
fn hosts_that_are_not_empty() {
    let marker = MemberMark {
        cluster_id: "abc".into(),
        member: "def".parse().expect("an ID"),
    };
    let old = |bring_up: BringUp, name: &'static str| {
        let cluster = Cluster {
            bring_up,
            ..given()
        };
        refused(cluster, move |world, _| {
            let disk = &mut world.machine_mut(&node(name)).disk;
            disk.etcd = Some(quorate_testkit::world::machine::EtcdDisk {
                cluster: quorate_testkit::world::ClusterId(1),
                member: "def".parse().expect("an ID"),
                index: 9,
            });
        })
    };
    for bring_up in [BringUp::Together, BringUp::OneByOne] {
        for name in ["cp-1", "cp-3"] {
            assert_eq!(
                old(bring_up, name),
                format!(
                    "refused (host-not-empty): {name} is to bootstrap the cluster, but has etcd data\n"
                ),
                "{bring_up:?}"
            );
        }
    }
    let guarded = refused(given(), |world, _| {
        let disk = &mut world.machine_mut(&node("cp-1")).disk;
        disk.marker = Some(marker);
    });
    assert!(
        guarded.contains("refused (data-lost): cp-1 was member def"),
        "{guarded}"
    );
    // The same rule applies to a joining node.
    let intent = Cluster {
        control_plane_nodes: 1,
        ..given()
    }
    .intent();
    let mut world = grown(&intent);
    let three = given().intent();
    world.know(&three.spec);
    world.machine_mut(&node("cp-3")).disk.etcd = Some(quorate_testkit::world::machine::EtcdDisk {
        cluster: quorate_testkit::world::ClusterId(1),
        member: "def".parse().expect("an ID"),
        index: 9,
    });
    assert_eq!(
        said(&world, &three),
        "refused (host-not-empty): cp-3 is to bootstrap the cluster, but has etcd data of a cluster it is not a member of\n"
    );
}

#[test]
fn authorities_of_others() {
    let initial_member = refused(given(), |world, _| {
        world.machine_mut(&node("cp-2")).disk.pki.authority = Some("somebody's".into());
    });
    assert_eq!(
        initial_member,
        "refused (host-not-empty): cp-2 is to bootstrap the cluster, but has certificate authorities\n"
    );
    let single = Cluster {
        control_plane_nodes: 1,
        ..given()
    };
    let mut world = grown(&single.intent());
    let three = given().intent();
    world.know(&three.spec);
    world.machine_mut(&node("cp-2")).disk.pki.authority = Some("somebody's".into());
    assert_eq!(
        said(&world, &three),
        "refused (foreign-authority): cp-2 has another certificate authority than cp-1\n"
    );
    // A worker of another kubeadm cluster, without an ownership marker of Quorate: before the control plane exists, and after.
    let foreign = |world: &mut World| {
        let disk = &mut world.machine_mut(&node("w-1")).disk;
        disk.pki.cluster_ca = Some("somebody's".into());
        let server = "https://10.9.9.9:6443".to_owned();
        disk.kubeconfigs.insert("kubelet.conf".into(), server);
    };
    let expected = "refused (foreign-authority): w-1 has another certificate authority than cp-1\n";
    assert_eq!(refused(given(), |world, _| foreign(world)), expected);
    let mut world = grown(&given().intent());
    foreign(&mut world);
    assert_eq!(said(&world, &given().intent()), expected);
}
