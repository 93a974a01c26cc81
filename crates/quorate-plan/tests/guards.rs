//! Guards as tables: what is observed, which change is planned, and what the guard decides.

use std::{collections::BTreeSet, time::Duration};

use quorate_plan::{
    Change, Fence, HostState, Missing, Observation, Request, Seen, admit,
    observation::{ApiView, Bootstrap, EtcdData, Fencing, MemberMark},
    permit, state,
};

use crate::seeing::{empty, id, node, peer, ready_api, seen, stall};

fn change(text: &str) -> Change {
    let (verb, names) = text.split_once(' ').expect("a verb and names");
    match verb {
        "add" => Change::AddVoter { node: node(names) },
        "remove" => {
            let (name, next) = match names.split_once(" then ") {
                Some((name, next)) => (name, Some(node(next))),
                None => (names, None),
            };
            Change::RemoveMember { id: id(name), next }
        }
        "interrupt" => Change::Interrupt { node: node(names) },
        "found" => Change::Bootstrap {
            nodes: names.split(' ').map(node).collect(),
        },
        other => panic!("`{other}` is no change"),
    }
}

fn says(seen: &Observation, text: &str) -> String {
    match permit(seen, &change(text), &BTreeSet::new()) {
        Ok(permit) => {
            assert_eq!(*permit.change(), change(text), "a permit is for its change");
            "allowed".into()
        }
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

#[track_caller]
fn check(there: &str, wanted: &str, expected: &str) {
    assert_eq!(says(&seen(there), wanted), expected, "{there}: {wanted}");
}

#[test]
fn adding_a_voter() {
    // With one voter, a second one may be added as long as the first one is healthy.
    check("a+ b.", "add b", "allowed");
    check("a+ b+ c.", "add c", "allowed");
    check("a+ b+ c+ d.", "add d", "allowed");
    check("a+ b+ c+ d+ e+ f.", "add f", "allowed");
    // If one voter is down, the quorum would depend on the new one immediately: 3 of 4 voters are all that is left.
    check(
        "a+ b+ c- d.",
        "add d",
        "would-lose-quorum: `add voter d` would leave 2 of 4 voters healthy, but a quorum needs 3",
    );
    check(
        "a+ b+ c? d.",
        "add d",
        "would-lose-quorum: `add voter d` would leave 2 of 4 voters healthy, but a quorum needs 3",
    );
    check("a+ b+ c+ d- e.", "add e", "allowed");
    check("a+ b+ c+ d+ e- f.", "add f", "allowed");
    check(
        "a+ b+ c+ d- e- f.",
        "add f",
        "would-lose-quorum: `add voter f` would leave 3 of 6 voters healthy, but a quorum needs 4",
    );
}

#[test]
fn adding_beside_what_is_in_flight() {
    check(
        "a+ b+ c+learner d.",
        "add d",
        "learner-present: member c1 (https://10.0.0.13:2380) is still a learner: `quorate repair` removes it from etcd",
    );
    check(
        "a+ b+ c(unstarted) d.",
        "add d",
        "member-unstarted: member c1 (https://10.0.0.13:2380) was added and never started: `quorate repair` removes it from etcd",
    );
    // Its own learner is left from an interrupted change, which may continue.
    check("a+ b+learner", "add b", "allowed");
    check("a+ b(unstarted)", "add b", "allowed");
    check("a+ b+ c+learner", "add c", "allowed");
    // Once it votes, the same request is no further change.
    check("a+ b+ c+", "add c", "allowed");
}

#[test]
fn adding_a_voter_is_refused_during_an_etcd_alarm() {
    check(
        "a+ b! c+ d.",
        "add d",
        "alarm-raised: etcd raises NOSPACE on member b1",
    );
}

#[test]
fn adding_without_being_able_to_see() {
    check(
        "a? b? c- d.",
        "add d",
        "missing: a quorum of etcd could not be checked: 2 members answer, none has a quorum",
    );
    check(
        "a- b.",
        "add b",
        "missing: host a could not be checked: no route",
    );
    check("a. b.", "add b", "missing: a running etcd was not checked");
    // If there is a quorum, the host's addresses are needed to find its member, and a host that does not respond does not report them.
    check(
        "a+ b-",
        "add b",
        "missing: a quorum of etcd could not be checked: 1 member answers and has no quorum",
    );
    check(
        "a+ b+ c-",
        "add c",
        "missing: host c could not be checked: no route",
    );
    check(
        "a~ b.",
        "add b",
        "missing: a recent observation is missing: the last one is 61 s old, at most 60 s are allowed",
    );
    // An old observation does not count. With only two of three up to date, the third is not known to be healthy.
    check(
        "a+ b+ c~ d.",
        "add d",
        "would-lose-quorum: `add voter d` would leave 2 of 4 voters healthy, but a quorum needs 3",
    );
}

#[test]
fn two_clusters_are_no_cluster() {
    let mut two = seen("a+ b+ c.");
    let Some(Seen::Known {
        value: Some(view), ..
    }) = two.etcd.get_mut(&node("b"))
    else {
        panic!("b tells of etcd")
    };
    view.cluster_id = "c2".into();
    assert_eq!(
        says(&two, "add c"),
        "missing: etcd returned an unexpected answer: members of two clusters answer: c2 and c1"
    );
}

#[test]
fn removing_a_member() {
    check("a+ b+ c+ d+", "remove c", "allowed");
    check("a+ b+ c+ d+ e+", "remove c", "allowed");
    // A dead member can be removed: two healthy voters of two are left, and a third one joins immediately.
    check("a+ b+ c- d=", "remove c then d", "allowed");
    // The member is healthy again, or always was.
    check(
        "a+ b+ c+ d=",
        "remove c then d",
        "plan-changed: the plan is not the one that was approved: `Join d before the healthy member c1 leaves`",
    );
    check("a+ b+ c! d=", "remove c then d", "allowed");
    check("a+ b+ c+", "remove c then c", "allowed");
    // If one of three is dead, a living one cannot be removed.
    check(
        "a+ b+ c-",
        "remove b",
        "would-lose-quorum: `remove member b1` would leave 1 of 2 voters healthy, but a quorum needs 2",
    );
    check("a+ b+", "remove b", "allowed");
    check(
        "a+",
        "remove a",
        "would-lose-quorum: `remove member a1` would leave 0 of 0 voters healthy, but a quorum needs 1",
    );
    check(
        "a+ b+ c+ d- e-",
        "remove c",
        "would-lose-quorum: `remove member c1` would leave 2 of 4 voters healthy, but a quorum needs 3",
    );
    check("a+ b+ c+ d- e-", "remove d", "allowed");
    check("a+ b-learner", "remove b", "allowed");
    check("a+ b+ c(unstarted)", "remove c", "allowed");
    check(
        "a+ b+ c+learner",
        "remove b",
        "learner-present: member c1 (https://10.0.0.13:2380) is still a learner: `quorate repair` removes it from etcd",
    );
    check(
        "a? b- c-",
        "remove c",
        "missing: a quorum of etcd could not be checked: 1 member answers and has no quorum",
    );
}

#[test]
fn interrupting_a_voter() {
    check("a+ b+ c+", "interrupt b", "allowed");
    check(
        "a+ b+ c-",
        "interrupt b",
        "would-lose-quorum: `interrupt b` would leave 1 of 3 voters healthy, but a quorum needs 2",
    );
    check(
        "a+",
        "interrupt a",
        "would-lose-quorum: `interrupt a` would leave 0 of 1 voters healthy, but a quorum needs 1",
    );
    check(
        "a+ b+",
        "interrupt b",
        "would-lose-quorum: `interrupt b` would leave 1 of 2 voters healthy, but a quorum needs 2",
    );
    check("a+ b+ c+ d+ e-", "interrupt b", "allowed");
    check(
        "a+ b+ c+ d+learner",
        "interrupt b",
        "learner-present: member d1 (https://10.0.0.14:2380) is still a learner: `quorate repair` removes it from etcd",
    );
    check(
        "a+ b+ c-",
        "interrupt c",
        "missing: host c could not be checked: no route",
    );
}

#[test]
fn the_voters_that_stay_have_to_hear_each_other() {
    for (there, wanted, refused) in [
        ("a+ b+ c+", "interrupt a", Some("1 of 3")),
        ("a+ b+ c+", "remove a", Some("1 of 2")),
        ("a+ b+ c+", "interrupt b", None),
        ("a+ b+ c+", "remove c then c", None),
        ("a+ b+ c+ d+ e+", "interrupt a", None),
        // Both hear d, which can be elected.
        ("a+ b+ c+ d+ e-", "interrupt a", None),
        ("a+ b+ c- d=", "remove c then d", None),
    ] {
        let mut seen = seen(there);
        stall(&mut seen, "b", "c");
        let expected = refused.map_or("allowed".to_owned(), |left| {
            format!("would leave {left} voters healthy")
        });
        let said = says(&seen, wanted);
        assert!(said.contains(&expected), "{there}: {wanted}: {said}");
    }
}

fn request(ensure: HostState, change: Option<Change>, fence: u64) -> Request {
    Request {
        fence: Fence(fence),
        ensure,
        change,
        sealed: Vec::new(),
        receipt: None,
        accepted: BTreeSet::new(),
        peer_observations: Observation::default(),
    }
}

fn asked(request: Request, highest: u64, there: &Observation) -> String {
    let fencing = Fencing {
        highest: Fence(highest),
        ..Fencing::default()
    };
    match admit(request, &fencing, there) {
        Ok(admitted) => match admitted.permit {
            Some(permit) => format!("admitted to {}", permit.change()),
            None => "admitted".into(),
        },
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

#[track_caller]
fn admits(request: Request, highest: u64, there: &str, expected: &str) {
    assert_eq!(asked(request, highest, &seen(there)), expected, "{there}");
}

#[test]
fn a_host_admits_by_fence_and_guard() {
    let guarded = || HostState::Guarded(state::Guarded {});
    let learner = || {
        HostState::Learner(state::Learner {
            joining_node: peer("b"),
        })
    };
    let add = |name: &str| Some(Change::AddVoter { node: node(name) });

    admits(request(guarded(), None, 5), 5, "a+", "admitted");
    admits(request(guarded(), None, 6), 5, "a+", "admitted");
    admits(
        request(guarded(), None, 4),
        5,
        "a+",
        "lock-lost: an operation that has ended took over the lock: its token is 5, this operation has 4",
    );
    // The fencing token is checked first, whatever the guard would decide.
    admits(
        request(learner(), add("b"), 4),
        5,
        "a+ b.",
        "lock-lost: an operation that has ended took over the lock: its token is 5, this operation has 4",
    );
    admits(
        request(learner(), None, 5),
        5,
        "a+ b.",
        "unpermitted: `etcd has a learner for b` can affect etcd's quorum, but the request has no permit for it: this is a bug in the program that sent it",
    );
    admits(
        request(learner(), add("b"), 5),
        5,
        "a+ b.",
        "admitted to add voter b",
    );
    admits(
        request(learner(), add("b"), 5),
        5,
        "a+ b. c+learner",
        "learner-present: member c1 (https://10.0.0.13:2380) is still a learner: `quorate repair` removes it from etcd",
    );
    // A step that does not change the quorum itself is still checked against the change of its stage.
    admits(
        request(guarded(), add("d"), 5),
        5,
        "a+ b+ c- d.",
        "would-lose-quorum: `add voter d` would leave 2 of 4 voters healthy, but a quorum needs 3",
    );
}

#[test]
fn traffic_is_admitted_for_whom_somebody_saw_ready() {
    let backend = || {
        HostState::Backend(state::Backend {
            backend: peer("b"),
            address: (peer("b").address, 6443).into(),
        })
    };
    let says = |api: Seen<Option<ApiView>>| {
        let mut there = seen("a+ b+");
        there.api.insert(node("b"), api);
        match admit(request(backend(), None, 5), &Fencing::default(), &there) {
            Ok(_) => "admitted".to_owned(),
            Err(refusal) => format!("{}: {refusal}", refusal.code()),
        }
    };
    assert_eq!(says(Seen::now(Some(ready_api(true)))), "admitted");
    assert_eq!(
        says(Seen::now(Some(ready_api(false)))),
        "missing: the apiserver of b could not be checked: it is not ready"
    );
    assert_eq!(
        says(Seen::now(None)),
        "missing: the apiserver of b could not be checked: none runs there"
    );
    let old = Seen::Known {
        value: Some(ready_api(true)),
        age: Duration::from_secs(61),
    };
    assert_eq!(
        says(old),
        "missing: a recent observation is missing: the last one is 61 s old, at most 60 s are allowed"
    );
}

#[test]
fn a_change_is_for_the_host_it_names() {
    let add = |name: &str| Some(Change::AddVoter { node: node(name) });
    let found = |names: &str| Some(change(&format!("found {names}")));
    let authority = |bootstrap: Option<&str>| {
        HostState::Authority(state::Authority {
            bootstrap: bootstrap.map(|names| Bootstrap {
                nodes: names.split(' ').map(node).collect(),
                done: false,
                restarts: 0,
            }),
            of: None,
        })
    };
    for (ensure, wrong) in [
        (
            HostState::Learner(state::Learner {
                joining_node: peer("b"),
            }),
            add("c"),
        ),
        (
            HostState::Voter(state::Voter {
                joining_node: peer("b"),
            }),
            add("c"),
        ),
        (
            HostState::Voter(state::Voter {
                joining_node: peer("b"),
            }),
            found("b c"),
        ),
        (authority(Some("b c")), None),
        (authority(Some("b c")), found("b")),
        (authority(None), found("b")),
        (authority(None), None),
    ] {
        let said = ensure.to_string();
        admits(
            request(ensure, wrong, 5),
            5,
            "a+ b. c.",
            &format!(
                "unpermitted: `{said}` can affect etcd's quorum, but the request has no permit for it: this is a bug in the program that sent it"
            ),
        );
    }
    admits(
        request(authority(Some("b c")), found("b c"), 5),
        5,
        "b. c.",
        "admitted to bootstrap etcd on b, c",
    );
}

/// etcd promotes a learner that died after it had caught up. With two voters the quorum is then lost.
#[test]
fn a_dead_learner_is_not_promoted() {
    let promote = || {
        request(
            HostState::Voter(state::Voter {
                joining_node: peer("b"),
            }),
            Some(Change::AddVoter { node: node("b") }),
            5,
        )
    };
    // Only the learner's own response counts.
    admits(promote(), 5, "a+ b+learner", "admitted to add voter b");
    admits(
        promote(),
        5,
        "a+ b?learner",
        "missing: the learner on b could not be checked: it does not follow the leader",
    );
    admits(
        promote(),
        5,
        "a+ b-learner",
        "missing: host b could not be checked: no route",
    );
    // Once it votes, the same request changes nothing and is not refused.
    admits(promote(), 5, "a+ b+", "admitted to add voter b");
}

/// Three initial members, each with its state of the bootstrap: whether it has etcd data, and how often its record says that the bootstrap was
/// restarted. `None`: it has no record.
fn begun(there: &[(&str, bool, Option<u32>)]) -> Observation {
    let mut seen = seen("a. b. c.");
    for (name, wal, restarts) in there {
        let mut facts = empty(name);
        facts.etcd_data = Seen::now(EtcdData {
            wal: *wal,
            marker: None,
        });
        facts.bootstrap = Seen::now(restarts.map(|restarts| Bootstrap {
            restarts,
            ..Bootstrap::of(["a", "b", "c"].map(node).into())
        }));
        seen.hosts.insert(node(name), Seen::now(facts));
    }
    seen
}

/// A host that was reinstalled does not continue a bootstrap, but the others may.
#[test]
fn a_bootstrap_goes_on_without_who_was_recreated() {
    let mut late = begun(&[
        ("a", true, Some(0)),
        ("b", true, Some(0)),
        ("c", false, None),
    ]);
    assert_eq!(says(&late, "found a b c"), "allowed");
    // The host has joined meanwhile, so it has the data of a joined member.
    let facts = late.hosts.get_mut(&node("c"));
    if let Some(Seen::Known { value, .. }) = facts {
        value.etcd_data = Seen::now(EtcdData {
            wal: true,
            marker: None,
        });
    }
    assert_eq!(says(&late, "found a b c"), "allowed");
    // No host has begun to write data. So c is no reinstalled initial member, but a host with other data.
    let mut foreign = begun(&[
        ("a", false, Some(0)),
        ("b", false, Some(0)),
        ("c", true, None),
    ]);
    assert_eq!(
        says(&foreign, "found a b c"),
        "host-not-empty: c is to bootstrap the cluster, but has etcd data"
    );
    foreign.hosts.insert(
        node("a"),
        Seen::Unknown(Missing::no_answer("host a", "no route")),
    );
    assert_eq!(
        says(&foreign, "found a b c"),
        "missing: host a could not be checked: no route"
    );
}

/// Data is only archived if a minority has some, only once, and only for this bootstrap.
#[test]
fn a_bootstrap_is_begun_again_once() {
    let archived = |names: &str| {
        let bootstrap = Bootstrap {
            restarts: 1,
            ..Bootstrap::of(names.split(' ').map(node).collect())
        };
        request(
            HostState::BootstrapArchived(state::BootstrapArchived { bootstrap }),
            Some(change("found a b c")),
            5,
        )
    };
    let judged = |there: &[(&str, bool, Option<u32>)]| asked(archived("a b c"), 5, &begun(there));
    let one = [("a", true, Some(0)), ("b", false, None), ("c", false, None)];
    assert_eq!(judged(&one), "admitted to bootstrap etcd on a, b, c");
    assert_eq!(
        judged(&[
            ("a", true, Some(0)),
            ("b", true, Some(0)),
            ("c", false, None)
        ]),
        "would-lose-quorum: `archiving data of the initial control-plane nodes` would leave 1 of 3 voters healthy, but a quorum needs 2"
    );
    assert_eq!(
        judged(&[
            ("a", true, Some(1)),
            ("b", false, Some(1)),
            ("c", false, None)
        ]),
        "bootstrap-failed: the bootstrap on a, b, c failed twice: 2 of 3 nodes have no data of it (b, c)"
    );
    assert_eq!(
        asked(archived("a b"), 5, &begun(&one)),
        "unpermitted: `data of the failed bootstrap is archived` can affect etcd's quorum, but the request has no permit for it: this is a bug in the program that sent it"
    );
    let mut served = begun(&one);
    if let Some(Seen::Known { value, .. }) = served.hosts.get_mut(&node("a")) {
        value.etcd_data = Seen::now(EtcdData {
            wal: true,
            marker: Some(MemberMark {
                cluster_id: "1".into(),
                member: id("a"),
            }),
        });
    }
    assert_eq!(
        asked(archived("a b c"), 5, &served),
        "host-not-empty: a is to bootstrap the cluster, but has the marker of an etcd member, whose cluster may have served"
    );
    let mut unknown = begun(&one);
    unknown.hosts.remove(&node("c"));
    assert_eq!(
        asked(archived("a b c"), 5, &unknown),
        "missing: host c was not checked"
    );
}
