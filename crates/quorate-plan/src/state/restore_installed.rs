//! The restored data has replaced etcd's data.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    control_plane::{
        change::Change,
        restore::{Restore, RestorePhase},
    },
    kubeadm::{ClusterSettings, Peer},
};

/// etcd's data is the restored data, the previous data is beside it, and etcd has a manifest. A node that joins later has no data and no manifest
/// of etcd instead, and its kubelet is disabled.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreInstalled {
    /// The restore.
    pub restore: Box<Restore>,
    /// The settings for etcd's manifest on a new host.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
}

impl EndState for RestoreInstalled {
    fn sentence(&self) -> String {
        match self.restore.members.contains(&self.node) {
            true => "etcd has the restored data; its previous data is archived".to_owned(),
            false => "etcd's data is archived, so that the node can join again".to_owned(),
        }
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::Exactly(Change::restore(&self.restore, RestorePhase::Installed)),
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        found.restore(seen.host(on)?, &self.restore, RestorePhase::Installed)
    }
}
