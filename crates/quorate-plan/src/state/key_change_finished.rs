//! The host has nothing left to do for the change of the encryption key.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, control_plane::encryption::Pass, derived::encryption};

/// The host has no record of an unfinished change, and no other key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyChangeFinished {
    /// The name of the key.
    pub key: String,
}

impl EndState for KeyChangeFinished {
    fn sentence(&self) -> String {
        "the change of the key is recorded as finished".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        if facts.maintenance.get()?.key_change.is_some()
            || !encryption::has_completed(facts, &self.key, Pass::Only)?
        {
            found.note("the change of the key", "finished", "unfinished");
        }
        Ok(())
    }
}
