//! A host without a running API server has the encryption keys of the cluster.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{Missing, NodeName, Observation};

/// The host has Quorate's encryption configuration. No API server restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EncryptionCopied {
    /// The host that it is copied from. `None`: this host creates that of a new cluster.
    pub of: Option<NodeName>,
}

impl EndState for EncryptionCopied {
    fn sentence(&self) -> String {
        match &self.of {
            None => "the key that encrypts Secrets is created here".to_owned(),
            Some(node) => format!("encryption keys are those of {node}"),
        }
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
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let rules = |node| -> Result<_, Missing> {
            let own = seen.host(node)?.pki.get()?.encryption.as_ref();
            Ok(own.map(|own| &own.rules))
        };
        match (rules(on)?, &self.of) {
            (None, _) => found.note("encryption keys", "present", "missing"),
            (own, Some(of)) if own != rules(of)? => {
                found.note("encryption keys", format_args!("those of {of}"), "others");
            }
            (Some(_), _) => {}
        }
        Ok(())
    }
}
