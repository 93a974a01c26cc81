//! The change that a stage makes to the quorum, and the permit for it.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    MemberId, NodeName,
    control_plane::restore::{Restore, RestorePhase},
};

/// A change that can cost the cluster its quorum. This includes interruptions, because an interrupted voter does not vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// A new etcd cluster is bootstrapped on all of these hosts at the same time.
    #[serde(rename = "found")]
    Bootstrap {
        /// The initial members.
        nodes: BTreeSet<NodeName>,
    },
    /// A voter is added: first as a learner, then promoted.
    AddVoter {
        /// The host that joins.
        node: NodeName,
    },
    /// A member is removed.
    RemoveMember {
        /// Its ID.
        id: MemberId,
        /// The host that joins or leaves immediately afterwards, if this change alone would leave two voters. The cluster must not stay with two.
        next: Option<NodeName>,
    },
    /// A voter is stopped for a short time.
    Interrupt {
        /// The host.
        node: NodeName,
    },
    /// All members are replaced by those of a restored cluster.
    Restore {
        /// The restore.
        restore: Box<Restore>,
        /// The phase that its hosts enter.
        phase: RestorePhase,
    },
}

impl Change {
    /// A phase of a restore.
    pub fn restore(restore: &Restore, phase: RestorePhase) -> Self {
        Self::Restore {
            restore: Box::new(restore.clone()),
            phase,
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bootstrap { nodes } => {
                write!(f, "bootstrap etcd on ")?;
                for (i, node) in nodes.iter().enumerate() {
                    write!(f, "{}{node}", if i == 0 { "" } else { ", " })?;
                }
                Ok(())
            }
            Self::Restore { .. } => f.write_str("restore etcd"),
            Self::AddVoter { node } => write!(f, "add voter {node}"),
            Self::RemoveMember { id, next: None } => write!(f, "remove member {id}"),
            Self::RemoveMember {
                id,
                next: Some(next),
            } => write!(f, "remove member {id}, then continue with {next}"),
            Self::Interrupt { node } => write!(f, "interrupt {node}"),
        }
    }
}

/// A permit for one change. [`crate::permit`] creates it for what was observed then. It cannot be created in another way, copied or stored. The code
/// that changes membership takes it by value.
#[derive(Debug)]
#[must_use = "a permit is for one change"]
pub struct Permit {
    change: Change,
}

impl Permit {
    pub(crate) fn new(change: Change) -> Self {
        Self { change }
    }

    /// The permitted change.
    pub fn change(&self) -> &Change {
        &self.change
    }
}
