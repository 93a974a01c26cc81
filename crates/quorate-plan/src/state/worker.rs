//! The host is a worker.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{
    NodeName, Observation,
    control_plane::settings::node::Taint,
    kubeadm::{ClusterSettings, Peer},
};

/// This host is a worker node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Worker {
    /// The cluster.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
    /// The taints with which it registers, so that no pod gets there first.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub taints: BTreeSet<Taint>,
}

impl EndState for Worker {
    fn sentence(&self) -> String {
        "worker is in the cluster".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 240,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::Worker,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let node = &self.node;
        super::kubelet::running(found, seen.host(on)?)?;
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        if !api.nodes.get()?.contains_key(&node.name) {
            found.note(format_args!("node {}", node.name), "registered", "missing");
        }
        Ok(())
    }
}
