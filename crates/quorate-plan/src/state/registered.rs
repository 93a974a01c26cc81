//! The Node object has the label and taint of a control-plane node.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{
    NodeName, Observation,
    kubeadm::{ClusterSettings, Peer},
    observation::Owner,
};

/// The Node object has the label and taint of a control-plane node, and the kubelet renews its own client certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Registered {
    /// The cluster.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
}

impl EndState for Registered {
    fn sentence(&self) -> String {
        "node is labelled and tainted as control plane".to_owned()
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
            rollback: Rollback::Repair,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let node = &self.node;
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        if let Ok(Some(own)) = seen.api_at(&node.name)
            && own.readyz.ready
        {
            api::objects(found, own, Owner::KubeletClient)?;
        }
        match api.nodes.get()?.get(&node.name) {
            None => found.note(format_args!("node {}", node.name), "registered", "missing"),
            Some(object) => {
                if !object.control_plane {
                    found.note(
                        format_args!("node {}", node.name),
                        "labelled as control plane",
                        "not labelled",
                    );
                }
                // The taint is only required until the node has the label. Users may remove the taint later, as is usual in clusters with one
                // control-plane node.
                if !object.tainted && !object.control_plane {
                    found.note(format_args!("node {}", node.name), "tainted", "not tainted");
                }
            }
        }
        Ok(())
    }
}
