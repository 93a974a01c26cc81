//! The host is ready for an upgrade.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer};

/// The host has the images and packages of the new version, and its new programs accept its settings. Nothing runs them yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UpgradeStaged {
    /// This host.
    pub node: Peer,
    /// The new Kubernetes version.
    pub version: String,
    /// The ID of the new bundle.
    pub bundle: String,
    /// Whether images are pulled from the cluster's own registry. Otherwise they are those of the bundle.
    pub pulls: bool,
}

impl EndState for UpgradeStaged {
    fn sentence(&self) -> String {
        format!(
            "Kubernetes {} is staged and accepts the node's settings",
            self.version
        )
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 1800,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        match seen.host(on)?.upgrade()? {
            Some(record) => {
                found.equal("staged version", &self.version, &record.version);
                found.equal("staged bundle", &self.bundle, &record.bundle);
            }
            None => found.note("staged version", &self.version, "none"),
        }
        Ok(())
    }
}
