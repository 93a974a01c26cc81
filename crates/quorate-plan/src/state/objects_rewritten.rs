//! No object in etcd needs another encryption key.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, control_plane::encryption::Pass, derived::encryption};

/// The host has rewritten the objects that etcd held with other keys or unencrypted, and has then found no such value. kubeadm's configuration
/// names Quorate's file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectsRewritten {
    /// The name of the key.
    pub key: String,
}

impl EndState for ObjectsRewritten {
    fn sentence(&self) -> String {
        format!(
            "etcd shows that all objects are encrypted with the key {}",
            self.key
        )
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 7200,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let is_rewritten = match &facts.maintenance.get()?.key_change {
            Some(change) => change.key == self.key && change.is_rewritten,
            None => encryption::has_completed(facts, &self.key, Pass::Only)?,
        };
        if !is_rewritten {
            found.note("stored objects", "rewritten", "not yet");
        }
        Ok(())
    }
}
