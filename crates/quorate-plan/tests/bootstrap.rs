//! Which hosts may bootstrap a cluster.

use std::{collections::BTreeSet, time::Duration};

use quorate_plan::{
    Change, Missing, Observation, Seen,
    observation::{Bootstrap, EtcdData, HostFacts, Manifest, MemberMark, Pki},
    permit,
};

use crate::seeing::{empty, id, node, seen};

/// The decision about a bootstrap on a, b and c.
fn says(seen: &Observation) -> String {
    let nodes = ["a", "b", "c"].map(node).into();
    match permit(seen, &Change::Bootstrap { nodes }, &BTreeSet::new()) {
        Ok(_) => "allowed".into(),
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

/// Three empty hosts. `change` is applied to the facts of b.
fn with_b(change: impl FnOnce(&mut HostFacts)) -> Observation {
    let mut seen = seen("a. b. c.");
    let mut facts = empty("b");
    change(&mut facts);
    seen.hosts.insert(node("b"), Seen::now(facts));
    seen
}

fn bootstrap(names: &str, done: bool) -> Seen<Option<Bootstrap>> {
    Seen::now(Some(Bootstrap {
        nodes: names.split(' ').map(node).collect(),
        done,
        restarts: 0,
    }))
}

#[test]
fn hosts_must_be_empty() {
    assert_eq!(says(&with_b(|_| {})), "allowed");
    assert_eq!(
        says(&with_b(|facts| facts.bootstrap = bootstrap("a b c", false))),
        "allowed",
        "its own bootstrap continues"
    );
    let own_with_data = with_b(|facts| {
        facts.bootstrap = bootstrap("a b c", false);
        facts.etcd_data = Seen::now(EtcdData {
            wal: true,
            marker: None,
        });
    });
    assert_eq!(
        says(&own_with_data),
        "allowed",
        "its own bootstrap continues"
    );
    assert_eq!(
        says(&with_b(|facts| facts.bootstrap = bootstrap("a b", false))),
        "host-not-empty: b is to bootstrap the cluster, but has a bootstrap on a, b (in progress)"
    );
    assert_eq!(
        says(&with_b(|facts| facts.bootstrap = bootstrap("a b c", true))),
        "host-not-empty: b is to bootstrap the cluster, but has a bootstrap on a, b, c (finished)"
    );
    let data = |wal, marker| with_b(|facts| facts.etcd_data = Seen::now(EtcdData { wal, marker }));
    assert_eq!(
        says(&data(true, None)),
        "host-not-empty: b is to bootstrap the cluster, but has etcd data"
    );
    let marker = Some(MemberMark {
        cluster_id: "c1".into(),
        member: id("b"),
    });
    assert_eq!(
        says(&data(false, marker)),
        "host-not-empty: b is to bootstrap the cluster, but has the marker of an etcd member"
    );
    let authority = with_b(|facts| {
        facts.pki = Seen::now(Pki {
            authority: Some("another cluster's".into()),
            ..Pki::default()
        });
    });
    assert_eq!(
        says(&authority),
        "host-not-empty: b is to bootstrap the cluster, but has certificate authorities"
    );
    let manifest = with_b(|facts| {
        let manifest = Manifest {
            image: "etcd".into(),
            flags: Vec::new(),
            mounts: BTreeSet::new(),
            files: [].into(),
            encryption: None,
            added_mounts: Default::default(),
            container: Default::default(),
            proxies: [].into(),
        };
        facts.manifests = Seen::now([("etcd".to_owned(), manifest)].into());
    });
    assert_eq!(
        says(&manifest),
        "host-not-empty: b is to bootstrap the cluster, but has an etcd manifest"
    );
}

#[test]
fn hosts_must_be_observed() {
    assert_eq!(
        says(&seen("a. b- c.")),
        "missing: host b could not be checked: no route"
    );
    assert_eq!(says(&seen("a. b.")), "missing: host c was not checked");
    let part = with_b(|facts| {
        facts.etcd_data =
            Seen::Unknown(Missing::unreadable("etcd's data on b", "permission denied"));
    });
    assert_eq!(
        says(&part),
        "missing: etcd's data on b returned an unexpected answer: permission denied"
    );
    let mut old = with_b(|_| {});
    old.hosts.insert(
        node("c"),
        Seen::Known {
            value: empty("c"),
            age: Duration::from_secs(61),
        },
    );
    assert_eq!(
        says(&old),
        "missing: a recent observation is missing: the last one is 61 s old, at most 60 s are allowed"
    );
}
