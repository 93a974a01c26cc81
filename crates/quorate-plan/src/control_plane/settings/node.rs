//! The labels and taints that a cluster file gives to a Node object. Start at [`NodeSettings`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

/// The label and the taint of a control-plane node.
pub const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// The label that keeps the traffic of load balancers for Services away from a node.
pub const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The standard label of a failure zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// What a Node object gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeSettings {
    /// Values by key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// No two have the same key and effect.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub taints: BTreeSet<Taint>,
    /// The value of [`ZONE`], unless something else has set that label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// A control-plane node runs workloads: it has neither its taint nor [`EXCLUDED`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_schedulable: bool,
}

impl NodeSettings {
    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// One line for each setting.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let labels = self.labels.iter();
        let labels = labels.map(|(key, value)| format!("label {key}={value}"));
        let zone = self.zone.iter().map(|zone| format!("label {ZONE}={zone}"));
        let taints = self.taints.iter().map(|taint| format!("taint {taint}"));
        let schedulable = self.is_schedulable.then(|| "schedulable".to_owned());
        labels.chain(zone).chain(taints).chain(schedulable)
    }
}

/// A taint, in the form of the API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Taint {
    /// Its key.
    pub key: String,
    /// Its value, which may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
    /// `NoSchedule`, `PreferNoSchedule` or `NoExecute`.
    pub effect: String,
}

impl Taint {
    /// The taint that kubeadm gives to a control-plane node.
    pub fn of_control_plane() -> Self {
        Self {
            key: CONTROL_PLANE.to_owned(),
            value: String::new(),
            effect: "NoSchedule".to_owned(),
        }
    }

    /// Whether a node can only have one of the two.
    pub fn replaces(&self, other: &Self) -> bool {
        (&self.key, &self.effect) == (&other.key, &other.effect)
    }
}

impl fmt::Display for Taint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, value, effect } = self;
        let sign = if value.is_empty() { "" } else { "=" };
        write!(f, "{key}{sign}{value}:{effect}")
    }
}

/// Whether Kubernetes accepts this as the value of a label or taint.
pub fn is_value(text: &str) -> bool {
    let is_inner = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    text.len() <= 63 && text.chars().all(is_inner) && text.trim_matches(['-', '_', '.']) == text
}
