//! The static pods of a control-plane node run a new version.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation, control_plane::pods::STATIC_PODS, kubeadm::Peer,
    observation::UpgradePart, primitives::version::Version,
};

/// etcd, API server, controller manager and scheduler run the staged images, and were healthy with them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ControlPlaneUpgraded {
    /// This host.
    pub node: Peer,
    /// The new Kubernetes version.
    pub version: String,
    /// Whether an etcd member on it votes together with others.
    pub votes: bool,
}

impl EndState for ControlPlaneUpgraded {
    fn sentence(&self) -> String {
        format!("the control plane runs {}", self.version)
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 900,
            change: Needed::to_interrupt(&self.node, self.votes),
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let manifests = facts.manifests.get()?;
        for name in STATIC_PODS.into_iter().filter(|name| *name != "etcd") {
            let image = manifests
                .get(name)
                .map_or("no manifest", |manifest| &manifest.image);
            if Version::of_image(image) != Version::parse(&self.version) {
                found.note(name, &self.version, image);
            }
        }
        found.verified(facts, UpgradePart::ControlPlane)
    }
}
