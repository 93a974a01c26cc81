//! Nothing of an upgrade is left on the host.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation};

/// The staged files and the previous bundle are deleted, and the kubelet may delete the previous images.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UpgradeFinished {}

impl EndState for UpgradeFinished {
    fn sentence(&self) -> String {
        "files of other versions are deleted".to_owned()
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
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if seen.host(on)?.upgrade()?.is_some() {
            found.note("upgrade", "finished", "recorded");
        }
        Ok(())
    }
}
