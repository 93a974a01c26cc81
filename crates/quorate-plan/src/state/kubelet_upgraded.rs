//! The kubelet runs a new version.

use serde::{Deserialize, Serialize};

use super::{
    Checked, Components, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api,
};
use crate::{
    NodeName, Observation, kubeadm::Peer, observation::UpgradePart, primitives::version::Version,
};

/// The new programs are installed, and the node was Ready with the new kubelet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KubeletUpgraded {
    /// This host.
    pub node: Peer,
    /// The new Kubernetes version.
    pub version: String,
    /// Whether an etcd member on it votes together with others.
    pub votes: bool,
    /// The new components. `None`: another tool installed this host, and only kubelet, kubeadm and kubectl are replaced.
    pub components: Option<Components>,
}

impl EndState for KubeletUpgraded {
    fn sentence(&self) -> String {
        format!("the kubelet runs {}", self.version)
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 1500,
            change: Needed::to_interrupt(&self.node, self.votes),
            host: Some(&self.node),
            interruption: Interruption::Kubelet,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if let Some(api) = api::view(found, seen)? {
            let version = api
                .nodes
                .get()?
                .get(on)
                .map_or("no Node", |node| &node.kubelet);
            if Version::parse(version) != Version::parse(&self.version) {
                found.note("kubelet", &self.version, version);
            }
        }
        found.verified(seen.host(on)?, UpgradePart::Kubelet)
    }
}
