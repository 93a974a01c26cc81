//! A learner is promoted.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation, control_plane::change::Change, derived::quorum::Quorum, kubeadm::Peer,
};

/// The learner of the joining host is promoted. The voter on this host promotes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Voter {
    /// The host that joins.
    #[serde(rename = "joiner")]
    pub joining_node: Peer,
}

impl EndState for Voter {
    fn sentence(&self) -> String {
        format!("{} is a voter", self.joining_node.name)
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 240,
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
            Some(quorum) => match quorum.by_peer_url(&joining_node.peer_url()) {
                Some((_, member)) if !member.learner && member.started() => {}
                Some((id, member)) if member.learner => {
                    found.note(format_args!("member {id}"), "voter", "learner")
                }
                Some((id, _)) => found.note(format_args!("member {id}"), "started", "not started"),
                None => found.note("member list", joining_node.peer_url(), "not in it"),
            },
        }
        Ok(())
    }
}
