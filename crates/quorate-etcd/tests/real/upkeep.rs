//! Leadership, keys, alarms and snapshots.

use std::process::Command;
use std::time::Duration;

use quorate_etcd::{AlarmKind, EtcdError, MemberId};

use crate::lab::{Lab, SOON, eventually, may_have_applied};

#[tokio::test(flavor = "multi_thread")]
async fn leadership_moves_only_from_the_leader_to_a_voter() {
    let Some(mut lab) = Lab::new() else { return };
    let all = [1, 2, 3];
    lab.bootstrap(&all, &[]).await;
    let leader = lab.leader(&all).await;
    let other = all
        .into_iter()
        .find(|n| *n != leader)
        .expect("three members");
    let target = lab.client(other).status(SOON).await.unwrap().member_id;
    let not_leader = lab
        .client(other)
        .move_leader(target, SOON)
        .await
        .unwrap_err();
    assert!(matches!(not_leader, EtcdError::NotLeader), "{not_leader:?}");
    let outsider = lab
        .client(leader)
        .move_leader(MemberId(7), SOON)
        .await
        .unwrap_err();
    assert!(matches!(outsider, EtcdError::BadTransferee), "{outsider:?}");
    lab.client(leader).move_leader(target, SOON).await.unwrap();
    assert_eq!(lab.leader(&all).await, other);
    let moved = lab.client(other).status(SOON).await.unwrap();
    assert_eq!(moved.leader, Some(moved.member_id));

    let before = lab.client(1).put(b"k", b"v", SOON).await.unwrap();
    for n in all {
        let client = lab.client(n);
        let keys = eventually(SOON, "it has the revision", || async {
            client.count_local(before, SOON).await.ok()
        })
        .await;
        assert_eq!(
            (keys, client.keys(b"k", SOON).await.unwrap()),
            (1, vec![b"k".to_vec()])
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let m1 = lab.client(1);
    assert_eq!(m1.get(b"/a/1", SOON).await.unwrap(), None);
    let mut revisions = Vec::new();
    for n in 1..=5 {
        revisions.push(
            m1.put(format!("/a/{n}").as_bytes(), b"v", SOON)
                .await
                .unwrap(),
        );
    }
    m1.put(b"/a0", b"outside", SOON).await.unwrap();
    let found = m1.get(b"/a/2", SOON).await.unwrap().unwrap();
    assert_eq!(
        (found.value.as_slice(), found.mod_revision, found.version),
        (&b"v"[..], revisions[1], 1)
    );
    let page = m1.get_prefix(b"/a/", 2, SOON).await.unwrap();
    assert_eq!((page.entries.len(), page.count, page.more), (2, 5, true));
    assert_eq!(m1.get_prefix(b"", 100, SOON).await.unwrap().count, 6);
    assert!(m1.delete(b"/a/1", SOON).await.unwrap());
    assert!(!m1.delete(b"/a/1", SOON).await.unwrap());
    assert_eq!(m1.delete_prefix(b"/a/", SOON).await.unwrap(), 4);
    assert_eq!(
        m1.get_prefix(b"/", 100, SOON).await.unwrap().entries[0].key,
        b"/a0"
    );
    // Just above the limit of 1.5 MiB etcd refuses the request. Above 2 MiB gRPC does.
    for bytes in [(3 << 20) / 2 + 1000, 2 << 20, 3 << 20] {
        let large = m1.put(b"large", &vec![0; bytes], SOON).await.unwrap_err();
        assert!(
            matches!(large, EtcdError::RequestTooLarge),
            "{bytes} bytes: {large:?}"
        );
        assert!(!may_have_applied(&large));
    }
    m1.put(b"large", &vec![0; 1 << 20], SOON).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_rings_an_alarm_until_it_is_disarmed() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &["--quota-backend-bytes", "2000000"])
        .await;
    let m1 = lab.client(1);
    assert_eq!(m1.alarms(SOON).await.unwrap(), []);
    assert_eq!(m1.status(SOON).await.unwrap().db_size_quota, 2_000_000);
    let value = vec![7; 100_000];
    let mut written = 0;
    let full = loop {
        match m1
            .put(format!("/fill/{written}").as_bytes(), &value, SOON)
            .await
        {
            Ok(_) => written += 1,
            Err(err) => break err,
        }
        // etcd compares the size at the last commit to disk, which is up to 100 ms old.
        assert!(written < 1000, "100 MB fit into 2 MB");
    };
    let crossing = format!("/fill/{written}").into_bytes();
    assert!(matches!(full, EtcdError::NoSpace), "{full:?}");
    eprintln!(
        "the write that was refused for space was applied: {}",
        m1.get(&crossing, SOON).await.unwrap().is_some()
    );
    let alarm = eventually(SOON, "the alarm rings", || async {
        m1.alarms(SOON).await.unwrap().first().copied()
    })
    .await;
    let status = m1.status(SOON).await.unwrap();
    assert_eq!(
        (alarm.member, alarm.kind),
        (status.member_id, AlarmKind::NoSpace)
    );
    assert_eq!(status.errors.len(), 1, "{:?}", status.errors);
    assert!(status.errors[0].contains("NOSPACE"), "{:?}", status.errors);
    let refused = m1.put(b"small", b"v", SOON).await.unwrap_err();
    assert!(matches!(refused, EtcdError::NoSpace), "{refused:?}");
    // Reads and deletes still work.
    assert!(m1.delete_prefix(b"/fill", SOON).await.unwrap() >= written);
    m1.alarm_disarm(alarm, SOON).await.unwrap();
    assert_eq!(m1.alarms(SOON).await.unwrap(), []);
    m1.defragment(Duration::from_secs(30)).await.unwrap();
    let after = m1.status(SOON).await.unwrap();
    assert!(
        after.errors.is_empty() && after.db_size_in_use <= after.db_size,
        "{after:?}"
    );
}

/// The alarm of one member appears in the status of all, and remains after the member is removed.
#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_is_told_by_everybody_and_outlives_its_member() {
    let Some(mut lab) = Lab::new() else { return };
    let alarm = lab.bootstrap_with_a_full_one(&[1, 2], 3).await;
    for n in [1, 2, 3] {
        let repeated = eventually(SOON, "its status has the alarm", || async {
            let status = lab.client(n).status(SOON).await.ok()?;
            (!status.errors.is_empty()).then_some(status.errors)
        })
        .await;
        let words: Vec<&str> = repeated[0].split_whitespace().collect();
        let member = format!("memberID:{}", alarm.member.0);
        assert_eq!(words, [&member, "alarm:NOSPACE"], "of m{n}");
    }
    // A request that is forwarded to a removed leader is never answered.
    lab.lead(1, &[1, 2, 3]).await;
    let m1 = lab.client(1);
    let left = eventually(Duration::from_secs(20), "it is removed", || async {
        m1.member_remove(alarm.member, SOON).await.ok()
    })
    .await;
    assert_eq!(left.len(), 2);
    assert_eq!(m1.alarms(SOON).await.unwrap(), [alarm]);
    let refused = m1.put(b"small", b"v", SOON).await.unwrap_err();
    assert!(matches!(refused, EtcdError::NoSpace), "{refused:?}");
    m1.alarm_disarm(alarm, SOON).await.unwrap();
    assert_eq!(m1.alarms(SOON).await.unwrap(), []);
    m1.put(b"small", b"v", SOON).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_proves_itself_and_restores() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let m1 = lab.client(1);
    for n in 0..200 {
        m1.put(format!("/s/{n:03}").as_bytes(), &vec![b'x'; 5_000], SOON)
            .await
            .unwrap();
    }
    let mut bytes = Vec::new();
    let mut parts = m1.snapshot(SOON, SOON).await.unwrap();
    while let Some(part) = parts.next().await.unwrap() {
        bytes.extend_from_slice(&part);
        assert!(bytes.len() as u64 <= parts.total().unwrap());
    }
    let sum = parts.sum().unwrap();
    assert_eq!(parts.total(), Some(sum.bytes));
    assert_eq!(sum.bytes, bytes.len() as u64);
    assert_eq!(sum.sha256, bytes[bytes.len() - 32..]);
    assert!(sum.storage_version.starts_with("3.6"), "{sum:?}");

    let etcdutl = lab.etcd_folder().join("etcdutl");
    if !etcdutl.exists() {
        assert!(
            std::env::var("CI").as_deref() != Ok("true"),
            "no etcdutl beside etcd"
        );
        eprintln!("SKIPPED: restoring the snapshot, for there is no etcdutl beside etcd");
        return;
    }
    std::fs::write(lab.path("snapshot.db"), &bytes).unwrap();
    let restored = Command::new(etcdutl)
        .args(["snapshot", "restore"])
        .arg(lab.path("snapshot.db"))
        .arg("--data-dir")
        .arg(lab.path("m2"))
        .args([
            "--name",
            "m2",
            "--initial-cluster",
            &lab.initial_cluster(&[2]),
            "--initial-advertise-peer-urls",
            &lab.peer_url(2),
        ])
        .output()
        .unwrap();
    assert!(
        restored.status.success(),
        "{}",
        String::from_utf8_lossy(&restored.stderr)
    );
    lab.bootstrap(&[2], &[]).await;
    assert_eq!(
        lab.client(2)
            .get_prefix(b"/s/", 1, SOON)
            .await
            .unwrap()
            .count,
        200
    );
}
