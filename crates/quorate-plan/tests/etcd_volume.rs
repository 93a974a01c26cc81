//! Reusing the etcd disk of an earlier machine.

use std::collections::BTreeSet;

use quorate_plan::{
    Fence, HostState, Observation, Request, Seen, admit,
    observation::{EtcdVolume, Fencing, HostFacts, VolumeContent},
    spec::EtcdDevice,
    state,
};

use crate::seeing::{node, peer, seen};

fn asked(request: Request, there: &Observation) -> String {
    match admit(request, &Fencing::default(), there) {
        Ok(_) => "admitted".into(),
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

/// The data on the disk is only archived if no current member can depend on it.
#[test]
fn the_disk_of_a_member_is_not_taken_over() {
    let device = EtcdDevice::named("/dev/disk/by-id/etcd");
    let volume = |content| {
        Seen::now(Some(EtcdVolume {
            device: device.to_string(),
            content,
            hides: false,
        }))
    };
    let take = || {
        let ensure = HostState::EtcdVolume(state::EtcdVolume {
            node: peer("d"),
            device: device.clone(),
        });
        Request {
            fence: Fence(5),
            ensure,
            change: None,
            sealed: Vec::new(),
            receipt: None,
            accepted: BTreeSet::new(),
            peer_observations: Observation::default(),
        }
    };
    let judged = |hosts: &str, content| {
        let mut seen = seen(hosts);
        let mut facts = HostFacts::empty(&node("d"));
        facts.etcd_volume = volume(content);
        seen.hosts.insert(node("d"), Seen::now(facts));
        asked(take(), &seen)
    };
    for content in [VolumeContent::Blank, VolumeContent::Made] {
        assert_eq!(judged("a. b. c.", content), "admitted");
    }
    let earlier = || VolumeContent::Earlier;
    assert_eq!(judged("a+ b+ c+", earlier()), "admitted");
    assert_eq!(
        judged("a+ b+ c+ d-", earlier()),
        "still-member: d is to be reset, but is still etcd member d1"
    );
    assert_eq!(
        judged("a. b. c.", earlier()),
        "host-not-empty: d is to bootstrap the cluster, but has the etcd disk of an earlier machine, which may contain a member's data"
    );
    let unknown = asked(take(), &seen("a+ b+ c+"));
    assert_eq!(unknown, "missing: host d was not checked");
}
