//! The state and maintenance of one member: status, alarms, leadership, hashes, defragmentation.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::wire;
use crate::{Client, ClusterId, EtcdError, MemberId};

/// A member's own status. The member needs no others to report it, so this works even if it is disconnected from them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The member that responded.
    pub member_id: MemberId,
    /// The ID of its cluster.
    pub cluster_id: ClusterId,
    /// The revision of its key-value store.
    pub revision: i64,
    /// Its version, such as `3.6.16`.
    pub version: String,
    /// The version of its storage format, such as `3.6.0`. Empty before 3.6.
    pub storage_version: String,
    /// The size of the database file, in bytes.
    pub db_size: u64,
    /// How much of the file is in use, in bytes. [`Client::defragment`] frees the rest.
    pub db_size_in_use: u64,
    /// The quota: the size at which the member stops accepting writes, in bytes. 0 before 3.6.
    pub db_size_quota: u64,
    /// The current leader. `None` if the member knows none.
    pub leader: Option<MemberId>,
    /// The last log index that it knows to be committed.
    pub raft_index: u64,
    /// The last log index that it has applied.
    pub raft_applied_index: u64,
    /// Its current election term.
    pub raft_term: u64,
    /// Its errors: `etcdserver: no leader` and the active alarms.
    pub errors: Vec<String>,
    /// Whether it is a learner, which has no vote.
    pub is_learner: bool,
}

/// The type of an alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AlarmKind {
    /// The member's database has reached its quota. The cluster refuses all writes except deletes.
    NoSpace,
    /// The member's data differs from that of the others.
    Corrupt,
    /// An alarm that this version does not know.
    Unknown(i32),
}

impl AlarmKind {
    fn number(self) -> i32 {
        match self {
            AlarmKind::NoSpace => 1,
            AlarmKind::Corrupt => 2,
            AlarmKind::Unknown(n) => n,
        }
    }
}

impl fmt::Display for AlarmKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AlarmKind::NoSpace => f.write_str("NOSPACE"),
            AlarmKind::Corrupt => f.write_str("CORRUPT"),
            AlarmKind::Unknown(n) => write!(f, "alarm {n}"),
        }
    }
}

/// An alarm. It applies to the whole cluster until it is disarmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alarm {
    /// The member that raised it.
    pub member: MemberId,
    /// Its type.
    pub kind: AlarmKind,
}

fn bytes(n: i64) -> u64 {
    u64::try_from(n).unwrap_or_default()
}

impl Client {
    /// Returns the member's own status. Needs no quorum and works on a learner.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn status(&self, within: Duration) -> Result<Status, EtcdError> {
        const CALL: &str = "/etcdserverpb.Maintenance/Status";
        let s: wire::StatusResponse = self.unary(CALL, wire::Empty {}, within).await?;
        let header = s
            .header
            .ok_or_else(|| self.malformed(CALL, "it has no header"))?;
        Ok(Status {
            member_id: MemberId(header.member_id),
            cluster_id: ClusterId(header.cluster_id),
            revision: header.revision,
            version: s.version,
            storage_version: s.storage_version,
            db_size: bytes(s.db_size),
            db_size_in_use: bytes(s.db_size_in_use),
            db_size_quota: bytes(s.db_size_quota),
            leader: (s.leader != 0).then_some(MemberId(s.leader)),
            raft_index: s.raft_index,
            raft_applied_index: s.raft_applied_index,
            raft_term: s.raft_term,
            errors: s.errors,
            is_learner: s.is_learner,
        })
    }

    /// Transfers the leadership to the voter `target`. Only the leader can do this.
    ///
    /// # Errors
    /// [`EtcdError::NotLeader`] from any other member, [`EtcdError::BadTransferee`] if the target is not a voter. See [`EtcdError`].
    pub async fn move_leader(&self, target: MemberId, within: Duration) -> Result<(), EtcdError> {
        let _: wire::HeaderOnly = self
            .unary(
                "/etcdserverpb.Maintenance/MoveLeader",
                wire::MemberIdRequest { id: target.0 },
                within,
            )
            .await?;
        Ok(())
    }

    /// Returns the active alarms, sorted.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn alarms(&self, within: Duration) -> Result<Vec<Alarm>, EtcdError> {
        self.alarm(wire::AlarmRequest::default(), within).await
    }

    /// Disarms an alarm. For `NoSpace`, free space first: compact and defragment.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn alarm_disarm(&self, alarm: Alarm, within: Duration) -> Result<(), EtcdError> {
        let request = wire::AlarmRequest {
            action: 2,
            member_id: alarm.member.0,
            alarm: alarm.kind.number(),
        };
        self.alarm(request, within).await.map(|_| ())
    }

    /// Raises an alarm, as a member does by itself.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn alarm_raise(&self, alarm: Alarm, within: Duration) -> Result<(), EtcdError> {
        let request = wire::AlarmRequest {
            action: 1,
            member_id: alarm.member.0,
            alarm: alarm.kind.number(),
        };
        self.alarm(request, within).await.map(|_| ())
    }

    async fn alarm(
        &self,
        request: wire::AlarmRequest,
        within: Duration,
    ) -> Result<Vec<Alarm>, EtcdError> {
        let answer: wire::AlarmResponse = self
            .unary("/etcdserverpb.Maintenance/Alarm", request, within)
            .await?;
        let kind = |n| match n {
            1 => AlarmKind::NoSpace,
            2 => AlarmKind::Corrupt,
            n => AlarmKind::Unknown(n),
        };
        let mut alarms: Vec<Alarm> = answer
            .alarms
            .iter()
            .map(|a| Alarm {
                member: MemberId(a.member_id),
                kind: kind(a.alarm),
            })
            .collect();
        alarms.sort();
        Ok(alarms)
    }

    /// Discards the history before a revision on all members, and waits until this one has freed its space. History that is gone already is no error.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn compact(&self, revision: i64, within: Duration) -> Result<(), EtcdError> {
        let request = wire::CompactionRequest {
            revision,
            physical: true,
        };
        let result: Result<wire::HeaderOnly, _> = self
            .unary("/etcdserverpb.KV/Compact", request, within)
            .await;
        match result {
            Err(error) if error.is_compacted() => Ok(()),
            other => other.map(drop),
        }
    }

    /// Defragments this member's database. The member does not respond to other calls meanwhile, so never defragment two members at the same time.
    ///
    /// # Errors
    /// See [`EtcdError`]. The member continues to defragment after the deadline.
    pub async fn defragment(&self, within: Duration) -> Result<(), EtcdError> {
        let _: wire::HeaderOnly = self
            .unary(
                "/etcdserverpb.Maintenance/Defragment",
                wire::Empty {},
                within,
            )
            .await?;
        Ok(())
    }
}
