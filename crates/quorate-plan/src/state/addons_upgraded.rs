//! kubeadm's configuration and add-ons have a new version.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{NodeName, Observation, kubeadm::Peer};

/// `kubeadm-config` names the new version, and kube-proxy and CoreDNS run the staged images.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AddonsUpgraded {
    /// This host.
    pub node: Peer,
    /// The new Kubernetes version.
    pub version: String,
}

impl AddonsUpgraded {
    /// The key in Quorate's notes in the cluster.
    pub const NOTE: &str = "addons";
    /// Its value until the rollouts are complete.
    pub const BEGUN: &str = "upgrading";
}

impl EndState for AddonsUpgraded {
    fn sentence(&self) -> String {
        format!(
            "kube-proxy, CoreDNS and kubeadm's configuration are those of {}",
            self.version
        )
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 7200,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::Pods,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        let version = api
            .kubeadm
            .get()?
            .as_ref()
            .map_or("none", |config| &config.kubernetes);
        found.equal(
            "kubeadm-config: kubernetesVersion",
            &self.version.as_str(),
            &version,
        );
        if api
            .notes
            .get()?
            .as_ref()
            .and_then(|notes| notes.get(Self::NOTE))
            .is_some_and(|note| note == Self::BEGUN)
        {
            found.note("add-ons", "upgraded", "an unfinished rollout");
        }
        Ok(())
    }
}
