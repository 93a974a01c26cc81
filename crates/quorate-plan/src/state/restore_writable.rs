//! A restored member has no alarm from its snapshot.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation};

/// etcd has no alarm of a member from before the restore, and this member is not full. A snapshot keeps both the alarms and the size of its
/// database.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreWritable {}

impl EndState for RestoreWritable {
    fn sentence(&self) -> String {
        "etcd has no alarm from before the restore".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 1800,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        match seen.etcd_at(on) {
            Ok(Some(view)) if view.linearizable => {
                for (kind, member) in view.raised() {
                    if !view.members.contains_key(&member)
                        || (member == view.member && kind == "NOSPACE")
                    {
                        found.note(kind, "disarmed", "raised");
                    }
                }
            }
            Ok(_) | Err(_) => found.note("etcd", "reaching a quorum", "not yet"),
        }
        Ok(())
    }
}
