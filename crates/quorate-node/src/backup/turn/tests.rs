//! Tests the turn with real etcd processes.

use std::{
    cell::{Cell, RefCell},
    process::Command,
};

use futures_util::future::join_all;

use super::*;
use crate::{
    backup::take::{count_and_save, has_content},
    lab::{Lab, SOON, eventually},
};

const ALL: [u8; 3] = [1, 2, 3];

/// A test that waits for a holder by mistake fails after this time.
const SHORT: Limits = Limits {
    wait: Duration::from_secs(20),
    ..LIMITS
};

/// Node `n` asks its own member.
async fn take(lab: &Lab, n: u8, limits: Limits) -> Result<Turn, NoTurn> {
    let node = format!("cp-{n}").parse().unwrap();
    Turn::take(&lab.client(n), &node, limits, &|_| {}).await
}

/// The values of all turns that member `n` has.
async fn holders(lab: &Lab, n: u8) -> Vec<String> {
    let found = lab.client(n).get_prefix(b"/quorate/", 9, SOON).await;
    let entries = found.unwrap().entries.into_iter();
    entries
        .map(|entry| String::from_utf8(entry.value).unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_start_together_take_turns() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&ALL, &[]).await;
    let busy = Cell::new(false);
    join_all(ALL.map(async |n| {
        let turn = take(&lab, n, SHORT).await.unwrap();
        assert!(!busy.replace(true), "two nodes have the turn");
        sleep(POLL_EVERY * 2).await;
        assert_eq!(holders(&lab, n).await, [format!("cp-{n}")]);
        busy.set(false);
        turn.release(&|_| {}).await;
    }))
    .await;
    assert_eq!(holders(&lab, 1).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_keeps_the_turn_until_it_dies() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&ALL, &[]).await;
    // A follower forwards renewals to the leader.
    lab.lead(3, &ALL).await;
    let turn = take(&lab, 1, Limits { ttl_s: 3, ..SHORT }).await.unwrap();
    let wait = Duration::from_secs(6);
    let refused = take(&lab, 2, Limits { wait, ..SHORT }).await;
    assert!(matches!(refused, Err(NoTurn::Busy(_))), "{refused:?}");

    let lease = turn.lease;
    drop(turn);
    let _next = take(&lab, 2, SHORT).await.unwrap();
    assert_eq!(holders(&lab, 2).await, ["cp-2"]);
    assert!(!lab.client(1).lease_renew(lease, SOON).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_holder_loses_the_turn_and_cannot_release_the_next_one() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let stuck = take(&lab, 1, SHORT).await.unwrap();
    let (holder, lines) = (Duration::from_secs(1), RefCell::new(Vec::new()));
    let say = |line: &str| lines.borrow_mut().push(line.to_owned());
    let (etcd, node) = (lab.client(1), "cp-2".parse().unwrap());
    let next = Turn::take(&etcd, &node, Limits { holder, ..SHORT }, &say).await;
    let _next = next.unwrap();
    assert_eq!(
        *lines.borrow(),
        [
            "waiting for the backup of cp-1",
            "cp-1 does not finish: taking its turn",
            "this node has the turn"
        ]
    );
    stuck.release(&|_| {}).await;
    assert_eq!(holders(&lab, 1).await, ["cp-2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_turn_in_a_restored_snapshot_does_not_block() {
    let Some(mut lab) = Lab::new() else { return };
    let etcdutl = lab.etcd_folder().join("etcdutl");
    if !etcdutl.exists() && std::env::var("CI").as_deref() != Ok("true") {
        eprintln!("SKIPPED: there is no etcdutl beside etcd");
        return;
    }
    lab.bootstrap(&[1], &[]).await;
    let ttl_s = 600;
    let _turn = take(&lab, 1, Limits { ttl_s, ..SHORT }).await.unwrap();
    let snapshot = lab.path("snapshot");
    count_and_save(&lab.client(1), &snapshot).await.unwrap();

    // The same name and address: only the token differs.
    lab.kill(1);
    std::fs::rename(lab.path("m1"), lab.path("m1.before")).unwrap();
    let restored = Command::new(etcdutl)
        .args(["snapshot", "restore", "--name=m1"])
        .arg("--initial-cluster-token=restored")
        .args(["--initial-cluster", &lab.initial_cluster(&[1])])
        .args(["--initial-advertise-peer-urls", &lab.peer_url(1)])
        .arg("--data-dir")
        .args([lab.path("m1"), snapshot])
        .output()
        .expect("etcdutl is beside etcd");
    assert!(restored.status.success(), "{restored:?}");
    lab.bootstrap(&[1], &[]).await;
    let _next = take(&lab, 1, SHORT).await.unwrap();
    assert_eq!(holders(&lab, 1).await, ["cp-1", "cp-1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_database_gives_a_snapshot_and_no_turn() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap_with_a_full_one(&[], 1).await;
    let refused = take(&lab, 1, SHORT).await;
    let is_full = matches!(refused, Err(NoTurn::Etcd(EtcdError::NoSpace)));
    assert!(is_full, "{refused:?}");
    let (etcd, path) = (lab.client(1), lab.path("snapshot"));
    count_and_save(&etcd, &path).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_quorum_gives_a_snapshot_and_no_turn() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&ALL, &[]).await;
    let etcd = lab.client(1);
    let revision = etcd.put(b"key", b"value", SOON).await.unwrap();
    lab.kill(2);
    lab.kill(3);
    eventually(SOON * 4, "it has no leader", async || {
        etcd.status(SOON).await.ok()?.leader.is_none().then_some(())
    })
    .await;
    let errors = Duration::ZERO;
    let refused = take(&lab, 1, Limits { errors, ..SHORT }).await;
    assert!(matches!(refused, Err(NoTurn::Etcd(_))), "{refused:?}");
    let (mut content, _) = count_and_save(&etcd, &lab.path("snapshot")).await.unwrap();
    assert_eq!((content.revision, content.keys), (revision, 1));
    assert!(has_content(&etcd, &content).await.unwrap());
    content.keys = 2;
    let error = has_content(&etcd, &content).await.unwrap_err();
    assert!(error.to_string().contains("etcd had 2 keys"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compaction_after_the_count_is_no_damage() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let etcd = lab.client(1);
    let (content, _) = count_and_save(&etcd, &lab.path("snapshot")).await.unwrap();
    let revision = etcd.put(b"key", b"value", SOON).await.unwrap();
    etcd.compact(revision, SOON).await.unwrap();
    assert!(!has_content(&etcd, &content).await.unwrap());
}
