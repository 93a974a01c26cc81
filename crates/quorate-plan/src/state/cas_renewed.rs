//! The host's copies of the CAs are valid for years.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, derived::cas};

/// The CAs in the host's files and kubeconfigs are re-signed with their keys. Nothing restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CasRenewed {
    /// The host that provides them. `None`: this host signs them.
    pub of: Option<NodeName>,
}

impl EndState for CasRenewed {
    fn sentence(&self) -> String {
        match &self.of {
            None => "the CAs are re-signed with their keys, for ten years".to_owned(),
            Some(node) => format!("the CAs' certificates are those of {node}"),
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
            interruption: Interruption::NoRestart,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        for (file, days) in cas::due(seen.host(on)?)? {
            found.note(file, "re-signed", format_args!("{days} days left"));
        }
        Ok(())
    }
}
