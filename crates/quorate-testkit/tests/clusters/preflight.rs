//! What the planner refuses before the first step, and which risks an operator can accept by name.

mod host_data;

use quorate_plan::{Goal, Intent, Planning, observation::HostMark, plan, plan::lint::lint};
use quorate_testkit::{
    World,
    fixture::{Cluster, node},
    render,
    walk::{take, turns},
};

fn given() -> Cluster {
    Cluster {
        local: false,
        balancers: 1,
        workers: 1,
        ..Cluster::default()
    }
}

/// The refusals for a cluster on these hosts, after a change that makes one of them unsuitable.
fn refused(cluster: Cluster, change: impl FnOnce(&mut World, &mut Intent)) -> String {
    let mut intent = cluster.intent();
    let mut world = World::new(&intent.spec);
    change(&mut world, &mut intent);
    said(&world, &intent)
}

fn said(world: &World, intent: &Intent) -> String {
    let seen = world.observe(intent);
    let planning = plan(intent, &seen);
    assert_eq!(lint(&planning.plan, &seen), []);
    if planning.refused.is_empty() {
        return "planned\n".into();
    }
    assert!(
        planning.plan.is_empty(),
        "nothing is begun that is refused in part"
    );
    render::planning(&planning)
}

fn grown(intent: &Intent) -> World {
    let mut world = World::new(&intent.spec);
    let Planning { plan, refused, .. } = plan(intent, &world.observe(intent));
    assert_eq!(refused, []);
    for (step, change) in turns(&plan) {
        take(&mut world, intent, step, change, quorate_plan::Fence(1))
            .unwrap_or_else(|error| panic!("{}: {error:?}", render::step(step)));
    }
    world
}

#[test]
fn fit_hosts_are_planned() {
    assert_eq!(refused(given(), |_, _| {}), "planned\n");
    assert_eq!(refused(Cluster::default(), |_, _| {}), "planned\n");
}

#[test]
fn unfit_hosts() {
    let on = |name: &'static str, change: fn(&mut quorate_testkit::world::Hardware)| {
        refused(given(), move |world, _| {
            change(&mut world.machine_mut(&node(name)).hardware);
        })
    };
    assert_eq!(
        on("cp-2", |hardware| hardware.cpus = 1),
        "refused (unfit-host): cp-2: expected at least 2 processors, found 1\n"
    );
    assert_eq!(
        on("cp-2", |hardware| hardware.memory_bytes = 1_500_000_000),
        "refused (unfit-host): cp-2: expected at least 1700 MB of memory, found 1500 MB\n"
    );
    assert_eq!(
        on("cp-2", |hardware| hardware.disk_free_bytes = 3 << 30),
        "refused (unfit-host): cp-2: expected at least 4 GiB free for /var/lib, found 3072 MiB\n"
    );
    assert_eq!(
        on("w-1", |hardware| hardware.disk_free_bytes = 3 << 30),
        "refused (unfit-host): w-1: expected at least 4 GiB free for /var/lib, found 3072 MiB\n"
    );
    assert_eq!(
        on("cp-2", |hardware| hardware.arch = "aarch64".into()),
        "planned\n"
    );
    assert_eq!(
        on("lb-1", |hardware| hardware.systemd = None),
        "refused (unfit-host): lb-1: expected systemd as the first process, found another init\n"
    );
    assert_eq!(
        on("w-1", |hardware| hardware.lacks_runc = true),
        "refused (unfit-host): w-1: expected the program `runc`, found none: install it there (`apt install runc`, or `dnf install runc`)\n"
    );
    assert_eq!(
        on("lb-1", |hardware| hardware.lacks_runc = true),
        "planned\n"
    );
    // Workers and load balancer hosts need less.
    assert_eq!(on("w-1", |hardware| hardware.cpus = 1), "planned\n");
    assert_eq!(
        on("lb-1", |hardware| hardware.memory_bytes = 256 << 20),
        "planned\n"
    );
}

#[test]
fn clocks_that_differ() {
    let off = |ms: i64| {
        refused(given(), move |world, _| {
            world.machine_mut(&node("cp-3")).hardware.clock_off_ms = ms;
        })
    };
    assert_eq!(off(5_000), "planned\n");
    assert_eq!(
        off(5_001),
        "refused (clock-differs): the clock of cp-3 differs from the other hosts by 5001 ms, 5000 ms are allowed\n"
    );
    assert_eq!(
        off(-90_000),
        "refused (clock-differs): the clock of cp-3 differs from the other hosts by -90000 ms, 5000 ms are allowed\n"
    );
}

#[test]
fn what_can_be_accepted_is_accepted_for_one_host() {
    let accepting = |texts: &[&str]| {
        refused(given(), |world, intent| {
            for name in ["cp-2", "cp-3"] {
                world.machine_mut(&node(name)).hardware.cpus = 1;
            }
            world.machine_mut(&node("w-1")).hardware.clock_off_ms = 9_000;
            intent.accepted = texts
                .iter()
                .map(|text| text.parse().expect("an acceptance"))
                .collect();
        })
    };
    assert_eq!(
        accepting(&[]),
        "refused (unfit-host): cp-2: expected at least 2 processors, found 1\n\
         refused (unfit-host): cp-3: expected at least 2 processors, found 1\n\
         refused (clock-differs): the clock of w-1 differs from the other hosts by 9000 ms, 5000 ms are allowed\n"
    );
    assert_eq!(
        accepting(&["unfit-host=cp-2", "clock-differs=w-1"]),
        "refused (unfit-host): cp-3: expected at least 2 processors, found 1\n"
    );
    assert_eq!(
        accepting(&["unfit-host=cp-2", "unfit-host=cp-3", "clock-differs=w-1"]),
        "planned\n"
    );
    for never in [
        "would-lose-quorum=cp-2",
        "host-not-empty=cp-2",
        "missing=cp-2",
        "unfit-host",
    ] {
        assert!(
            never.parse::<quorate_plan::Acceptance>().is_err(),
            "{never} is not for accepting"
        );
    }
}

#[test]
fn ports_that_are_taken() {
    let taken = |name: &'static str, port: u16| {
        refused(given(), move |world, _| {
            let hardware = &mut world.machine_mut(&node(name)).hardware;
            hardware.listening.insert(port, "nginx".into());
        })
    };
    for port in [2379, 2380, 6443, 10250, 10257, 10259] {
        assert_eq!(
            taken("cp-1", port),
            format!("refused (port-in-use): port {port} on cp-1 is in use by nginx\n")
        );
    }
    assert_eq!(
        taken("w-1", 10250),
        "refused (port-in-use): port 10250 on w-1 is in use by nginx\n"
    );
    assert_eq!(
        taken("lb-1", 6443),
        "refused (port-in-use): port 6443 on lb-1 is in use by nginx\n"
    );
    assert_eq!(taken("w-1", 6443), "planned\n");
    assert_eq!(taken("cp-1", 80), "planned\n");
    // On hosts of the running cluster, its own components use the ports.
    let intent = given().intent();
    assert_eq!(said(&grown(&intent), &intent), "planned\n");
}

/// An interrupted join has started the kubelet, which has no kubelet.conf yet.
#[test]
fn a_kubelet_of_our_own_is_in_nobodys_way() {
    let left_over = |change: fn(&mut quorate_testkit::world::Machine)| {
        refused(given(), move |world, _| {
            for name in ["w-1", "cp-2"] {
                let machine = world.machine_mut(&node(name));
                machine.enable("kubelet");
                change(machine);
            }
        })
    };
    let listens = |machine: &mut quorate_testkit::world::Machine, process: &str| {
        let ports = &mut machine.hardware.listening;
        ports.insert(10250, process.into());
    };
    assert_eq!(left_over(|_| {}), "planned\n");
    // The kubelet crashes repeatedly, and for a moment the previous process still uses its port.
    assert_eq!(
        left_over(|machine| {
            machine.memory.crashing.insert("kubelet".into());
            machine.hardware.listening.insert(10250, "kubelet".into());
        }),
        "planned\n"
    );
    let both = |process: &str| {
        ["cp-2", "w-1"]
            .map(|name| {
                format!("refused (port-in-use): port 10250 on {name} is in use by {process}\n")
            })
            .concat()
    };
    // Another process uses the port, whatever the installed kubelet does.
    assert_eq!(
        left_over(|machine| {
            machine.memory.crashing.insert("kubelet".into());
            machine.hardware.listening.insert(10250, "nginx".into());
        }),
        both("nginx")
    );
    // Another distribution's kubelet, which is not a systemd unit of that name.
    assert_eq!(
        left_over(|machine| {
            machine.memory.active.remove("kubelet");
            machine.hardware.listening.insert(10250, "kubelet".into());
        }),
        both("kubelet")
    );
    let unit_less = refused(given(), |world, _| {
        listens(world.machine_mut(&node("w-1")), "kubelet");
    });
    assert_eq!(
        unit_less,
        "refused (port-in-use): port 10250 on w-1 is in use by kubelet\n"
    );
}

#[test]
fn hosts_of_others() {
    let marked = |cluster: &'static str, name: &'static str| {
        refused(given(), move |world, _| {
            world.machine_mut(&node("cp-2")).disk.mark = Some(HostMark {
                cluster: cluster.parse().expect("a name"),
                node: node(name),
                disposable: false,
            });
        })
    };
    assert_eq!(
        marked("other", "cp-2"),
        "refused (foreign-host): cp-2 belongs to cluster other as cp-2, expected cluster demo as cp-2\n"
    );
    assert_eq!(
        marked("demo", "cp-3"),
        "refused (foreign-host): cp-2 belongs to cluster demo as cp-3, expected cluster demo as cp-2\n"
    );
    assert_eq!(marked("demo", "cp-2"), "planned\n");
}

#[test]
fn names_that_do_not_resolve() {
    let unresolved = refused(given(), |world, _| world.resolves.clear());
    let expected: String = ["lb-1", "cp-1", "cp-2", "cp-3", "w-1"]
        .map(|name| {
            format!(
                "refused (endpoint-unresolved): `api.demo.internal` does not resolve on {name}\n"
            )
        })
        .concat();
    assert_eq!(unresolved, expected);
    // If Quorate writes the name to `/etc/hosts` itself, it does not have to resolve before.
    assert_eq!(
        refused(Cluster::default(), |world, _| world.resolves.clear()),
        "planned\n"
    );
}

#[test]
fn machines_that_are_held_or_silent() {
    let intent = Cluster::default().intent();
    let mut frozen = grown(&intent);
    frozen.freeze(&node("cp-3"));
    assert_eq!(
        said(&frozen, &intent),
        "refused (machine-held): cp-3 is frozen: `quorate local thaw cp-3` resumes it\n"
    );
}

/// The requirements of a host that is still booting are unknown. The other hosts can still be refused.
#[test]
fn hosts_that_are_on_their_way_are_waited_for() {
    let planned = |change: fn(&mut World)| {
        let intent = given().intent();
        let mut world = World::new(&intent.spec);
        change(&mut world);
        render::planning(&plan(&intent, &world.observe(&intent)))
    };
    assert_eq!(
        planned(|world| world.power_off(&node("cp-3"))),
        "waits for cp-3 to answer: no route to it\n"
    );
    assert_eq!(
        planned(|world| {
            world.power_off(&node("cp-2"));
            world.boot(&node("cp-2"), 0, 10);
            world.power_off(&node("w-1"));
            world.boot(&node("w-1"), 3, 10);
        }),
        "waits for cp-2 to finish booting; Quorate plans the rest after that\n\
         waits for w-1 to answer: no SSH server listens on its port\n"
    );
    // A host with the ownership marker of another cluster is refused, whatever the state of the others.
    assert_eq!(
        planned(|world| {
            world.power_off(&node("cp-2"));
            world.boot(&node("cp-2"), 0, 10);
            world.machine_mut(&node("cp-1")).disk.mark = Some(HostMark {
                cluster: "other".parse().expect("a name"),
                node: node("cp-1"),
                disposable: false,
            });
        }),
        "refused (foreign-host): cp-1 belongs to cluster other as cp-1, expected cluster demo as cp-1\n"
    );
}

#[test]
fn machines_that_are_switched_off_are_started_first() {
    let intent = Cluster::default().intent();
    let mut world = grown(&intent);
    for name in ["cp-2", "lb-1"] {
        world.power_off(&node(name));
    }
    assert_eq!(
        render::planning(&plan(&intent, &world.observe(&intent))),
        "1. Start the machines\n   \
         this machine: machine at 10.0.0.201 runs and answers SSH\n   \
         this machine: machine at 10.0.0.12 runs and answers SSH\n\
         waits for lb-1 to run; Quorate plans the rest after that\n\
         waits for cp-2 to run; Quorate plans the rest after that\n"
    );
}

#[test]
fn members_that_the_file_does_not_name() {
    let three = given().intent();
    let world = grown(&three);
    let one = Cluster {
        control_plane_nodes: 1,
        ..given()
    };
    assert_eq!(
        said(&world, &one.intent()),
        "refused (may-still-run): member 58522375b4adf9a7 may still run (the address of its host is unknown; the etcd leader on cp-1 is in contact \
         with it; its kubelet renewed its lease 0 s ago), and without it 1 of 2 voters are healthy, 2 needed\n"
    );
}

#[test]
fn what_no_verb_changes_yet() {
    let intent = given().intent();
    let world = grown(&intent);
    let mut newer = intent.clone();
    newer.spec.kubernetes = "1.36.3".into();
    newer.bundle.kubernetes = "1.36.3".into();
    assert_eq!(
        said(&world, &newer),
        "refused (unchangeable): kubernetesVersion of the running cluster is 1.35.4, the cluster file wants 1.36.3: only `quorate upgrade` changes it\n"
    );
    let mut elsewhere = intent;
    elsewhere.spec.endpoint.port = 7443;
    assert_eq!(
        said(&world, &elsewhere),
        "refused (unchangeable): controlPlaneEndpoint of the running cluster is api.demo.internal:6443, the cluster file wants api.demo.internal:7443\n"
    );
}

#[test]
fn bundles_of_another_version() {
    let wrong = refused(given(), |_, intent| {
        intent.bundle.kubernetes = "1.36.3".into();
    });
    assert_eq!(
        wrong,
        "refused (bundle-version): the bundle contains Kubernetes 1.36.3, the cluster file wants 1.35.4\n"
    );
}

/// In clusters that Quorate creates, kube-proxy uses nftables. It would exit immediately on such a kernel.
#[test]
fn a_kernel_that_is_too_old() {
    let intent = given().intent();
    let old = |world: &World| {
        let mut seen = world.observe(&intent);
        for host in ["cp-2", "lb-1"] {
            let Some(quorate_plan::Seen::Known { value, .. }) = seen.hosts.get_mut(&node(host))
            else {
                panic!("{host} is seen");
            };
            let quorate_plan::Seen::Known { value, .. } = &mut value.machine else {
                panic!("{host} is seen");
            };
            value.kernel = "4.18.0-553.el8.x86_64".into();
        }
        let refused = plan(&intent, &seen).refused;
        let refused: Vec<String> = refused.iter().map(ToString::to_string).collect();
        refused.join("\n")
    };
    assert_eq!(
        old(&World::new(&intent.spec)),
        "cp-2: expected Linux 5.4 or later, which Kubernetes supports, found 4.18.0-553.el8.x86_64"
    );
    // A running cluster is not refused.
    assert_eq!(old(&grown(&intent)), "");
}

/// The command line checks the cluster file before it plans, so only other callers of the planner see these refusals.
#[test]
fn the_cluster_file_decides_who_is_removed_and_replaced() {
    let refused = |control_plane_nodes: u8, local: bool, goal: Goal| {
        let five = Cluster {
            control_plane_nodes: 5,
            local,
            ..Cluster::default()
        };
        let world = grown(&five.intent());
        let mut intent = Cluster {
            control_plane_nodes,
            ..five
        }
        .intent_after(&five);
        intent.goal = goal;
        said(&world, &intent)
    };
    let remove = |name: &str| Goal::Remove { node: node(name) };
    let replace = |name: &str, with: Option<&str>| Goal::Replace {
        node: node(name),
        with: with.map(node),
        member: None,
        uid: None,
    };
    for (seen, words) in [
        (
            refused(5, false, remove("cp-5")),
            "still-wanted): the cluster file still names cp-5: remove the entry `name: cp-5` from controlPlane.hosts, and remove another one too",
        ),
        (
            refused(5, true, remove("cp-5")),
            "still-wanted): the cluster file still names cp-5: change `controlPlane: { count: 5 }` to `count: 3`, which removes cp-4 and cp-5",
        ),
        (
            refused(5, true, remove("cp-2")),
            "still-wanted): the cluster file still names cp-2: list the control-plane nodes instead of `count`",
        ),
        (
            refused(5, false, replace("cp-1", Some("cp-6"))),
            "still-wanted): the cluster file still names cp-1: in controlPlane.hosts replace the entry `name: cp-1` with `name: cp-6`",
        ),
        (
            refused(3, false, replace("cp-5", Some("cp-9"))),
            "not-wanted): the cluster file does not let cp-9 join: add `name: cp-9`",
        ),
        (
            refused(3, false, replace("cp-5", None)),
            "not-wanted): the cluster file does not let cp-5 join: run `quorate remove cp-5` to remove it",
        ),
    ] {
        assert!(seen.contains(words), "{seen}");
    }
}

#[test]
fn swap_on_some_hosts() {
    let with_swap = |names: &[&str]| {
        refused(given(), |world, _| {
            for name in names {
                world.machine_mut(&node(name)).hardware.kind.swap = true;
            }
        })
    };
    for name in ["w-1", "cp-1", "cp-2", "lb-1"] {
        assert_eq!(with_swap(&[name]), "planned\n");
    }
}

#[test]
fn cgroup_v1_beside_v2() {
    let with_v1 = |name: &str| {
        refused(given(), |world, _| {
            let kind = &mut world.machine_mut(&node(name)).hardware.kind;
            kind.cgroup = quorate_plan::observation::Cgroup::V1;
        })
    };
    assert_eq!(with_v1("w-1"), "planned\n");
    assert_eq!(with_v1("cp-1"), "planned\n");
}
