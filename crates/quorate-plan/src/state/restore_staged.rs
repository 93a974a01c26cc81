//! The restored data is ready beside etcd's current data.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    control_plane::restore::{Restore, RestorePhase},
    kubeadm::Peer,
};

/// The host has restored the snapshot for its member into a folder beside etcd's data, and has the CAs and configuration files of the backup.
/// A node that joins later only has the files. Nothing that runs is changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreStaged {
    /// The restore.
    pub restore: Restore,
    /// This host.
    pub node: Peer,
}

impl EndState for RestoreStaged {
    fn sentence(&self) -> String {
        match self.restore.members.contains(&self.node) {
            true => "the snapshot is restored into a new folder".to_owned(),
            false => "the host has the backup's keys and configuration files".to_owned(),
        }
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 7200,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        found.restore(seen.host(on)?, &self.restore, RestorePhase::Staged)
    }
}
