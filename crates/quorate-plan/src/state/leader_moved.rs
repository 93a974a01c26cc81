//! Another member is etcd's leader.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{MemberId, NodeName, Observation, derived::quorum::Quorum, kubeadm::Peer};

/// The etcd member on this host is not the leader. If it was, it transferred leadership itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaderMoved {
    /// The etcd member of this host.
    pub member: MemberId,
    /// Hosts whose members may become the leader. The host chooses a healthy voter among them.
    pub to: BTreeSet<Peer>,
}

impl EndState for LeaderMoved {
    fn sentence(&self) -> String {
        "another member is etcd's leader".to_owned()
    }

    fn details(&self) -> Vec<String> {
        let to: Vec<&str> = self.to.iter().map(|peer| peer.name.as_str()).collect();
        vec![format!("to one of {}", to.join(", "))]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::Removal(self.member),
            host: None,
            interruption: Interruption::Moment,
            rollback: Rollback::Repair,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let member = self.member;
        match Quorum::of(seen)? {
            None => found.note("etcd", "running", "nowhere"),
            Some(quorum) => match quorum.leader {
                Some(leader) if leader == member => found.note("leader", "another", leader),
                Some(_) => {}
                None => found.note("leader", "another", "none"),
            },
        }
        Ok(())
    }
}
