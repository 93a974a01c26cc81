//! The control plane of the host starts with the restored data.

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

/// The kubelet runs again, and starts the control plane.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreStarted {
    /// The restore.
    pub restore: Box<Restore>,
    /// The settings for the kubelet of a new host.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
}

impl EndState for RestoreStarted {
    fn sentence(&self) -> String {
        "kubelet starts the restored control plane".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::Exactly(Change::restore(&self.restore, RestorePhase::Started)),
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        if facts
            .restore
            .get()?
            .as_ref()
            .is_some_and(|record| record.blocks_kubelet)
        {
            found.note("kubelet", "started", "stopped for a restore");
        }
        found.restore(facts, &self.restore, RestorePhase::Started)
    }
}
