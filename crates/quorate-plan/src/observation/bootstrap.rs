//! The bootstrap that a host has recorded. Start at [`Bootstrap`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::NodeName;

/// A bootstrap: all its hosts start as one new etcd cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// The initial members, which are etcd's static `initial-cluster`.
    pub nodes: BTreeSet<NodeName>,
    /// Whether the bootstrap is finished. From then on the ordinary rules of membership apply. A majority of the initial members votes: those that
    /// could finish it.
    pub done: bool,
    /// How often it was restarted, after its remaining data was archived: at most [`Bootstrap::RESTARTS_MAX`] times.
    #[serde(default)]
    pub restarts: u32,
}

impl Bootstrap {
    /// If the bootstrap fails twice, another restart does not help.
    pub const RESTARTS_MAX: u32 = 1;

    /// A new bootstrap.
    pub fn of(nodes: BTreeSet<NodeName>) -> Self {
        Self {
            nodes,
            done: false,
            restarts: 0,
        }
    }
}
