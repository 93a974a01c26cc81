//! Static pod manifests of API server, controller manager and scheduler.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    kubeadm::{ClusterSettings, Peer},
};

/// The static pod manifests of API server, controller manager and scheduler are in place.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ControlPlane {
    /// The cluster.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
}

impl EndState for ControlPlane {
    fn sentence(&self) -> String {
        "manifests of apiserver, controller manager and scheduler are in place".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Repair,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let settings = &self.settings;
        let manifests = facts.manifests.get()?;
        for name in [API_SERVER, CONTROLLER_MANAGER, SCHEDULER] {
            match (manifests.get(name), settings.component_image(name)) {
                (Some(manifest), Some(image)) => found.equal(name, &image, &manifest.image),
                (Some(_), None) => {}
                (None, _) => found.note(format_args!("{name}.yaml"), "present", "missing"),
            }
        }
        Ok(())
    }
}
