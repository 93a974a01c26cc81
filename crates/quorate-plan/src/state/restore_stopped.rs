//! The control plane of the host has stopped for a restore.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    control_plane::{
        change::Change,
        restore::{Restore, RestorePhase},
    },
};

/// Kubelet, etcd, API server, controller manager and scheduler have stopped, and do not start at boot. Other pods keep running.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreStopped {
    /// The restore.
    pub restore: Restore,
}

impl EndState for RestoreStopped {
    fn sentence(&self) -> String {
        "kubelet and control plane are stopped".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 180,
            change: Needed::Exactly(Change::restore(&self.restore, RestorePhase::Stopped)),
            host: None,
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        found.restore(seen.host(on)?, &self.restore, RestorePhase::Stopped)
    }
}
