//! The fields of the KubeletConfiguration that a cluster file sets. Start at [`KubeletConfig`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Top-level fields of a KubeletConfiguration, by name. Each replaces the kubelet's field as a whole.
pub type Fields = BTreeMap<String, Value>;

/// The fields for all nodes and for each role. Control-plane nodes record all three, because new workers inherit from them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KubeletConfig {
    /// For all nodes, and for the ConfigMap `kubelet-config`.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    pub common: Fields,
    /// These take precedence on control-plane nodes.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    pub control_plane: Fields,
    /// These take precedence on workers.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    pub workers: Fields,
}

impl KubeletConfig {
    pub(super) const EMPTY: Self = Self {
        common: Fields::new(),
        control_plane: Fields::new(),
        workers: Fields::new(),
    };

    /// Whether it has no field.
    pub fn is_empty(&self) -> bool {
        *self == Self::EMPTY
    }

    /// The fields of the node that has this. A worker only gets the result of [`Self::of_workers`].
    pub fn own(&self) -> Fields {
        self.with(&self.control_plane)
    }

    /// The part that concerns a worker.
    #[must_use]
    pub fn of_workers(&self) -> Self {
        Self {
            common: self.with(&self.workers),
            ..Self::default()
        }
    }

    fn with(&self, role: &Fields) -> Fields {
        let mut all = self.common.clone();
        all.extend(role.clone());
        all
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_role_replaces_whole_fields() {
        let config: KubeletConfig = serde_json::from_value(json!({
            "common": { "maxPods": 50, "systemReserved": { "cpu": "1" } },
            "controlPlane": { "maxPods": 30 },
            "workers": { "systemReserved": { "memory": "1Gi" } },
        }))
        .unwrap();
        assert_eq!(
            json!(config.own()),
            json!({ "maxPods": 30, "systemReserved": { "cpu": "1" } })
        );
        assert_eq!(
            json!(config.of_workers().own()),
            json!({ "maxPods": 50, "systemReserved": { "memory": "1Gi" } })
        );
    }
}
