//! A drained node accepts pods again.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{NodeName, Observation};

/// The node is Ready, and accepts pods if it did before it was drained.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Uncordoned {
    /// The node.
    pub node: NodeName,
    /// The boot ID from before the reboot. A status with it is outdated. Empty: there was no reboot.
    pub not_boot: String,
}

impl EndState for Uncordoned {
    fn sentence(&self) -> String {
        format!("{} is Ready and accepts pods again", self.node)
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 600,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        if let Some(api) = api::view(found, seen)?
            && api.cluster_dns.get()?.is_cordoned_by_quorate(&self.node)
        {
            found.note(
                format_args!("node {}", self.node),
                "accepting pods",
                "drained",
            );
        }
        Ok(())
    }
}
