//! The API server has completed a pass towards an encryption key.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation, control_plane::encryption::Pass, derived::encryption, kubeadm::Peer,
};

/// The API server runs with Quorate's configuration, which has reached this pass or a later one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EncryptionPass {
    /// This host.
    pub node: Peer,
    /// Whether an etcd member on it votes together with others.
    pub votes: bool,
    /// The name of the key.
    pub key: String,
    /// The pass.
    pub pass: Pass,
    /// The host that provides the key. `None`: this host creates it, or has it from an earlier pass.
    pub of: Option<NodeName>,
    /// All control-plane nodes. They have to have completed the previous pass.
    pub nodes: BTreeSet<NodeName>,
}

impl EndState for EncryptionPass {
    fn sentence(&self) -> String {
        let key = &self.key;
        match self.pass {
            Pass::Reads => format!("the API server decrypts with the key {key}"),
            Pass::Writes => format!("the API server encrypts with the key {key}"),
            Pass::Only => format!("the API server has no other key than {key}"),
        }
    }

    fn details(&self) -> Vec<String> {
        vec!["the API server restarts".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 3600,
            change: Needed::to_interrupt(&self.node, self.votes),
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if !encryption::has_completed(seen.host(on)?, &self.key, self.pass)? {
            found.note("the API server", "restarted with these keys", "not yet");
        }
        Ok(())
    }
}
