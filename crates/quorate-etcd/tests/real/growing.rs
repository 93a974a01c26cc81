//! Adding, starting and promoting members.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use quorate_etcd::{ConnectError, EtcdError, MemberId};

use crate::lab::{Lab, SOON, eventually, may_have_applied};

#[tokio::test(flavor = "multi_thread")]
async fn one_grows_to_three_by_learners() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let m1 = lab.client(1);
    let initial_member = &m1.members(true, SOON).await.unwrap()[0];
    assert!(
        initial_member.has_started() && !initial_member.is_learner && initial_member.name == "m1"
    );
    assert_eq!(initial_member.client_urls, [lab.client_url(1)]);

    // The only member is a quorum by itself. It has no peers to be connected to, so the first learner does not have to wait 5 s.
    let added = m1.member_add_learner(&lab.peer_url(2), SOON).await.unwrap();
    assert!(added.is_learner && !added.has_started());
    let early = m1.member_promote(added.id, SOON).await.unwrap_err();
    assert!(matches!(early, EtcdError::LearnerNotReady), "{early:?}");
    assert!(!may_have_applied(&early));
    let second = m1
        .member_add_learner(&lab.peer_url(3), SOON)
        .await
        .unwrap_err();
    assert!(matches!(second, EtcdError::TooManyLearners), "{second:?}");
    // etcd checks the peer URL before it counts the learners.
    let twice = m1
        .member_add_learner(&lab.peer_url(2), SOON)
        .await
        .unwrap_err();
    assert!(matches!(twice, EtcdError::PeerUrlExists), "{twice:?}");

    let before_m2 = Instant::now();
    lab.start(2, "existing", &[1, 2], &[]);
    let m2 = lab.client(2);
    let status = eventually(
        Duration::from_secs(20),
        "the learner knows the leader",
        || async { m2.status(SOON).await.ok().filter(|s| s.leader.is_some()) },
    )
    .await;
    assert!(status.is_learner && status.member_id == added.id);
    for answer in [
        m2.members(false, SOON).await.err(),
        m2.members(true, SOON).await.err(),
        m2.get(b"a", SOON).await.err(),
        m2.alarms(SOON).await.err(),
    ] {
        assert!(
            matches!(answer, Some(EtcdError::IsLearner { .. })),
            "{answer:?}"
        );
    }
    m1.put(b"a", b"1", SOON).await.unwrap();
    eventually(SOON, "the learner has the key", || async {
        m2.get_local(b"a", SOON).await.unwrap()
    })
    .await;
    // An entry that changes nothing still advances the log. A member that has it is connected now.
    let before = m1.status(SOON).await.unwrap();
    assert!(!m1.delete(b"nothing", SOON).await.unwrap());
    let after = m1.status(SOON).await.unwrap();
    assert!(after.raft_index > before.raft_index && after.revision == before.revision);
    eventually(SOON, "the learner has the entry", || async {
        let there = m2.status(SOON).await.ok()?;
        (there.raft_index >= after.raft_index && there.leader == after.leader).then_some(())
    })
    .await;
    lab.promote(1, &added).await;
    let again = m1.member_promote(added.id, SOON).await.unwrap_err();
    assert!(matches!(again, EtcdError::NotALearner), "{again:?}");
    // The leader tracks no progress for an unknown ID. etcd checks that before anything else.
    let outsider = m1.member_promote(MemberId(7), SOON).await.unwrap_err();
    assert!(
        matches!(outsider, EtcdError::MemberNotFound),
        "{outsider:?}"
    );

    // Two voters: etcd refuses the next member until they have been connected for 5 s.
    let third = lab.add_learner(1, 3).await;
    let accepted_after = before_m2.elapsed();
    assert!(
        accepted_after >= Duration::from_secs(5),
        "etcd accepted a member {accepted_after:?} after the second voter was started"
    );
    lab.start(3, "existing", &[1, 2, 3], &[]);
    lab.promote(1, &third).await;
    // The third member applies its own promotion after the leader does.
    lab.ready(3).await;
    eventually(SOON, "m3 knows that it is a voter", || async {
        let status = lab.client(3).status(SOON).await.ok()?;
        (!status.is_learner).then_some(())
    })
    .await;

    let members = lab.client(3).members(true, SOON).await.unwrap();
    assert_eq!(members.len(), 3);
    assert!(members.iter().all(|m| !m.is_learner));
}

/// Asks m1 to add `n` until it refuses because too few members are connected. It notices a loss only some time after the kill.
///
/// m1 has to be the leader. A follower may respond before the leader has applied a change, and until then the leader drops the next one silently.
async fn refused_as_unhealthy(lab: &Lab, n: u8) -> EtcdError {
    let m1 = lab.client(1);
    eventually(Duration::from_secs(20), "etcd notices the loss", || async {
        match m1.member_add_learner(&lab.peer_url(n), SOON).await {
            Err(refused @ EtcdError::UnhealthyCluster) => Some(refused),
            Ok(early) => {
                m1.member_remove(early.id, SOON).await.unwrap();
                None
            }
            // The ID of a member that was removed in this second.
            Err(EtcdError::MemberNotFound) => None,
            Err(err) => panic!("{err:?}"),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_needs_a_majority_of_the_larger_cluster() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1, 2, 3], &[]).await;
    lab.lead(1, &[1, 2, 3]).await;
    let m1 = lab.client(1);
    // All three have been connected for 5 s, so etcd accepts the learner. The test removes it again.
    let learner = eventually(Duration::from_secs(20), "a learner is accepted", || async {
        m1.member_add_learner(&lab.peer_url(6), SOON).await.ok()
    })
    .await;
    m1.member_remove(learner.id, SOON).await.unwrap();
    // Of four members (three and the new one, which counts as down) two are connected, but three are needed.
    lab.kill(3);
    let refused = refused_as_unhealthy(&lab, 5).await;
    assert!(!may_have_applied(&refused));
}

#[tokio::test(flavor = "multi_thread")]
async fn five_with_one_down_still_take_a_member() {
    let Some(mut lab) = Lab::new() else { return };
    let all = [1, 2, 3, 4, 5];
    lab.bootstrap(&all, &[]).await;
    lab.lead(1, &all).await;
    lab.kill(5);
    let m1 = lab.client(1);
    // Of six members four are connected, which is a majority. Up to 3.6.10 and 3.5.29 etcd required all of them.
    let learner = eventually(Duration::from_secs(20), "a learner is accepted", || async {
        m1.member_add_learner(&lab.peer_url(6), SOON).await.ok()
    })
    .await;
    assert!(learner.is_learner);
    m1.member_remove(learner.id, SOON).await.unwrap();
    lab.kill(4);
    // Now only three of six are connected.
    refused_as_unhealthy(&lab, 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_learner_is_promoted_and_takes_the_quorum_with_it() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let m1 = lab.client(1);
    let added = m1.member_add_learner(&lab.peer_url(2), SOON).await.unwrap();
    lab.start(2, "existing", &[1, 2], &[]);
    lab.ready(2).await;
    let target = m1.status(SOON).await.unwrap().raft_applied_index;
    let m2 = lab.client(2);
    eventually(SOON, "the learner is in sync", || async {
        m2.status(SOON)
            .await
            .ok()
            .filter(|s| s.raft_applied_index >= target)
    })
    .await;
    lab.kill(2);
    // etcd checks how much of the log the learner has confirmed, not whether it is running.
    m1.member_promote(added.id, SOON).await.unwrap();
    let lost = m1
        .put(b"a", b"1", Duration::from_secs(3))
        .await
        .unwrap_err();
    assert!(matches!(lost, EtcdError::Deadline { .. }), "{lost:?}");
    assert!(may_have_applied(&lost));
    eventually(SOON, "the first member steps down", || async {
        m1.status(SOON).await.ok().filter(|s| s.leader.is_none())
    })
    .await;
    // The quorum returns only when the other voter is started.
    lab.start(2, "existing", &[1, 2], &[]);
    eventually(Duration::from_secs(20), "writes work again", || async {
        m1.put(b"b", b"1", SOON).await.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_node_names_exactly_the_members() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let m1 = lab.client(1);
    let added = m1.member_add_learner(&lab.peer_url(4), SOON).await.unwrap();
    for (members, last_words) in [
        (&[1, 3, 4][..], "member count is unequal"),
        (&[3, 4], "cannot fetch cluster info from peer urls"),
        (&[1, 2], "couldn't find local name"),
    ] {
        // The data directory stays empty, so a later start with the correct members can use it.
        lab.start(4, "existing", members, &[]);
        lab.ended(4, Duration::from_secs(30)).await;
        assert!(
            lab.log(4).contains(last_words),
            "{members:?}: {}",
            lab.log(4)
        );
    }
    lab.start(4, "existing", &[1, 4], &[]);
    lab.promote(1, &added).await;

    // With `new` the member bootstraps a cluster with its own ID. The other members refuse to communicate with it, and it never serves clients.
    let stray = eventually(Duration::from_secs(20), "a learner is accepted", || async {
        m1.member_add_learner(&lab.peer_url(5), SOON).await.ok()
    })
    .await;
    lab.start(5, "new", &[1, 4, 5], &[]);
    eventually(Duration::from_secs(20), "m5 meets the others", || async {
        lab.log(5).contains("cluster ID mismatch").then_some(())
    })
    .await;
    let err = lab.client(5).status(SOON).await.unwrap_err();
    assert!(
        matches!(
            err,
            EtcdError::Unreachable {
                source: ConnectError::Silent { .. },
                ..
            }
        ),
        "{err:?}"
    );
    let early = m1.member_promote(stray.id, SOON).await.unwrap_err();
    assert!(matches!(early, EtcdError::LearnerNotReady), "{early:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn within_one_second_an_id_comes_back() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let m1 = lab.client(1);
    let url = lab.peer_url(2);
    // The same URL and the same second hash to the ID that was just removed, and a removed ID cannot be used again. A member is accepted only
    // in a later second than the one before it.
    let removed = RefCell::new(Vec::new());
    let refusal = eventually(Duration::from_secs(20), "an ID comes back", || async {
        let member = match m1.member_add_learner(&url, SOON).await {
            Ok(member) => member,
            Err(err) => return Some(err),
        };
        assert!(!removed.borrow().contains(&member.id), "{member:?}");
        m1.member_remove(member.id, SOON).await.unwrap();
        removed.borrow_mut().push(member.id);
        None
    })
    .await;
    assert!(matches!(refusal, EtcdError::MemberNotFound), "{refusal:?}");
    assert!(!removed.borrow().is_empty());
    let later = eventually(SOON, "the second is over", || async {
        m1.member_add_learner(&url, SOON).await.ok()
    })
    .await;
    assert!(later.is_learner && !removed.borrow().contains(&later.id));
}
