//! The units of a host run, and start at boot.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, derived::next_boot};

/// The units that the host needs start at boot, and neither containerd nor the kubelet is stopped. The empty-data guard and a restore still keep a kubelet from
/// starting.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UnitsStarted {}

impl EndState for UnitsStarted {
    fn sentence(&self) -> String {
        "its units run, and start at boot".to_owned()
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
            role: Role::Prepare,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        for unit in next_boot::disabled_units(facts)? {
            found.note(format_args!("unit {unit}"), "starts at boot", "does not");
        }
        for unit in next_boot::stopped_units(facts) {
            found.note(format_args!("unit {unit}"), "active", "stopped");
        }
        Ok(())
    }
}
