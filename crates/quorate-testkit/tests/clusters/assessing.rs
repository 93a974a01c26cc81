//! What `status` reports about clusters in different states.

use quorate_plan::{
    Fence, Intent, Missing, Planning, Seen,
    assessment::{Health, assess},
    observation::{HostFacts, StaticPod, System},
    plan,
};
use quorate_testkit::{
    World,
    fixture::{Cluster, node},
    render,
    walk::{take, turns},
};

fn cluster() -> Cluster {
    Cluster {
        workers: 1,
        ..Cluster::default()
    }
}

pub fn grown(intent: &Intent) -> World {
    let mut world = World::new(&intent.spec);
    let Planning { plan, refused, .. } = plan(intent, &world.observe(intent));
    assert_eq!(refused, []);
    for (step, change) in turns(&plan) {
        take(&mut world, intent, step, change, Fence(1))
            .unwrap_or_else(|error| panic!("{}: {error:?}", render::step(step)));
    }
    world
}

/// The assessment after this change to a healthy cluster.
fn after(change: impl FnOnce(&mut World)) -> String {
    let intent = cluster().intent();
    let mut world = grown(&intent);
    change(&mut world);
    world.settle();
    render::assessment(&assess(&intent, &world.observe(&intent)))
}

#[test]
fn healthy() {
    assert_eq!(
        after(|_| {}),
        "healthy: 3 of 3 voters healthy, survives 1 more\n"
    );
    let intent = Cluster {
        balancers: 2,
        ..cluster()
    }
    .intent();
    let world = grown(&intent);
    let assessment = assess(&intent, &world.observe(&intent));
    assert_eq!(assessment.health, Health::Healthy);
    // The managed line in /etc/hosts names only the first load balancer.
    assert_eq!(assessment.survives_balancer_loss, Some(false));
    let expiry = assessment.nearest_expiry.expect("there are certificates");
    assert_eq!(expiry.days_left, 365);
}

#[test]
fn one_balancer_is_not_two() {
    let intent = cluster().intent();
    let world = grown(&intent);
    let assessment = assess(&intent, &world.observe(&intent));
    assert_eq!(assessment.survives_balancer_loss, Some(false));
    let external = Cluster {
        balancers: 0,
        local: false,
        ..cluster()
    }
    .intent();
    let assessment = assess(&external, &grown(&external).observe(&external));
    assert_eq!(assessment.health, Health::Healthy, "{assessment:?}");
    assert_eq!(assessment.survives_balancer_loss, None);
}

#[test]
fn two_load_balancers_only_help_if_nodes_use_both() {
    let intent = Cluster {
        balancers: 2,
        local: false,
        ..cluster()
    }
    .intent();
    let mut world = grown(&intent);
    let survives = |world: &World| assess(&intent, &world.observe(&intent)).survives_balancer_loss;
    assert_eq!(survives(&world), Some(false), "one DNS record");

    world.resolves = [[10, 9, 9, 9].into()].into();
    assert_eq!(survives(&world), None, "an address of the owner");

    let balancers = intent.spec.balancers();
    world.resolves = balancers.map(|(_, machine)| machine.address).collect();
    assert_eq!(survives(&world), Some(true), "a record for each");

    let mut seen = world.observe(&intent);
    let silent = Seen::Unknown(Missing::not_looked("host lb-2"));
    seen.hosts.insert(node("lb-2"), silent);
    assert_eq!(assess(&intent, &seen).survives_balancer_loss, Some(false));
}

#[test]
fn absent() {
    let intent = cluster().intent();
    let world = World::new(&intent.spec);
    let assessment = assess(&intent, &world.observe(&intent));
    assert_eq!(assessment.health, Health::Absent);
    assert_eq!(assessment.problems, []);
    assert_eq!(assessment.voters, None);
}

#[test]
fn one_control_plane_node_down() {
    let said = after(|world| world.power_off(&node("cp-1")));
    quorate_golden(&said, "one-master-down");
}

#[test]
fn two_control_plane_nodes_down() {
    let said = after(|world| {
        world.power_off(&node("cp-1"));
        world.power_off(&node("cp-2"));
    });
    quorate_golden(&said, "two-masters-down");
}

#[test]
fn a_balancer_down() {
    let said = after(|world| world.power_off(&node("lb-1")));
    quorate_golden(&said, "balancer-down");
}

#[test]
fn a_node_under_pressure() {
    let said = after(|world| {
        let kube = world.kube_mut(&node("cp-1")).expect("it is ready");
        let object = kube.nodes.get_mut(&node("w-1")).expect("it has joined");
        object.pressures.insert("DiskPressure".to_owned());
    });
    quorate_golden(&said, "node-under-pressure");
}

#[test]
fn followers_that_do_not_hear_each_other() {
    let intent = cluster().intent();
    let mut seen = grown(&intent).observe(&intent);
    let Some(Seen::Known { value, .. }) = seen.hosts.get_mut(&node("cp-2")) else {
        panic!("cp-2 responds")
    };
    let Seen::Known { value, .. } = &mut value.machine else {
        panic!("it reports its machine")
    };
    value.system = Some(Box::new(System {
        stalled_peers: [intent.spec.control_plane[&node("cp-3")].address].into(),
        ..System::default()
    }));
    let found = assess(&intent, &seen);
    assert_eq!((found.health, found.tolerance), (Health::Degraded, Some(0)));
    assert!(
        found.problems[0]
            .what
            .contains("does not reach that of cp-3")
    );
}

#[test]
fn a_kubelet_that_stopped() {
    let said = after(|world| world.stop_unit(&node("w-1"), "kubelet"));
    quorate_golden(&said, "kubelet-stopped");
}

#[test]
fn an_alarm() {
    let said = after(|world| world.raise_alarm(&node("cp-2"), "NOSPACE"));
    quorate_golden(&said, "alarm");
}

#[test]
fn a_learner_that_was_left() {
    let said = after(|world| {
        let peer_url = "https://10.0.0.99:2380";
        world
            .add_learner(&node("cp-1"), peer_url)
            .expect("a learner");
    });
    quorate_golden(&said, "learner-left");
}

#[test]
fn a_certificate_that_ends_soon() {
    let said = after(|world| world.now_ms += 340 * 86_400_000);
    quorate_golden(&said, "certificate");
}

#[test]
fn nobody_could_be_seen() {
    let intent = cluster().intent();
    let world = grown(&intent);
    let mut seen = world.observe(&intent);
    for (node, ..) in intent.spec.machines() {
        seen.record(
            node,
            Seen::Unknown(Missing::no_answer(format!("host {node}"), "no route")),
        );
    }
    let assessment = assess(&intent, &seen);
    assert_eq!(assessment.health, Health::Unknown);
    assert_eq!(assessment.tolerance, None, "what was not seen is not known");
    quorate_golden(&render::assessment(&assessment), "unseen");
}

/// An API server that hangs still accepts connections, so a load balancer that only checks the port keeps forwarding clients to it.
#[test]
fn an_api_server_that_accepts_and_does_not_answer() {
    let intent = Cluster {
        balancers: 0,
        local: false,
        ..cluster()
    }
    .intent();
    let mut seen = grown(&intent).observe(&intent);
    let hangs = Missing::no_answer("the API on cp-2", "no answer within 2 s");
    seen.api.insert(node("cp-2"), Seen::Unknown(hangs));
    let assessment = assess(&intent, &seen);
    assert_eq!(assessment.health, Health::Degraded);
    let said = render::assessment(&assessment);
    assert!(
        said.contains("cp-2: kube-apiserver accepts connections but does not respond"),
        "{said}"
    );
    assert!(said.contains("check /readyz"), "{said}");
}

/// The host itself responds, so its report explains what is missing there. No other host has to guess.
#[test]
fn a_kubelet_that_starts_no_pods() {
    let intent = cluster().intent();
    let mut seen = grown(&intent).observe(&intent);
    let Some(Seen::Known { value, .. }) = seen.hosts.get_mut(&node("cp-2")) else {
        panic!("cp-2 was not seen");
    };
    let error = "open /run/systemd/resolve/resolv.conf: no such file or directory";
    let mut pods = value.static_pods.get().expect("it is told").clone();
    let not_started = || StaticPod::NotStarted {
        error: error.to_owned(),
    };
    pods.values_mut().for_each(|pod| *pod = not_started());
    value.static_pods = Seen::now(pods.clone());
    let said = |seen: &_| render::assessment(&assess(&intent, seen));
    let all = format!("  cp-2: its kubelet starts no pods: {error}\n");
    assert!(said(&seen).contains(&all), "{}", said(&seen));
    pods.insert("etcd".into(), StaticPod::Running);
    pods.insert("kube-apiserver".into(), StaticPod::Running);
    if let Some(Seen::Known { value, .. }) = seen.hosts.get_mut(&node("cp-2")) {
        value.static_pods = Seen::now(pods);
    }
    let some = "  cp-2: its kubelet does not start kube-controller-manager, kube-scheduler: open ";
    assert!(said(&seen).contains(some), "{}", said(&seen));
}

/// In a recording from before hosts reported these facts, they are unknown: neither broken nor healthy.
#[test]
fn records_from_before_there_were_these_facts() {
    let intent = cluster().intent();
    let mut seen = serde_json::to_value(grown(&intent).observe(&intent)).unwrap();
    for host in seen["hosts"].as_object_mut().unwrap().values_mut() {
        let facts = &mut host["known"]["value"];
        facts
            .as_object_mut()
            .unwrap()
            .remove("staticPods")
            .expect("it is told");
        let endpoint_view = &mut facts["endpoint"]["known"]["value"];
        endpoint_view
            .as_object_mut()
            .unwrap()
            .remove("hostsLines")
            .expect("it is told");
    }
    for api in seen["api"].as_object_mut().unwrap().values_mut() {
        if let Some(view) = api["known"]["value"].as_object_mut() {
            view.remove("clusterDns").expect("it is told");
        }
    }
    let seen = serde_json::from_value(seen).unwrap();
    let assessment = assess(&intent, &seen);
    assert_eq!(assessment.problems, []);
    assert_eq!(assessment.tolerance, None);
    assert_eq!(assessment.health, Health::Degraded, "{assessment:?}");
}

/// After a reboot swap is active again, and the kubelet exits immediately.
#[test]
fn a_kubelet_that_swap_keeps_from_starting() {
    let intent = cluster().intent();
    let mut seen = grown(&intent).observe(&intent);
    let mut say = |swap| {
        let Some(Seen::Known { value: facts, .. }) = seen.hosts.get_mut(&node("cp-2")) else {
            panic!("it is seen");
        };
        let (Seen::Known { value: units, .. }, Seen::Known { value: machine, .. }) =
            (&mut facts.units, &mut facts.machine)
        else {
            panic!("they are seen");
        };
        let unit = units.get_mut("kubelet").expect("it is installed");
        unit.active = false;
        unit.state = "activating/auto-restart".into();
        machine.swap = swap;
        let assessment = assess(&intent, &seen);
        let problems = assessment.problems.into_iter();
        let problems = problems.filter(|one| one.what.starts_with("kubelet"));
        let all: Vec<String> = problems
            .map(|one| format!("{}: {}: {:?}", one.on, one.what, one.next))
            .collect();
        all.join("\n")
    };
    assert_eq!(
        say(true),
        "cp-2: kubelet is not running (activating/auto-restart): it refuses to start while swap is in use: Manual(\"run `swapoff -a` on cp-2, and remove swap from /etc/fstab\")"
    );
    assert_eq!(
        say(false),
        "cp-2: kubelet is not running (activating/auto-restart): Manual(\"read `journalctl -u kubelet` on cp-2\")"
    );
}

#[test]
fn a_lost_sandbox_image_is_found_with_any_bundle_or_none() {
    let same = cluster().intent();
    let healthy = grown(&same).observe(&same);
    let (mut newer, mut none) = (same.clone(), same.clone());
    newer.bundle.id = "f".repeat(64);
    let images = &mut newer.bundle.images;
    images.insert("pause".into(), "quorate.local/pause:9".into());
    none.bundle.id.clear();
    none.bundle.images.clear();
    let reported = |intent: &Intent, images: &[&str]| {
        let mut seen = healthy.clone();
        let Some(Seen::Known { value: facts, .. }) = seen.hosts.get_mut(&node("w-1")) else {
            panic!("w-1 responds");
        };
        facts.images = Seen::now(images.iter().map(|&image| image.to_owned()).collect());
        let problems = assess(intent, &seen).problems.into_iter();
        problems.map(|problem| problem.on).collect::<Vec<_>>()
    };
    let own = &same.bundle.images;
    for intent in [&same, &newer, &none] {
        assert!(reported(intent, &[&own["pause"]]).is_empty());
        assert_eq!(reported(intent, &[&own["kube-proxy"]]), ["w-1"]);
    }
    // An upgrade leaves the previous version pinned.
    assert_eq!(reported(&same, &["quorate.local/pause:1"]), ["w-1"]);
}

#[test]
fn a_fact_that_a_host_cannot_read_is_not_healthy() {
    fn failed<T>() -> Seen<T> {
        Seen::Unknown(Missing::no_answer("a file", "it is damaged"))
    }
    let intent = cluster().intent();
    let healthy = grown(&intent).observe(&intent);
    let check = |host: &str, damage: fn(&mut HostFacts)| {
        let mut seen = healthy.clone();
        let Some(Seen::Known { value: facts, .. }) = seen.hosts.get_mut(&node(host)) else {
            panic!("{host} responds");
        };
        damage(facts);
        let assessment = assess(&intent, &seen);
        assert_eq!(assessment.health, Health::Degraded);
        let expected = Missing::no_answer(format!("a file on {host}"), "it is damaged");
        assert_eq!(assessment.unknown, [expected]);
    };
    check("cp-2", |facts| facts.pki = failed());
    check("cp-2", |facts| facts.machine = failed());
    check("w-1", |facts| facts.kubeconfigs = failed());
    check("w-1", |facts| facts.images = failed());
    check("w-1", |facts| facts.units = failed());
    check("w-1", |facts| facts.endpoint = failed());
    check("lb-1", |facts| facts.balancer = failed());
}

fn quorate_golden(text: &str, name: &str) {
    crate::golden::check(&format!("status/{name}.txt"), text);
}
