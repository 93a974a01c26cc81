//! The condition of a member: when it counts as dead, and what it is otherwise.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_plan::{
    Missing, Observation, Quorum, Seen,
    derived::health::Condition,
    observation::{InfraView, MachineKind, Node, Power, Sightings},
};

use super::{facts, view};
use crate::seeing::{id, node, seen};

fn power(power: Power) -> Seen<InfraView> {
    Seen::now(InfraView {
        fixed_conntrack_limit: false,
        power,
        kind: MachineKind {
            cgroup: quorate_plan::observation::Cgroup::V2,
            oom_score_adjustable: true,
            swap: false,
            shared_disk: false,
        },
    })
}

/// The API server on a reports the node of c, whose kubelet renewed its lease `seconds` ago.
fn lease(seen: &mut Observation, seconds: u64) {
    let object = Node {
        other_flannel_address: None,
        other_calico_address: None,
        settings: Default::default(),
        has_other_zone: false,
        ready: true,
        reason: String::new(),
        pressures: BTreeSet::new(),
        control_plane: true,
        tainted: true,
        kubelet: String::new(),
        addresses: BTreeSet::new(),
        heartbeat: Some(Duration::from_secs(seconds)),
        uid: String::new(),
    };
    match seen.api.get_mut(&node("a")) {
        Some(Seen::Known {
            value: Some(api), ..
        }) => api.nodes = Seen::now(BTreeMap::from([(node("c"), object)])),
        _ => panic!("a has an apiserver"),
    }
}

fn condition(seen: &Observation, name: &str) -> Condition {
    let quorum = Quorum::of(seen).unwrap().unwrap();
    Condition::of(seen, &quorum, id(name), &quorum.members[&id(name)])
}

/// The verdict depends on the number of checks and on their time span, and each source can prevent it.
#[test]
fn a_verdict_takes_three_observers() {
    let dead = |seen: &Observation| match condition(seen, "c") {
        Condition::Dead(_) => true,
        Condition::Doubtful(_) => false,
        other => panic!("{other:?}"),
    };
    assert!(dead(&seen("a+ b+ c-")));
    assert!(!dead(&seen("a+ b+ c,")), "one look");

    for (looks, apart, verdict) in [(3, 5, true), (2, 30, false), (5, 2, false), (6, 2, true)] {
        let mut seen = seen("a+ b+ c-");
        let mut sightings = Sightings::default();
        for _ in 0..looks {
            sightings.look(false, Duration::from_secs(apart));
        }
        seen.sightings.insert(node("c"), sightings);
        assert_eq!(dead(&seen), verdict, "{looks} looks, {apart} s apart");
        // After a response the count starts again.
        sightings.look(true, Duration::from_secs(1));
        sightings.look(false, Duration::from_secs(1));
        seen.sightings.insert(node("c"), sightings);
        assert!(!dead(&seen), "it answered meanwhile");
        // If the provider reports that the machine is off, no number of checks is needed. A frozen machine may resume.
        seen.infra.insert(node("c"), power(Power::Off));
        assert!(dead(&seen));
        seen.infra.insert(node("c"), power(Power::Frozen));
        assert!(!dead(&seen));
    }

    let mut received = seen("a+ b+ c-");
    view(&mut received, "a").active_peers = Seen::now([id("b"), id("c")].into());
    assert!(!dead(&received), "the leader hears of it");
    view(&mut received, "a").active_peers = Seen::Unknown(Missing::not_looked("metrics"));
    assert!(!dead(&received), "the leader cannot say");

    let mut renewed = seen("a+ b+ c-");
    lease(&mut renewed, 19);
    assert!(!dead(&renewed), "its kubelet lives");
    lease(&mut renewed, 20);
    assert!(dead(&renewed));
}

#[test]
fn other_conditions() {
    assert_eq!(condition(&seen("a+ b+ c+"), "c"), Condition::Healthy);
    let mut emptied = seen("a+ b+ c?");
    facts(&mut emptied, "c").etcd_data = Seen::now(Default::default());
    assert_eq!(condition(&emptied, "c"), Condition::Emptied);
    assert!(matches!(
        condition(&seen("a+ b+ c?"), "c"),
        Condition::Sick { .. }
    ));
    // Its host responds and its etcd does not. If the leader is in contact with it, only the check has failed.
    let mut mute = seen("a+ b+ c+");
    let silent = || Seen::Unknown(Missing::no_answer("etcd on c", "deadline"));
    mute.etcd.insert(node("c"), silent());
    assert!(matches!(condition(&mute, "c"), Condition::Mute { .. }));
    view(&mut mute, "a").active_peers = Seen::now([id("b")].into());
    assert!(matches!(condition(&mute, "c"), Condition::Sick { .. }));
    let mut unreached = seen("a+ b+ c-");
    unreached.hosts.remove(&node("c"));
    unreached.etcd.remove(&node("c"));
    assert!(matches!(
        condition(&unreached, "c"),
        Condition::Unreached(_)
    ));
}
