//! A restore as data: what all its hosts agree on, and how far one host is. `docs/contributing/design/restore.md` has the reasons.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{NodeName, primitives::address::Peer};

/// One attempt to replace etcd's data by a snapshot. Two attempts with the same snapshot are different clusters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// SHA-256 of the snapshot, hex.
    pub snapshot: String,
    /// The first revision of the restored cluster. It also identifies the attempt.
    pub revision: u64,
    /// The members of the restored cluster.
    pub members: BTreeSet<Peer>,
    /// Control-plane nodes from before the restore that the cluster file no longer has.
    pub former: BTreeSet<NodeName>,
    /// The snapshot is the last state of a cluster without quorum. It is outdated as soon as that quorum returns.
    pub recovers: bool,
    /// Control-plane nodes that join the members as learners, once the API serves.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub joining: BTreeSet<NodeName>,
}

/// More writes per second than any etcd accepts.
const REVISIONS_PER_S: u64 = 100_000;

/// 2026-01-01, in seconds since 1970. Counted from here, revisions stay exact as JSON numbers for over 2,000 years.
const EPOCH_S: u64 = 1_767_225_600;

/// The age that is assumed for a backup from the future, which has a wrong clock.
const AGE_MIN_S: u64 = 10;

impl Restore {
    /// A revision above all that any client has seen. A fixed distance from the snapshot is not enough: a second restore of the same snapshot would
    /// hand out the revisions of the first one again. So the revision follows the clock.
    pub fn first_revision(snapshot_revision: u64, created_s: u64, now_s: u64) -> u64 {
        let age_s = now_s.saturating_sub(created_s).max(AGE_MIN_S);
        let by_clock = now_s.saturating_sub(EPOCH_S) * REVISIONS_PER_S;
        by_clock.max(snapshot_revision.saturating_add(age_s * REVISIONS_PER_S))
    }

    /// etcd's cluster token. Members with different tokens reject each other.
    pub fn token(&self) -> String {
        format!("quorate-restore-{}", self.revision)
    }

    /// The names of the members.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.members.iter().map(|peer| &peer.name)
    }
}

/// How far a host is in a restore. No host enters a phase before all members have completed the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RestorePhase {
    /// The restored data is beside the current data.
    Staged,
    /// The control plane has stopped, and does not start at boot.
    Stopped,
    /// The restored data has replaced the previous data.
    Installed,
    /// The member may have voted in the restored cluster.
    Started,
    /// The member serves, and the other nodes join it.
    Joining,
    /// Nothing is left to do.
    Finished,
}

impl fmt::Display for RestorePhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Staged => "staged",
            Self::Stopped => "stopped",
            Self::Installed => "installed",
            Self::Started => "started",
            Self::Joining => "joining",
            Self::Finished => "finished",
        })
    }
}

/// The last restore in which a host took part.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreRecord {
    /// The restore.
    pub restore: Restore,
    /// The last phase that the host has completed.
    pub phase: RestorePhase,
    /// This restore, or an unfinished one before it, keeps the kubelet from starting.
    pub blocks_kubelet: bool,
}

impl RestoreRecord {
    /// Whether the restore has interrupted the cluster and is not finished.
    pub fn is_unfinished(&self) -> bool {
        self.blocks_kubelet || matches!(self.phase, RestorePhase::Started | RestorePhase::Joining)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_grow_whichever_backup_is_restored() {
        let start_s = EPOCH_S + 30_000_000;
        // Each minute: a backup, 10,000 writes per second, and a restore of the oldest or the newest backup.
        for initial in [5, 4_000_000_000_000_000] {
            let mut revision = initial;
            let mut backups = Vec::new();
            for minute in 0..20 {
                let now_s = start_s + minute * 60;
                backups.push((revision, now_s));
                revision += 600_000;
                let index = if minute % 3 == 0 {
                    0
                } else {
                    backups.len() - 1
                };
                let (snapshot, created_s) = backups[index];
                let restored = Restore::first_revision(snapshot, created_s, now_s + 60);
                assert!(restored > revision, "minute {minute}");
                assert!(restored < 1 << 53);
                revision = restored;
            }
        }
    }
}
