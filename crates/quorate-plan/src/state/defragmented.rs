//! etcd's database has no unused space.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer};

/// The member on this host has rewritten its database. It does not respond meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Defragmented {
    /// This host.
    pub node: Peer,
    /// Distinguishes this defragmentation from earlier ones.
    pub id: String,
    /// Whether the history is discarded first.
    pub compacts: bool,
    /// Whether other members accept writes meanwhile. They do not if there are none, or if etcd is out of space.
    pub others_write: bool,
}

impl Defragmented {
    /// From this size on, the API server is stopped meanwhile. Less data blocks the member for under a second, which hurts less than a restart.
    pub const RESTART_FROM_MIB: u64 = 100;
}

impl EndState for Defragmented {
    fn sentence(&self) -> String {
        format!(
            "etcd's database is {}defragmented",
            if self.compacts { "compacted and " } else { "" }
        )
    }

    fn details(&self) -> Vec<String> {
        match self.others_write {
            true => vec![format!(
                "with {} MiB or more in use, the API server restarts, so that its clients move away",
                Self::RESTART_FROM_MIB
            )],
            false => Vec::new(),
        }
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 1800,
            change: Needed::to_interrupt(&self.node, self.others_write),
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if seen.host(on)?.maintenance.get()?.completed.as_ref() != Some(&self.id) {
            found.note("the defragmentation", "completed", "not completed");
        }
        Ok(())
    }
}
