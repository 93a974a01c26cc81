//! A member is removed from etcd.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{MemberId, NodeName, Observation, derived::quorum::Quorum};

/// etcd's member list does not contain that member, and etcd raises no alarm for it. The voter on this host removes it, and remains a member itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberRemoved {
    /// The member's ID.
    pub member: MemberId,
    /// The member's peer URLs. Empty: the member was removed earlier, and only its alarms are left.
    pub peer_urls: BTreeSet<String>,
}

impl EndState for MemberRemoved {
    fn sentence(&self) -> String {
        if self.peer_urls.is_empty() {
            return format!("etcd raises no alarm on the removed member {}", self.member);
        }
        let urls: Vec<&str> = self.peer_urls.iter().map(String::as_str).collect();
        format!("etcd has no member {} ({})", self.member, urls.join(", "))
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::Removal(self.member),
            host: None,
            interruption: match self.peer_urls.is_empty() {
                true => Interruption::None,
                false => Interruption::Moment,
            },
            rollback: match self.peer_urls.is_empty() {
                true => Rollback::Stays,
                false => Rollback::Repair,
            },
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let member = self.member;
        match Quorum::of(seen)? {
            None => found.note("etcd", "running", "nowhere"),
            Some(quorum) => {
                if quorum.members.contains_key(&member) {
                    found.note(format_args!("member {member}"), "not in the list", "there");
                }
                for (alarm, _) in quorum.alarms.iter().filter(|(_, of)| *of == member) {
                    found.note(
                        format_args!("alarm {alarm} of member {member}"),
                        "disarmed",
                        "raised",
                    );
                }
            }
        }
        Ok(())
    }
}
