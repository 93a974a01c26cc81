//! Tests the changes to etcd's membership and leadership with real etcd processes. If etcd 3.6 is not installed, the tests print that and are
//! skipped, except in CI. See `lab::etcd_binary`.

use std::{collections::BTreeSet, time::Duration};

use quorate_plan::{
    Change, MemberId, NodeName, Observation, Quorum, Seen, control_plane::change::Permit,
    kubeadm::Peer, observation::EtcdView, permit, state,
};

use super::{Work, first_start, leader_moved, member_removed};
use crate::{
    error::ActionError,
    facts,
    lab::{Lab, SOON, eventually},
    testing::{self, Machine},
};

/// A host's folder with the client certificates for its own etcd.
fn machine(lab: &Lab) -> Machine {
    let machine = testing::machine();
    let tls = lab.tls();
    machine.write("/etc/kubernetes/pki/etcd/ca.crt", tls.ca_pem);
    machine.write(
        "/etc/kubernetes/pki/etcd/healthcheck-client.crt",
        tls.cert_pem,
    );
    machine.write(
        "/etc/kubernetes/pki/etcd/healthcheck-client.key",
        tls.key_pem,
    );
    machine
}

async fn id(lab: &Lab, n: u8) -> MemberId {
    let status = lab.client(n).status(SOON).await.expect("it runs");
    MemberId(status.member_id.0)
}

fn peer(lab: &Lab, n: u8) -> Peer {
    Peer {
        name: node(n),
        address: lab.ip(n).into(),
    }
}

fn node(n: u8) -> NodeName {
    format!("cp-{n}").parse().expect("a name")
}

/// Observes these members until the guard permits the removal.
async fn permitted(lab: &Lab, observers: &[u8], id: MemberId) -> Permit {
    let change = Change::RemoveMember { id, next: None };
    eventually(Duration::from_secs(20), "it is permitted", async || {
        let mut seen = Observation::default();
        for n in observers {
            let view: EtcdView = facts::etcd_view(&lab.client(*n)).await.ok()?;
            seen.etcd.insert(node(*n), Seen::now(Some(view)));
        }
        permit(&seen, &change, &BTreeSet::new()).ok()
    })
    .await
}

/// Executes an action on host `n`.
async fn on<T>(machine: &Machine, n: u8, act: impl AsyncFnOnce(&Work<'_>) -> T) -> T {
    testing::with_patience(machine, node(n).as_str(), Duration::from_secs(30), act).await
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_goes_to_a_voter_that_was_named() {
    let Some(mut lab) = Lab::new() else { return };
    let all = [1, 2, 3, 4, 5];
    lab.bootstrap(&all, &[]).await;
    lab.lead(1, &all).await;
    let machine = machine(&lab);
    let one = id(&lab, 1).await;
    let client = lab.client(1);
    for _ in 0..2 {
        // The second time, leadership has already moved.
        let permit = permitted(&lab, &all, one).await;
        let to = [peer(&lab, 3), peer(&lab, 6)].into();
        on(&machine, 1, async |work| {
            let state = state::LeaderMoved { member: one, to };
            leader_moved::hand_over(work, &client, Some(permit), &state).await
        })
        .await
        .unwrap();
        assert_eq!(lab.leader(&all).await, 3);
    }

    // Only a running member can take over.
    lab.lead(1, &all).await;
    lab.kill(3);
    let living = [1, 2, 4, 5];
    let permit = permitted(&lab, &living, one).await;
    let to = [peer(&lab, 3)].into();
    let err = testing::with_work_async(&machine, "cp-1", async |work| {
        let state = state::LeaderMoved { member: one, to };
        leader_moved::hand_over(work, &client, Some(permit), &state).await
    })
    .await
    .unwrap_err();
    assert!(err.to_string().contains("no member can take over"), "{err}");
    let permit = permitted(&lab, &living, one).await;
    let to = [peer(&lab, 3), peer(&lab, 2)].into();
    on(&machine, 1, async |work| {
        let state = state::LeaderMoved { member: one, to };
        leader_moved::hand_over(work, &client, Some(permit), &state).await
    })
    .await
    .unwrap();
    assert_eq!(lab.leader(&living).await, 2);

    // The request arrives on another member's host.
    let permit = permitted(&lab, &living, one).await;
    let other = lab.client(2);
    let to = [peer(&lab, 1)].into();
    let err = on(&machine, 2, async |work| {
        let state = state::LeaderMoved { member: one, to };
        leader_moved::hand_over(work, &other, Some(permit), &state).await
    })
    .await
    .unwrap_err();
    assert!(
        err.to_string().contains("this host runs etcd member"),
        "{err}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_removed_by_id_and_address_together() {
    let Some(mut lab) = Lab::new() else { return };
    // Four members: with three, the guard would require a node that joins right after the removal, and there is none here.
    let all = [1, 2, 3, 4];
    lab.bootstrap(&all, &[]).await;
    let machine = machine(&lab);
    let (one, three) = (id(&lab, 1).await, id(&lab, 3).await);
    let client = lab.client(1);
    let urls = |n| BTreeSet::from([lab.peer_url(n)]);
    let (right, wrong, own) = (urls(3), urls(2), urls(1));
    let remove = async |permit: Permit, member: MemberId, urls: &BTreeSet<String>| {
        on(&machine, 1, async |work| {
            let peer_urls = urls.clone();
            let state = state::MemberRemoved { member, peer_urls };
            member_removed::remove(work, &client, Some(permit), &state).await
        })
        .await
    };
    let count = async || client.members(true, SOON).await.expect("a list").len();

    let err = remove(permitted(&lab, &all, three).await, three, &wrong).await;
    let err = err.unwrap_err().to_string();
    assert!(err.contains("the members have changed"), "{err}");
    let err = remove(permitted(&lab, &all, one).await, one, &own).await;
    let err = err.unwrap_err().to_string();
    assert!(err.contains("cannot remove itself"), "{err}");
    let err = remove(permitted(&lab, &all, one).await, three, &right).await;
    assert!(matches!(err, Err(ActionError::Refused(_))), "{err:?}");
    assert_eq!(count().await, 4);

    let again = permitted(&lab, &all, three).await;
    remove(permitted(&lab, &all, three).await, three, &right)
        .await
        .unwrap();
    assert_eq!(count().await, 3);
    remove(again, three, &right).await.unwrap();
    assert_eq!(count().await, 3);
}

/// One of four members is over its quota. According to all of them, the others are healthy, and it is removed together with its alarm.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_leaves_with_its_alarm() {
    let Some(mut lab) = Lab::new() else { return };
    let alarm = lab.bootstrap_with_a_full_one(&[1, 2, 3], 4).await;
    let full = MemberId(alarm.member.0);
    let all = [1, 2, 3, 4];
    let seen = async || {
        let mut seen = Observation::default();
        for n in all {
            let view = facts::etcd_view(&lab.client(n)).await.ok();
            seen.etcd.insert(node(n), Seen::now(view));
        }
        seen
    };
    eventually(Duration::from_secs(20), "the others are well", async || {
        let quorum = Quorum::of(&seen().await).ok()??;
        (quorum.healthy.len() == 3 && !quorum.healthy.contains(&full)).then_some(())
    })
    .await;

    let change = Change::RemoveMember {
        id: full,
        next: None,
    };
    let machine = machine(&lab);
    let client = lab.client(1);
    for urls in [BTreeSet::from([lab.peer_url(4)]), BTreeSet::new()] {
        let permit = permit(&seen().await, &change, &BTreeSet::new());
        on(&machine, 1, async |work| {
            let state = state::MemberRemoved {
                member: full,
                peer_urls: urls,
            };
            member_removed::remove(work, &client, Some(permit.expect("it may go")), &state).await
        })
        .await
        .unwrap();
        let view: EtcdView = facts::etcd_view(&client).await.expect("it tells");
        assert_eq!(view.raised(), BTreeSet::new());
        client.put(b"small", b"v", SOON).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_are_missed_within_seconds() {
    let Some(mut lab) = Lab::new() else { return };
    let all = [1, 2, 3];
    let url = format!("http://{}:2381", lab.ip(1));
    lab.start(1, "new", &all, &["--listen-metrics-urls", &url]);
    lab.start(2, "new", &all, &[]);
    lab.start(3, "new", &all, &[]);
    for n in all {
        lab.ready(n).await;
    }
    lab.lead(1, &all).await;
    let (two, three) = (id(&lab, 2).await, id(&lab, 3).await);
    let session_cache = facts::SessionCache::default();
    let client = lab.client(1);
    let manifests = facts::etcd_with_metrics(&url);
    let peers = async |expected: &[MemberId], within, what: &str| {
        eventually(Duration::from_secs(within), what, async || {
            let view = facts::etcd_counted(&client, &manifests, &session_cache)
                .await
                .ok()?;
            assert_eq!(view.leader, Some(view.member), "it leads on");
            let seen = view.active_peers.get().expect("they are told").clone();
            (seen == expected.iter().copied().collect()).then_some(())
        })
        .await;
    };
    peers(&[two, three], 5, "both are there").await;
    // etcd keeps the stream open: nothing reports that the other end does not respond.
    lab.freeze(3);
    peers(&[two], 10, "the one that is silent is missed").await;
    lab.thaw(3);
    peers(&[two, three], 10, "it is back").await;
    lab.kill(3);
    peers(&[two], 10, "the one that ended is missed").await;
    lab.start(3, "new", &all, &[]);
    peers(&[two, three], 20, "it started again").await;
    let follower = lab.client(2);
    let view = facts::etcd_counted(&follower, &manifests, &session_cache).await;
    assert!(view.unwrap().active_peers.get().is_err(), "it cannot say");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_node_has_the_data_before_the_kubelet_starts_it() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1, 2, 3], &[]).await;
    let client = lab.client(1);
    let added = eventually(
        Duration::from_secs(20),
        "a learner is accepted",
        async || client.member_add_learner(&lab.peer_url(4), SOON).await.ok(),
    )
    .await;
    let url = format!("http://{}:2381", lab.ip(4));
    let metrics = facts::metrics_address(&facts::etcd_with_metrics(&url)["etcd"]).unwrap();
    let mut flags = lab.flags(4, "existing", &[1, 2, 3, 4]);
    flags.push(format!("--listen-metrics-urls={url}"));
    let tools = crate::system::command::Tools::default();
    let etcd = lab.etcd_folder().join("etcd");
    let data = lab.path("m4");
    // The second time is like after a run that was killed.
    for _ in 0..2 {
        first_start::run(&tools, &etcd, &flags, metrics, &data, |_| {})
            .await
            .unwrap();
        assert!(lab.path("m4/member/wal").exists());
        assert_eq!(facts::etcd_applied(metrics).await, None, "it runs no more");
    }
    let members = client.members(true, SOON).await.unwrap();
    let own = members.iter().find(|member| member.id == added.id);
    assert!(own.is_some_and(|member| member.is_learner), "{members:?}");

    lab.start(4, "existing", &[1, 2, 3, 4], &[]);
    lab.promote(1, &added).await;
    lab.ready(4).await;

    // If etcd cannot start, no data is reported.
    flags.push("--no-such-flag=1".to_owned());
    let err = first_start::run(&tools, &etcd, &flags, metrics, &data, |_| {})
        .await
        .unwrap_err();
    assert!(err.contains("ended with exit code 2"), "{err}");
}
