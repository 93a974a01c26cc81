//! etcd accepts writes again.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, observation::EtcdView};

/// No member has the alarm NOSPACE.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SpaceAlarmsDisarmed {}

impl EndState for SpaceAlarmsDisarmed {
    fn sentence(&self) -> String {
        "etcd has no NOSPACE alarm".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if seen.etcd_at(on)?.is_none_or(EtcdView::is_out_of_space) {
            found.note("NOSPACE", "disarmed", "raised");
        }
        Ok(())
    }
}
