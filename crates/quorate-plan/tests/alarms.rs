//! An alarm of etcd holds back every change except the removal of the member that it is about.

use std::collections::BTreeSet;

use quorate_plan::{Change, HostState, MemberId, Observation, Quorum, Seen, permit, state};

use crate::seeing::{id, node, seen};

fn remove(name: &str, next: Option<&str>) -> Change {
    Change::RemoveMember {
        id: id(name),
        next: next.map(node),
    }
}

fn add(name: &str) -> Change {
    Change::AddVoter { node: node(name) }
}

fn says(seen: &Observation, change: &Change) -> String {
    match permit(seen, change, &BTreeSet::new()) {
        Ok(permit) => {
            assert_eq!(permit.change(), change, "a permit is for its change");
            "allowed".into()
        }
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

/// etcd repeats the alarms of all members in the status of each one.
#[test]
fn one_alarm_is_about_one_member() {
    let mut there = seen("a+ b+ c+ d=");
    let error = format!("memberID:{} alarm:CORRUPT ", id("c").0);
    for name in ["a", "b", "c"] {
        let Some(Seen::Known {
            value: Some(view), ..
        }) = there.etcd.get_mut(&node(name))
        else {
            panic!("{name} tells of etcd")
        };
        view.errors = [error.clone()].into();
    }
    let quorum = Quorum::of(&there).unwrap().unwrap();
    assert_eq!(quorum.healthy, [id("a"), id("b")].into());
    // So that member can be replaced, and no other member may join or leave before.
    assert_eq!(says(&there, &remove("c", Some("d"))), "allowed");
    assert_eq!(
        says(&there, &add("d")),
        "alarm-raised: etcd raises CORRUPT on member c1"
    );
}

/// An alarm without a member ID concerns the whole cluster. Operators have to find out which member it is about.
#[test]
fn an_alarm_of_nobody_is_everybodys() {
    let mut there = seen("a+ b+ c+ d=");
    raise(&mut there, "CORRUPT", MemberId(0));
    let quorum = Quorum::of(&there).unwrap().unwrap();
    assert_eq!(quorum.healthy.len(), 3);
    for change in [add("d"), remove("c", Some("d"))] {
        assert_eq!(
            says(&there, &change),
            "alarm-raised: etcd raises CORRUPT and does not report on which member",
            "{change}"
        );
    }
}

/// etcd keeps the alarms of a removed member. Disarming them is part of its removal, even while another node joins.
#[test]
fn what_has_left_may_be_disarmed() {
    let mut there = seen("a+ b+ c+learner");
    raise(&mut there, "NOSPACE", id("f"));
    assert_eq!(
        says(&there, &add("c")),
        "alarm-raised: etcd raises NOSPACE on the removed member f1: `quorate repair` disarms it"
    );
    assert_eq!(says(&there, &remove("f", None)), "allowed");
    let gone = HostState::MemberRemoved(state::MemberRemoved {
        member: id("f"),
        peer_urls: BTreeSet::new(),
    });
    let open = gone.differences(&node("a"), &there).unwrap();
    assert_eq!(
        open.iter().map(|one| one.0.as_str()).collect::<Vec<_>>(),
        ["alarm NOSPACE of member f1: expected disarmed, found raised"]
    );
}

fn raise(seen: &mut Observation, kind: &str, member: MemberId) {
    for view in seen.etcd.values_mut() {
        if let Seen::Known {
            value: Some(view), ..
        } = view
        {
            view.alarms.insert((kind.to_owned(), member));
        }
    }
}
