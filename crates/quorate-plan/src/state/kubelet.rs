//! The kubelet runs.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    kubeadm::{ClusterSettings, Peer},
    observation::HostFacts,
    primitives::seen::Missing,
};

/// The kubelet runs with its configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Kubelet {
    /// The cluster.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
}

impl EndState for Kubelet {
    fn sentence(&self) -> String {
        "kubelet runs".to_owned()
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
        running(found, seen.host(on)?)
    }
}

/// Adds everything that keeps the kubelet of a host from running.
pub(super) fn running(found: &mut Differences, facts: &HostFacts) -> Result<(), Missing> {
    if !facts.kubeconfigs.get()?.contains_key("kubelet.conf") {
        found.note("kubelet.conf", "present", "missing");
    }
    found.unit(facts, "kubelet")?;
    if let Some(unit) = facts.units.get()?.get("kubelet")
        && !unit.enabled
    {
        found.note("unit kubelet", "starts at boot", "does not");
    }
    Ok(())
}
