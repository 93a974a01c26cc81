//! kubeadm's configuration has the mixed version proxy.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{NodeName, Observation, control_plane::timers::PEER_CA_FILE, kubeadm::Peer};

/// `kubeadm-config` gives API servers `--peer-ca-file`, so that kubeadm keeps the flag. Quorate's notes record that all running ones have it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PeerProxyRecorded {
    /// This host.
    pub node: Peer,
    /// The Kubernetes version of the upgrade that needs it.
    pub version: String,
    /// The value of the flag.
    pub ca_file: String,
}

impl PeerProxyRecorded {
    /// The key in Quorate's notes in the cluster. Its value is the version.
    pub const NOTE: &str = "peer-proxy";
}

impl EndState for PeerProxyRecorded {
    fn sentence(&self) -> String {
        format!("kubeadm's configuration has --{PEER_CA_FILE}")
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        let notes = api.notes.get()?.as_ref();
        if notes.and_then(|notes| notes.get(Self::NOTE)) != Some(&self.version) {
            found.note("mixed version proxy", "recorded", "not yet");
        }
        Ok(())
    }
}
