//! A copy of the backup is on an operator's machine.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer};

/// An operator's machine has a copy of this host's backup. The host encrypted it, and both machines verified that the copies are identical.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupOffHost {
    /// This host.
    pub node: Peer,
}

impl EndState for BackupOffHost {
    fn sentence(&self) -> String {
        "an encrypted copy of the backup is on the operator's machine".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec!["encrypted on the host with age; `quorate backup show` opens it".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // Two hours to take and verify it, and one for 8 GB at 3 MB/s.
            limit_s: 3 * 3600,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        if facts.conversion()?.off_host.get()?.is_none() {
            found.note(
                "the backup",
                "on an operator's machine",
                "on this host alone",
            );
        }
        Ok(())
    }
}
