//! The pod network is applied.

use quorate_base::flannel;
use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{NodeName, Observation, observation::Owner};

/// The pod network is installed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Network {
    /// The pod network to install.
    pub network: PodNetwork,
}

impl EndState for Network {
    fn sentence(&self) -> String {
        match self.network {
            PodNetwork::Flannel { .. } => "Flannel is applied and ready on every node".to_owned(),
            PodNetwork::Manifest { .. } => "your pod network is applied".to_owned(),
        }
    }

    fn details(&self) -> Vec<String> {
        match &self.network {
            PodNetwork::Flannel {
                pods,
                image,
                plugin,
            } => [format!("pods {pods}"), image.clone()]
                .into_iter()
                .chain(plugin.clone())
                .collect(),
            PodNetwork::Manifest { digest, .. } => vec![format!("sha256 {digest}")],
        }
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 300,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::Network,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let network = &self.network;
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        let wanted = network.digest();
        match api
            .notes
            .get()?
            .as_ref()
            .and_then(|notes| notes.get("network"))
        {
            None => found.note("pod network", "applied", "none noted"),
            Some(noted) => found.equal("pod network", &wanted, noted),
        }
        match network {
            PodNetwork::Flannel { .. } => {
                api::workload(found, api, flannel::DAEMON_SET)?;
                api::objects(found, api, Owner::Flannel)?;
            }
            // Quorate does not check the content of a user's own manifest.
            PodNetwork::Manifest { .. } => {}
        }
        Ok(())
    }
}

/// A pod network.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PodNetwork {
    /// Flannel, from Quorate's manifest.
    Flannel {
        /// The address range of pods.
        pods: String,
        /// Flannel's image.
        image: String,
        /// The image that installs Flannel's CNI plugin. `None`: the plugin and the manifest come from the bundle.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        plugin: Option<String>,
    },
    /// The user's own manifest.
    Manifest {
        /// SHA-256 of the manifest, hex.
        digest: String,
        /// The manifest.
        text: String,
    },
}

impl PodNetwork {
    /// The value that Quorate stores in the cluster after it has applied this network.
    pub fn digest(&self) -> String {
        crate::primitives::digest::digest(self)
    }
}
