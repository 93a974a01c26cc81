//! Node objects have the labels and taints of the cluster file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{NodeName, Observation, control_plane::settings::node::NodeSettings};

/// Those of the nodes that are registered have these settings, and no earlier ones of Quorate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodesLabelled {
    /// The settings of each node, which may be empty.
    pub nodes: BTreeMap<NodeName, NodeSettings>,
}

impl EndState for NodesLabelled {
    fn sentence(&self) -> String {
        "nodes have the labels and taints of the file".to_owned()
    }

    fn details(&self) -> Vec<String> {
        let nodes = self.nodes.iter();
        nodes
            .flat_map(|(node, own)| own.lines().map(move |line| format!("{node}: {line}")))
            .collect()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 600,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        let objects = api.nodes.get()?;
        for (node, wanted) in &self.nodes {
            if objects.get(node).is_some_and(|object| !object.has(wanted)) {
                let what = format_args!("labels and taints of {node}");
                found.note(what, "those of the file", "others");
            }
        }
        Ok(())
    }
}
