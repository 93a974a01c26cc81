//! The host has nothing left to do for a restore.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    control_plane::restore::{Restore, RestorePhase},
};

/// The host has recorded the end of the restore.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreFinished {
    /// The restore.
    pub restore: Restore,
    /// The kubelet ran during the restore. It only registers a Node that the backup lacks when it starts.
    pub restarts_kubelet: bool,
    /// Only the first part of a recovery has ended: the other nodes have yet to join.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_joins: bool,
}

impl RestoreFinished {
    /// The phase that the host records.
    pub fn phase(&self) -> RestorePhase {
        match self.awaits_joins {
            true => RestorePhase::Joining,
            false => RestorePhase::Finished,
        }
    }
}

impl EndState for RestoreFinished {
    fn sentence(&self) -> String {
        match self.restarts_kubelet {
            true => "kubelet has restarted".to_owned(),
            false if self.awaits_joins => "the other nodes may join, in a second plan".to_owned(),
            false => "the restore is recorded as finished".to_owned(),
        }
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::None,
            host: None,
            interruption: Interruption::Kubelet,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        found.restore(seen.host(on)?, &self.restore, self.phase())
    }
}
