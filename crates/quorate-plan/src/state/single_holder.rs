//! No other host holds the shared address together with this one.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation};

/// This host does not hold the shared address beside another one. keepalived restarts, which removes an address that it has left behind.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SingleHolder {}

impl EndState for SingleHolder {
    fn sentence(&self) -> String {
        "no other host holds the shared address together with this one".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec!["keepalived restarts".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: None,
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::LoadBalancer,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        seen.host(on)?.sharing.get()?;
        let holders = seen.holders();
        if holders.contains(on) && holders.len() > 1 {
            found.note("holders of the shared address", 1, holders.len());
        }
        Ok(())
    }
}
