//! A node's monitor sees less than `status`, and has to come to the same result.

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    Intent, NodeName, Observation, Seen,
    assessment::{Findings, Summary, Verdict, Watch, assess},
};
use quorate_testkit::{
    World,
    fixture::{Cluster, node},
};

use crate::assessing::grown;

/// A cluster of that size, after these nodes have lost power.
fn cluster(control_plane_nodes: u8, off: &[&str]) -> (Intent, World) {
    let intent = Cluster {
        control_plane_nodes,
        ..Cluster::default()
    }
    .intent();
    let mut world = grown(&intent);
    off.iter().for_each(|name| world.power_off(&node(name)));
    world.settle();
    (intent, world)
}

/// Calls `read` with the view of a node, which has the facts of no other host.
fn on<T>(intent: &Intent, all: &Observation, own: &NodeName, read: impl FnOnce(&Watch) -> T) -> T {
    let mut seen = Observation {
        etcd: all.etcd.clone(),
        api: all.api.clone(),
        ..Observation::default()
    };
    seen.hosts.insert(own.clone(), all.hosts[own].clone());
    let spec = &intent.spec;
    read(&Watch::new(
        &spec.name,
        own,
        spec.endpoint.clone(),
        &spec.peers(),
        &seen,
    ))
}

/// What each node that runs tells the others.
fn leases(intent: &Intent, all: &Observation) -> BTreeMap<NodeName, Findings> {
    let running = intent
        .spec
        .control_plane
        .keys()
        .filter(|own| all.host(own).is_ok());
    running
        .map(|own| (own.clone(), on(intent, all, own, |watch| watch.findings())))
        .collect()
}

fn summary(
    intent: &Intent,
    all: &Observation,
    own: &NodeName,
    leases: &BTreeMap<NodeName, Findings>,
) -> Summary {
    let api = all.api().ok().flatten();
    let dns = api.and_then(|api| Some(api.cluster_dns.get().ok()?.nodes.clone()));
    on(intent, all, own, |watch| {
        watch.summary(leases, &Seen::now(dns))
    })
}

/// Puts a pod of cluster DNS on each of the first nodes that run.
fn spread_dns(all: &mut Observation, pods: usize) {
    let running = all.api.keys().filter(|own| all.host(own).is_ok());
    let nodes: BTreeSet<NodeName> = running.take(pods).cloned().collect();
    for view in all.api.values_mut() {
        if let Seen::Known {
            value: Some(api), ..
        } = view
            && let Seen::Known { value: dns, .. } = &mut api.cluster_dns
        {
            dns.nodes.clone_from(&nodes);
        }
    }
}

#[test]
fn each_survivor_agrees_with_status() {
    let cases: [(u8, &[&str], usize, Verdict, usize); 9] = [
        (3, &[], 2, Verdict::Healthy, 1),
        (3, &[], 1, Verdict::NoRedundancy, 0),
        (3, &["cp-1"], 2, Verdict::NoRedundancy, 0),
        (3, &["cp-1", "cp-3"], 2, Verdict::QuorumLost, 0),
        (5, &[], 3, Verdict::Healthy, 2),
        (5, &[], 2, Verdict::Healthy, 1),
        (5, &["cp-2"], 3, Verdict::Degraded, 1),
        (5, &["cp-2", "cp-5"], 3, Verdict::NoRedundancy, 0),
        (5, &["cp-1", "cp-2", "cp-5"], 3, Verdict::QuorumLost, 0),
    ];
    for (size, off, dns_pods, verdict, losses) in cases {
        let (intent, world) = cluster(size, off);
        let mut all = world.observe(&intent);
        spread_dns(&mut all, dns_pods);
        let leases = leases(&intent, &all);
        assert_eq!(leases.len(), usize::from(size) - off.len());
        let of_status = Summary::of(&intent, &all, &assess(&intent, &all));
        for found in leases
            .keys()
            .map(|own| summary(&intent, &all, own, &leases))
            .chain([of_status])
        {
            assert_eq!(
                (found.verdict, found.losses),
                (verdict, Some(losses)),
                "{size} without {off:?}: {found:?}"
            );
        }
    }
}

#[test]
fn what_only_one_host_knows_reaches_the_others() {
    let (intent, mut world) = cluster(3, &[]);
    world.stop_unit(&node("cp-3"), "kubelet");
    world.settle();
    let all = world.observe(&intent);
    let found = summary(&intent, &all, &node("cp-1"), &leases(&intent, &all));
    assert_ne!(found.verdict, Verdict::Healthy);
    assert_eq!(found.losses, assess(&intent, &all).tolerance);
    assert!(
        found
            .problems
            .iter()
            .any(|one| one.on == "cp-3" && one.what.contains("kubelet")),
        "{found:?}"
    );
}

#[test]
fn a_node_without_a_report_is_unknown() {
    let (intent, world) = cluster(3, &[]);
    let all = world.observe(&intent);
    let mut leases = leases(&intent, &all);
    leases.remove(&node("cp-3"));
    let found = summary(&intent, &all, &node("cp-1"), &leases);
    assert_eq!((found.verdict, found.losses), (Verdict::Unknown, None));
    assert_eq!(
        found.unknown,
        ["the monitor of cp-3 has not reported in the last minutes"]
    );
}

#[test]
fn the_lease_of_a_lost_node_counts_for_one_run() {
    let (intent, world) = cluster(3, &["cp-3"]);
    let trusted = |name, age_s| {
        on(&intent, &world.observe(&intent), &node("cp-1"), |watch| {
            watch.trusts(&node(name), age_s)
        })
    };
    assert!(trusted("cp-3", 60) && !trusted("cp-3", 120));
    assert!(trusted("cp-2", 120) && !trusted("cp-2", 180));
    assert!(!trusted("cp-9", 0), "it is no member");
}

#[test]
fn a_node_that_etcd_does_not_list_is_removed() {
    let (intent, world) = cluster(3, &[]);
    let mut all = world.observe(&intent);
    let returned = Cluster {
        swaps: [(3, 4), (0, 0)],
        ..Cluster::default()
    }
    .intent();
    all.hosts
        .insert(node("cp-4"), all.hosts[&node("cp-3")].clone());
    assert!(on(&returned, &all, &node("cp-4"), |watch| watch.is_removed()));
    assert!(!on(&intent, &all, &node("cp-3"), |watch| watch.is_removed()));
}
