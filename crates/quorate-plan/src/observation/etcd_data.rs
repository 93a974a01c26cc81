//! etcd's data on a host, and the marker of its member.

use serde::{Deserialize, Serialize};

use crate::MemberId;

/// etcd's data on a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdData {
    /// Whether there is a write-ahead log. If so, this host is or was a member.
    pub wal: bool,
    /// The member marker, which is stored outside the data: this host was a voter, in that cluster, with that ID. If the marker exists but the log
    /// does not, the data is lost.
    pub marker: Option<MemberMark>,
}

/// The marker of the empty-data guard.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberMark {
    /// etcd's cluster ID, as hex.
    pub cluster_id: String,
    /// The member's ID.
    pub member: MemberId,
}
