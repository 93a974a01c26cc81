//! Manifests that kubeadm renders in advance.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Kubelet, Manifest};

/// The static pod manifests that kubeadm renders for a joining node, before the cluster is changed for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DryRun {
    /// [`crate::kubeadm::ClusterSettings::digest`] of the settings from which they were rendered.
    pub settings: String,
    /// Manifests by file name without `.yaml`.
    pub manifests: BTreeMap<String, Manifest>,
    /// The settings that its kubelet would have. `None`: Quorate created the cluster, so all kubelets get the same settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubelet: Option<Kubelet>,
}
