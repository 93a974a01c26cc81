//! CoreDNS is installed.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{
    NodeName, Observation,
    kubeadm::{ClusterSettings, Peer},
    observation::Owner,
};

/// CoreDNS is installed. This must come after the pod network: if only one node is ready when the pods are scheduled, all of them run there and are
/// lost together.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterDns {
    /// The cluster.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
}

impl EndState for ClusterDns {
    fn sentence(&self) -> String {
        "CoreDNS is installed".to_owned()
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
            role: Role::Network,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        match api::view(found, seen)? {
            Some(api) => {
                api::workload(found, api, "kube-system/coredns")?;
                api::objects(found, api, Owner::CoreDns)
            }
            None => Ok(()),
        }
    }
}
