//! etcd has a learner for a host.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation, control_plane::change::Change, derived::quorum::Quorum, kubeadm::Peer,
};

/// etcd has a learner for that host. The voter on this host adds it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Learner {
    /// The host that joins.
    #[serde(rename = "joiner")]
    pub joining_node: Peer,
}

impl EndState for Learner {
    fn sentence(&self) -> String {
        format!("etcd has a learner for {}", self.joining_node.name)
    }

    fn details(&self) -> Vec<String> {
        vec![format!(
            "peers reach it at {}",
            self.joining_node.peer_url()
        )]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::Exactly(Change::AddVoter {
                node: self.joining_node.name.clone(),
            }),
            host: None,
            interruption: Interruption::Moment,
            rollback: Rollback::Repair,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let joining_node = &self.joining_node;
        match Quorum::of(seen)? {
            None => found.note("etcd", "running", "nowhere"),
            Some(quorum) if quorum.by_peer_url(&joining_node.peer_url()).is_some() => {}
            Some(_) => found.note("member list", joining_node.peer_url(), "not in it"),
        }
        Ok(())
    }
}
