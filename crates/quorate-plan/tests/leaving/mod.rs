//! The guard for removals, as tables: which members count as dead, which change may follow, and which remaining members are judged.

mod conditions;

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    Acceptance, Change, Fence, HostState, Missing, NodeName, Observation, Request, Seen, admit,
    guard::passed_over,
    observation::{EtcdView, Fencing, HostFacts, Manifest},
    permit, state,
};

use crate::seeing::{id, node, peer, seen};

fn remove(name: &str, next: Option<&str>) -> Change {
    Change::RemoveMember {
        id: id(name),
        next: next.map(node),
    }
}

fn says(seen: &Observation, change: &Change, accepted: &[&str]) -> String {
    let accepted: BTreeSet<Acceptance> = accepted
        .iter()
        .map(|text| text.parse().expect("a risk that can be accepted"))
        .collect();
    match permit(seen, change, &accepted) {
        Ok(permit) => {
            assert_eq!(permit.change(), change, "a permit is for its change");
            "allowed".into()
        }
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

fn view<'a>(seen: &'a mut Observation, name: &str) -> &'a mut EtcdView {
    match seen.etcd.get_mut(&node(name)) {
        Some(Seen::Known {
            value: Some(view), ..
        }) => view,
        _ => panic!("{name} tells of etcd"),
    }
}

fn facts<'a>(seen: &'a mut Observation, name: &str) -> &'a mut HostFacts {
    match seen.hosts.get_mut(&node(name)) {
        Some(Seen::Known { value, .. }) => value,
        _ => panic!("{name} answers"),
    }
}

#[test]
fn one_look_is_not_a_death() {
    let there = seen("a+ b+ c+ d+ e,");
    let said = says(&there, &remove("e", None), &[]);
    assert!(
        said.starts_with("not-proven-dead: it is not certain that e (member e1) is dead: e did not respond to the last check (a host counts as down after 3 checks and 10 s)"),
        "{said}"
    );
    assert_eq!(
        says(&there, &remove("e", None), &["not-proven-dead=e"]),
        "allowed"
    );
    let said = says(&there, &remove("e", None), &["not-proven-dead=d"]);
    assert!(said.starts_with("not-proven-dead"), "{said}");
    // The remaining members are judged anyway.
    let there = seen("a+ b+ c- d- e,");
    assert_eq!(
        says(&there, &remove("e", None), &["not-proven-dead=e"]),
        "missing: a quorum of etcd could not be checked: 2 members answer, none has a quorum"
    );
    let there = seen("a+ b+ c+ d? e,");
    assert_eq!(
        says(&there, &remove("e", None), &["not-proven-dead=e"]),
        "allowed"
    );
    let there = seen("a+ b+ c+ d? e? f,");
    let said = says(&there, &remove("f", None), &["not-proven-dead=f"]);
    assert!(said.starts_with("missing"), "{said}");
}

#[test]
fn who_may_still_run_is_not_removed_without_a_quorum() {
    let mut there = seen("a+ b+ c+ d? e-");
    // c has just lost its leader, but a and b still have a quorum.
    view(&mut there, "c").leader = None;
    view(&mut there, "c").linearizable = false;
    let said = says(&there, &remove("e", None), &[]);
    assert!(
        said.starts_with("may-still-run: member e1 may still run (e did not respond"),
        "{said}"
    );
    assert!(
        said.ends_with("without it 2 of 4 voters are healthy, 3 needed"),
        "{said}"
    );
}

#[test]
fn two_voters_are_no_resting_place() {
    let three = seen("a+ b+ c- d=");
    assert_eq!(
        says(&three, &remove("c", None), &[]),
        "no-successor: remove member c1 leaves two voters, which tolerate no failure, and the next step is not ready: no host joins or leaves after this change"
    );
    assert_eq!(says(&three, &remove("c", Some("d")), &[]), "allowed");
    for (lacks, spoil) in [
        (
            "is not prepared",
            (|facts: &mut HostFacts| facts.mark = Seen::now(None)) as fn(&mut HostFacts),
        ),
        ("has no components", |facts| {
            facts.components = Seen::now(None);
        }),
        ("has no images", |facts| {
            facts.images = Seen::now(BTreeSet::new());
        }),
        ("was not compared with the control-plane nodes", |facts| {
            facts.rendered = Seen::now(None);
        }),
        ("has no certificates", |facts| {
            facts.pki = Seen::now(Default::default());
        }),
    ] {
        let mut there = three.clone();
        spoil(facts(&mut there, "d"));
        assert_eq!(
            says(&there, &remove("c", Some("d")), &[]),
            format!(
                "no-successor: remove member c1, then continue with d leaves two voters, which tolerate no failure, and the next step is not ready: d {lacks}"
            )
        );
    }
    assert_eq!(
        says(&seen("a+ b+ c-"), &remove("c", Some("d")), &[]),
        "missing: host d was not checked"
    );
    // On the way down to one voter, the second one is removed immediately. A host that joins again after a reset is its own successor.
    assert_eq!(
        says(&seen("a+ b+ c+"), &remove("c", Some("b")), &[]),
        "allowed"
    );
    assert_eq!(
        says(&seen("a+ b+ c-"), &remove("c", Some("c")), &[]),
        "allowed"
    );
    assert_eq!(
        says(&seen("a+ b+ c+ d+ e+"), &remove("e", None), &[]),
        "allowed"
    );
    assert_eq!(says(&seen("a+ b+"), &remove("b", None), &[]), "allowed");
}

/// The checks of members only concern those that remain. The unhealthy one may be removed.
#[test]
fn who_remains_is_judged() {
    type Spoil = fn(&mut Observation, &str);
    let cases: [(&str, &str, Spoil); 7] = [
        (
            "raft-lags",
            "etcd on d, which remains a member, is 5001 log entries behind, 5000 are allowed",
            |seen, name| {
                view(seen, name).raft_applied = 100;
                for other in ["a", "b", "c", "d", "e"] {
                    view(seen, other).raft_index = 5101;
                    if other != name {
                        view(seen, other).raft_applied = 5101;
                    }
                }
            },
        ),
        (
            "near-quota",
            "the etcd database on d, which remains a member, uses 1900 of 2048 MiB, 90 % are allowed",
            |seen, name| view(seen, name).db_bytes = 1900 << 20,
        ),
        (
            "disk-full",
            "d has 100 MiB of free disk space for etcd, 2048 MiB are needed",
            |seen, name| {
                let facts = facts(seen, name);
                let Seen::Known { value, .. } = &mut facts.machine else {
                    panic!("it was seen")
                };
                value.disk_free_bytes = 100 << 20;
            },
        ),
        (
            "disk-full",
            "d has 100 MiB of free disk space for etcd, 2048 MiB are needed",
            |seen, name| facts(seen, name).etcd_free_bytes = Seen::now(Some(100 << 20)),
        ),
        (
            "disk-slow",
            "the disk of d, which remains a member, is too slow: more than 1 % of the syncs of etcd's log took longer than 512 ms",
            |seen, name| view(seen, name).fsync_p99_ms = Seen::now(1024),
        ),
        (
            "known-bad-version",
            "etcd 3.5.1 on d: its members may hold different data after a crash; run `quorate etcd upgrade` first",
            |seen, name| view(seen, name).version = "3.5.1".into(),
        ),
        (
            "alarm-raised",
            "etcd raises NOSPACE on member d1",
            |seen, name| {
                for other in ["a", "b", "c", "d", "e"] {
                    view(seen, other).alarms = [("NOSPACE".to_owned(), id(name))].into();
                }
            },
        ),
    ];
    for (code, text, spoil) in cases {
        let mut there = seen("a+ b+ c+ d+ e+ f.");
        spoil(&mut there, "d");
        let refused = format!("{code}: {text}");
        assert_eq!(says(&there, &remove("e", None), &[]), refused);
        let add = Change::AddVoter { node: node("f") };
        assert_eq!(says(&there, &add, &[]), refused);
        assert_eq!(says(&there, &remove("d", None), &[]), "allowed", "{code}");
        if code != "alarm-raised" {
            let accepted = format!("{code}=d");
            assert_eq!(says(&there, &remove("e", None), &[&accepted]), "allowed");
            let other = format!("{code}=a");
            assert_eq!(says(&there, &remove("e", None), &[&other]), refused);
        }
    }
}

#[test]
fn the_second_voter_needs_the_space_that_the_third_asks_of_it() {
    let add = Change::AddVoter { node: node("b") };
    let says = |members: &str, accepted: &[&str]| {
        let mut there = seen(members);
        facts(&mut there, "b").etcd_free_bytes = Seen::now(Some(1900 << 20));
        says(&there, &add, accepted)
    };
    assert_eq!(
        says("a+ b.", &[]),
        "disk-full: b has 1900 MiB of free disk space for etcd, 2048 MiB are needed"
    );
    assert_eq!(says("a+ b.", &["disk-full=b"]), "allowed");
    // A join that has begun is finished, and the third voter is never held back by its own disk.
    assert_eq!(says("a+ b+learner", &[]), "allowed");
    assert_eq!(says("a+ c+ b.", &[]), "allowed");
}

/// Two voters tolerate no failure, so only a risk of data loss holds back the third. Other problems are reported.
#[test]
fn the_third_voter_waits_for_no_slow_disk() {
    type Spoil = fn(&mut Observation);
    let cases: [(Spoil, Option<&str>); 5] = [
        (|seen| view(seen, "b").fsync_p99_ms = Seen::now(1024), None),
        (|seen| view(seen, "b").db_bytes = 1900 << 20, None),
        (|seen| view(seen, "b").version = "3.5.15".into(), None),
        (
            |seen| view(seen, "b").version = "3.5.1".into(),
            Some("known-bad-version"),
        ),
        (
            |seen| {
                for told in seen.etcd.values_mut() {
                    if let Seen::Known {
                        value: Some(view), ..
                    } = told
                    {
                        view.alarms = [("CORRUPT".to_owned(), id("b"))].into();
                    }
                }
            },
            Some("alarm-raised"),
        ),
    ];
    for (spoil, refused) in cases {
        // The third member counts as such while it is a learner, and after it votes.
        for joining_node in ["c.", "c+learner", "c+"] {
            let mut there = seen(&format!("a+ b+ {joining_node}"));
            spoil(&mut there);
            let add = Change::AddVoter { node: node("c") };
            let said = says(&there, &add, &[]);
            let told = passed_over(&there, &add);
            match refused {
                None => {
                    assert_eq!(said, "allowed", "{joining_node}");
                    assert_eq!(told.len(), 1, "{joining_node}: {told:?}");
                }
                Some(code) => assert!(said.starts_with(code), "{joining_node}: {said}"),
            }
        }
        // A fourth voter is not urgent.
        let mut there = seen("a+ b+ c+ d.");
        spoil(&mut there);
        let add = Change::AddVoter { node: node("d") };
        assert_ne!(says(&there, &add, &[]), "allowed");
        assert_eq!(passed_over(&there, &add), []);
    }
}

/// etcd's data is on a separate disk, so the free space on the other disk does not matter.
#[test]
fn a_full_disk_is_the_one_of_etcd() {
    let mut there = seen("a+ b+ c+ d+ e+");
    let of_d = facts(&mut there, "d");
    of_d.etcd_free_bytes = Seen::now(Some(40 << 30));
    let Seen::Known { value, .. } = &mut of_d.machine else {
        panic!("it was seen")
    };
    value.disk_free_bytes = 100 << 20;
    assert_eq!(says(&there, &remove("e", None), &[]), "allowed");
}

/// The host is reset after its member was removed, so obstacles to the reset are checked before.
#[test]
fn a_member_goes_only_when_its_host_can_be_reset() {
    let hold = |there: &mut Observation, name: &str| {
        let users = ["backup (7)", "bash (8)"].map(str::to_owned).into();
        let place = "/var/lib/kubelet/pods/1/volumes/nfs".to_owned();
        facts(there, name).held_mounts = Seen::now([(place, users)].into());
    };
    for state in ["a+ b+ c+ d+ e+", "a+ b+ c+ d+ e?"] {
        let mut there = seen(state);
        hold(&mut there, "e");
        assert_eq!(
            says(&there, &remove("e", None), &[]),
            "reset-blocked: e could not be reset after the removal of its etcd member, because these mounts cannot be unmounted:\n\
             /var/lib/kubelet/pods/1/volumes/nfs, in use by backup (7), bash (8)"
        );
        assert_eq!(says(&there, &remove("d", None), &[]), "allowed", "{state}");
    }
    let mut there = seen("a+ b+ c+ d+ e+");
    facts(&mut there, "e").held_mounts = Seen::Unknown(Missing::not_looked("its mounts"));
    assert_eq!(
        says(&there, &remove("e", None), &[]),
        "missing: its mounts was not checked"
    );
    // A host that does not respond is not reset, and a learner is removed whatever the state of its host.
    assert_eq!(
        says(&seen("a+ b+ c+ d+ e-"), &remove("e", None), &[]),
        "allowed"
    );
    let mut there = seen("a+ b+ c+ d+learner");
    hold(&mut there, "d");
    assert_eq!(says(&there, &remove("d", None), &[]), "allowed");
}

#[test]
fn a_joining_node_is_compared_before_it_is_added() {
    let add = Change::AddVoter { node: node("d") };
    let spoil = |change: fn(&mut Manifest)| {
        let mut there = seen("a+ b+ c+ d.");
        let Seen::Known { value, .. } = &mut facts(&mut there, "d").rendered else {
            panic!("it was rehearsed")
        };
        let dry_run = value.as_mut().expect("it was rehearsed");
        change(dry_run.manifests.get_mut("etcd").expect("it is in it"));
        there
    };
    assert_eq!(says(&spoil(|_| {}), &add, &[]), "allowed");
    let flag = spoil(|manifest| {
        manifest
            .flags
            .push("--auto-compaction-mode=revision".into())
    });
    assert_eq!(
        says(&flag, &add, &[]),
        "joining-node-differs: d would run with other settings than the control-plane nodes:\netcd.yaml: --auto-compaction-mode: revision on the new node, nothing on the control-plane nodes"
    );
    assert_eq!(says(&flag, &add, &["joining-node-differs=d"]), "allowed");
    let image = spoil(|manifest| manifest.image = "etcd:other".into());
    assert_eq!(
        says(&image, &add, &[]),
        "joining-node-differs: d would run with other settings than the control-plane nodes:\netcd.yaml: image: etcd:other on the new node, etcd on the control-plane nodes"
    );
    let mount = spoil(|manifest| {
        manifest.mounts.insert("/etc/kubernetes/enc".into());
    });
    assert_eq!(
        says(&mount, &add, &[]),
        "joining-node-differs: d would run with other settings than the control-plane nodes:\netcd.yaml: mount /etc/kubernetes/enc: there on the new node, nothing on the control-plane nodes"
    );
    let mut file = spoil(|manifest| {
        let path = "/etc/kubernetes/encryption.yaml".to_owned();
        manifest.files.insert(path, "missing".into());
    });
    for name in ["a", "b", "c"] {
        let Seen::Known { value, .. } = &mut facts(&mut file, name).manifests else {
            panic!("they are seen")
        };
        let etcd = value.get_mut("etcd").expect("it is there");
        let path = "/etc/kubernetes/encryption.yaml".to_owned();
        etcd.files.insert(path, "0123abcd".into());
    }
    assert_eq!(
        says(&file, &add, &[]),
        "joining-node-differs: d would run with other settings than the control-plane nodes:\netcd.yaml: file /etc/kubernetes/encryption.yaml: missing on the new node, 0123abcd on the control-plane nodes"
    );
    // Names, addresses, the arguments of the first start and the distribution's mounts may differ between hosts.
    let own = spoil(|manifest| {
        manifest.flags = vec![
            "--initial-cluster=d=https://10.0.0.14:2380".into(),
            "--initial-cluster-state=new".into(),
        ];
        manifest.mounts.insert("/usr/share/ca-certificates".into());
    });
    assert_eq!(says(&own, &add, &[]), "allowed");
    let mut named = spoil(|manifest| {
        manifest.flags = vec![
            "--name=d".into(),
            "--listen-peer-urls=https://10.0.0.14:2380".into(),
        ];
    });
    for (name, address) in [("a", 11), ("b", 12), ("c", 13)] {
        let manifest = Manifest {
            image: "etcd".into(),
            flags: vec![
                format!("--name={name}"),
                format!("--listen-peer-urls=https://10.0.0.{address}:2380"),
            ],
            mounts: BTreeSet::new(),
            files: BTreeMap::new(),
            encryption: None,
            added_mounts: Default::default(),
            container: Default::default(),
            proxies: BTreeMap::new(),
        };
        facts(&mut named, name).manifests =
            Seen::now(BTreeMap::from([("etcd".to_owned(), manifest)]));
    }
    assert_eq!(says(&named, &add, &[]), "allowed");
    // The control-plane nodes differ among themselves, and the joining node matches one of them.
    let mut differing = flag;
    let manifest = Manifest {
        image: "etcd".into(),
        flags: vec!["--auto-compaction-mode=revision".into()],
        mounts: BTreeSet::new(),
        files: BTreeMap::new(),
        encryption: None,
        added_mounts: Default::default(),
        container: Default::default(),
        proxies: BTreeMap::new(),
    };
    facts(&mut differing, "b").manifests =
        Seen::now(BTreeMap::from([("etcd".to_owned(), manifest)]));
    assert_eq!(says(&differing, &add, &[]), "allowed");
}

fn asks(ensure: HostState, change: Option<Change>, there: &Observation) -> String {
    let request = Request {
        fence: Fence(5),
        ensure,
        change,
        sealed: Vec::new(),
        receipt: None,
        accepted: BTreeSet::new(),
        peer_observations: Observation::default(),
    };
    match admit(request, &Fencing::default(), there) {
        Ok(admitted) => match admitted.permit {
            Some(permit) => format!("admitted to {}", permit.change()),
            None => "admitted".into(),
        },
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

#[test]
fn hosts_admit_leaving_for_the_member_it_is_about() {
    let there = seen("a+ b+ c+ d+");
    let gone = |name: &str| {
        HostState::MemberRemoved(state::MemberRemoved {
            member: id(name),
            peer_urls: BTreeSet::new(),
        })
    };
    let moved = |name: &str| {
        HostState::LeaderMoved(state::LeaderMoved {
            member: id(name),
            to: BTreeSet::new(),
        })
    };
    let ended = |name: &str| {
        HostState::ControlPlaneStopped(state::ControlPlaneStopped { member: id(name) })
    };
    for ensure in [gone("d"), moved("d"), ended("d")] {
        assert_eq!(
            asks(ensure.clone(), Some(remove("d", None)), &there),
            "admitted to remove member d1"
        );
        let unpermitted = format!(
            "unpermitted: `{ensure}` can affect etcd's quorum, but the request has no permit for it: this is a bug in the program that sent it"
        );
        let add = Change::AddVoter { node: node("d") };
        for change in [None, Some(remove("c", None)), Some(add)] {
            assert_eq!(asks(ensure.clone(), change, &there), unpermitted);
        }
    }
    let reset = |name: &str| HostState::Reset(state::Reset { node: peer(name) });
    assert_eq!(
        asks(reset("d"), None, &there),
        "still-member: d is to be reset, but is still etcd member d1"
    );
    assert_eq!(asks(reset("e"), None, &there), "admitted");
    assert_eq!(
        asks(reset("d"), None, &seen("a? b- c- d.")),
        "missing: a quorum of etcd could not be checked: 1 member answers and has no quorum"
    );
    // Without observations of its peers the host only observes itself, and its own etcd is stopped.
    let mut alone = seen("d.");
    alone.etcd.insert(node("d"), Seen::now(None));
    assert_eq!(
        asks(reset("d"), None, &alone),
        "missing: a running etcd was not checked"
    );
}

#[test]
fn a_node_is_named_to_accept_a_risk() {
    for code in quorate_plan::refusal::RefusalCode::ALL {
        let text = format!("{code}=cp-1");
        let parsed = text.parse::<Acceptance>();
        assert_eq!(parsed.is_ok(), code.acceptable(), "{code}");
        if let Ok(accepted) = parsed {
            assert_eq!(accepted.node, "cp-1".parse::<NodeName>().unwrap());
        }
    }
}
