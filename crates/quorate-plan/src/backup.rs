//! The description of a backup: everything that a restore has to know before etcd runs. It contains no secret.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

pub use crate::schedule::BackupSummary;
use crate::{
    NodeName, Spec, kubeadm_config::KubeadmConfig, manifest::Manifest, schedule::BackupSchedule,
    settings::Settings,
};

/// The file `backup.json` of an archive.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupDescription {
    /// What identifies it.
    #[serde(flatten)]
    pub summary: BackupSummary,
    /// kubeadm's configuration, with the inherited settings if another tool created the cluster.
    pub kubeadm: KubeadmConfig,
    /// The version of etcd that wrote the snapshot.
    pub etcd_version: String,
    /// The names of etcd's members.
    pub members: BTreeSet<NodeName>,
    /// As [`crate::observation::Pki::authority`].
    pub authority: Option<String>,
    /// As [`crate::observation::Pki::cluster_ca`].
    pub cluster_ca: Option<String>,
    /// The addresses of the node, which may appear in its manifests.
    pub addresses: BTreeSet<IpAddr>,
    /// The node's static pods of the control plane.
    pub manifests: BTreeMap<String, Manifest>,
    /// What Quorate has given to the components of the node.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// The images that a new control-plane node needs.
    pub images: BTreeSet<String>,
    /// The backup schedule of the node.
    pub schedule: Option<BackupSchedule>,
}

impl BackupDescription {
    /// Whether this backup is from before a conversion to the cluster of the file, and the file still has the address of the original node. The
    /// restored kube-proxy connects to that address until `quorate convert` switches it again.
    pub fn precedes_conversion_to(&self, spec: &Spec) -> bool {
        let endpoint = self.kubeadm.endpoint.as_str();
        let is_original = |address: IpAddr| {
            let own = [
                String::new(),
                address.to_string(),
                format!("{address}:6443"),
            ];
            self.addresses.contains(&address) && own.iter().any(|one| one == endpoint)
        };
        endpoint != spec.endpoint.to_string()
            && spec.peers().iter().any(|peer| is_original(peer.address))
    }
}
