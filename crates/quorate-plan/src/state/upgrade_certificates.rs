//! An upgrade has renewed the certificates of a control-plane node.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer};

/// The host has renewed its certificates once in this upgrade, as far as it has the keys of their CAs. The upgrade then restarts the components.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UpgradeCertificates {
    /// This host.
    pub node: Peer,
}

impl EndState for UpgradeCertificates {
    fn sentence(&self) -> String {
        "certificates are renewed, with the same names".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec!["the old files are kept in /var/lib/quorate/aside".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 180,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::NoRestart,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if !seen.host(on)?.maintenance.get()?.upgrade_has_renewed {
            found.note("certificates", "renewed", "from before the upgrade");
        }
        Ok(())
    }
}
