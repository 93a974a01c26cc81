//! kubeadm's manifests are rendered for comparison.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    kubeadm::{ClusterSettings, Peer},
};

/// kubeadm has rendered this host's static pod manifests into a separate folder, with the same settings as for a join. Quorate compares them with the
/// manifests of the running control-plane nodes before it changes the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ManifestsRendered {
    /// The cluster.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
}

impl EndState for ManifestsRendered {
    fn sentence(&self) -> String {
        "kubeadm's manifests are rendered for comparison, not applied".to_owned()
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

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let settings = &self.settings;
        match facts.rendered.get()? {
            None => found.note("manifests for comparison", "present", "missing"),
            Some(dry_run) => found.equal(
                "settings of the manifests for comparison",
                &settings.digest(),
                &dry_run.settings,
            ),
        }
        Ok(())
    }
}
