//! Checks of the remaining members. A membership change depends on them, so each one is judged. The state of the member that leaves does not matter.

use std::collections::BTreeSet;

use super::versions::{self, Doing};
use crate::{
    MemberId, NodeName, Observation,
    derived::{health::host_of, quorum::Quorum},
    intent::Acceptance,
    observation::{EtcdView, HostFacts},
    refusal::Refusal,
};

/// Number of log entries that a member may be behind. etcd itself rejects writes on a member that has 5000 committed entries left to apply
/// (`maxGapBetweenApplyAndCommitIndex`). Smaller differences only show that two members were not observed at the same time.
pub const RAFT_LAG_MAX: u64 = 5000;

/// Maximum size of a database, in percent of its quota. A joining member receives the whole database, and at the quota etcd rejects all writes.
pub const QUOTA_PERCENT_MAX: u64 = 90;

/// Minimum free space on a member's disk, in bytes. The snapshot for a joining member is as large as the database, whose default quota is 2 GiB.
pub const DISK_FREE_MIN: u64 = 2 << 30;

/// Time limit for 99 of 100 syncs of the log, in milliseconds. etcd recommends 10. Above half of the election timeout of 1000, a leader may lose its
/// followers because of one slow write. The limit is a bucket bound of etcd's histogram, and these are powers of two: a limit between two bounds
/// could not be checked.
pub const FSYNC_P99_MS_MAX: u64 = 512;

/// Minimum number of syncs from which their times say something about the disk. One in a hundred is then ten syncs, while a single pause delays one
/// or two. An API server causes that many syncs within minutes.
pub const FSYNCS_MIN: u32 = 1000;

/// Judges every observed voter except `leaving`. Whether enough voters are healthy is checked elsewhere.
pub(super) fn judge(
    seen: &Observation,
    quorum: &Quorum,
    leaving: Option<MemberId>,
    doing: Doing,
    accepted: &BTreeSet<Acceptance>,
) -> Result<(), Refusal> {
    // An alarm without a member (ID 0) concerns all members.
    let of_others = |(_, member): &&(String, MemberId)| Some(*member) != leaving;
    if let Some((alarm, member)) = quorum.alarms.iter().find(of_others) {
        return Err(Refusal::AlarmRaised {
            alarm: alarm.clone(),
            member: *member,
            has_left: quorum.has_left(*member),
        });
    }
    let found = findings_of_all(seen, quorum, leaving, doing);
    match found.into_iter().find(|one| !one.accepted(accepted)) {
        Some(refusal) => Err(refusal),
        None => Ok(()),
    }
}

/// Findings that would hold back any voter except the third one.
pub(super) fn passed_over(seen: &Observation, quorum: &Quorum) -> Vec<Refusal> {
    let hold_back = findings_of_all(seen, quorum, None, Doing::AddingThird);
    let mut found = findings_of_all(seen, quorum, None, Doing::Adding);
    found.retain(|one| !hold_back.contains(one));
    found
}

fn findings_of_all(
    seen: &Observation,
    quorum: &Quorum,
    leaving: Option<MemberId>,
    doing: Doing,
) -> Vec<Refusal> {
    let views: Vec<&EtcdView> = seen
        .etcd
        .values()
        .filter_map(|view| view.get().ok()?.as_ref())
        .collect();
    let index_max = views
        .iter()
        .filter(|view| quorum.healthy.contains(&view.member))
        .map(|view| view.raft_index)
        .max()
        .unwrap_or_default();
    let mut found = Vec::new();
    for view in views {
        let id = view.member;
        let Some(member) = quorum.members.get(&id) else {
            continue;
        };
        if Some(id) == leaving || member.learner {
            continue;
        }
        let Some(node) = host_of(seen, id, member) else {
            continue;
        };
        let facts = seen.host(&node).ok();
        found.extend(findings(&node, view, facts, index_max, doing));
    }
    found
}

fn findings(
    node: &NodeName,
    view: &EtcdView,
    facts: Option<&HostFacts>,
    index_max: u64,
    doing: Doing,
) -> Vec<Refusal> {
    let mut found = Vec::new();
    let node = || node.clone();
    let third = doing == Doing::AddingThird;
    let behind = index_max.saturating_sub(view.raft_applied);
    if behind > RAFT_LAG_MAX && !third {
        found.push(Refusal::RaftLags {
            node: node(),
            behind,
            allowed: RAFT_LAG_MAX,
        });
    }
    found.extend(near_quota(&node(), view).filter(|_| !third));
    found.extend(facts.and_then(|facts| disk_full(&node(), facts)));
    // Without etcd's metrics the speed of the disk is unknown. That alone must not prevent the repair of a cluster.
    if let Ok(p99_ms) = view.fsync_p99_ms.get()
        && *p99_ms > FSYNC_P99_MS_MAX
        && !third
    {
        found.push(Refusal::DiskSlow {
            node: node(),
            p99_ms: *p99_ms,
            allowed_ms: FSYNC_P99_MS_MAX,
        });
    }
    if let Some(why) = versions::known_bad("etcd", &view.version, doing) {
        found.push(Refusal::KnownBadVersion {
            node: node(),
            component: "etcd".into(),
            version: view.version.clone(),
            why: why.into(),
        });
    }
    found
}

/// The refusal for a database that has reached [`QUOTA_PERCENT_MAX`].
pub(crate) fn near_quota(node: &NodeName, view: &EtcdView) -> Option<Refusal> {
    let (bytes, quota) = (view.db_bytes, view.db_quota_bytes);
    (quota > 0 && bytes >= quota / 100 * QUOTA_PERCENT_MAX).then(|| Refusal::NearQuota {
        node: node.clone(),
        bytes,
        quota,
        percent_max: QUOTA_PERCENT_MAX,
    })
}

/// The refusal for a disk that has less than [`DISK_FREE_MIN`] free for etcd.
pub(super) fn disk_full(node: &NodeName, facts: &HostFacts) -> Option<Refusal> {
    let free = free_for_etcd(facts).filter(|free| *free < DISK_FREE_MIN)?;
    Some(Refusal::DiskFull {
        node: node.clone(),
        free,
        needed: DISK_FREE_MIN,
    })
}

/// Free space on the file system that has etcd's data, in bytes. This is often a separate disk. Older reports do not contain the value; for those,
/// the free space of `/var/lib` is used.
pub(crate) fn free_for_etcd(facts: &HostFacts) -> Option<u64> {
    match facts.etcd_free_bytes.get() {
        Ok(Some(free)) => Some(*free),
        Ok(None) => Some(facts.machine.get().ok()?.disk_free_bytes),
        Err(_) => None,
    }
}

/// Free space that a host needs to store a snapshot of a database of that size, in bytes.
pub fn needed_for_snapshot(db_bytes: u64, eviction_bytes: u64) -> u64 {
    db_bytes.saturating_add(snapshot_reserve(db_bytes, eviction_bytes))
}

/// Space that must stay free after a snapshot, in bytes, if the kubelet evicts pods below `eviction_bytes`. A snapshot that takes less than 1 % of
/// the free space is not what fills the disk: refusing it would only leave the cluster without a backup.
pub fn snapshot_reserve(db_bytes: u64, eviction_bytes: u64) -> u64 {
    eviction_bytes
        .min(db_bytes.saturating_mul(100))
        .max(DISK_FREE_MIN)
}
