//! What kubeadm has written for a control plane, as observations and backups hold it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::adopted::Adopted;

/// A static pod's manifest.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// The first container's image.
    pub image: String,
    /// Its flags, in order: `--name=value`.
    pub flags: Vec<String>,
    /// Host paths that are mounted into it.
    pub mounts: BTreeSet<String>,
    /// Files on the host that its flags name and that an administrator has written, such as an audit policy. Each path has the SHA-256 in hex, or
    /// what is there instead of a file. Files that kubeadm issues for each host, and files that the component writes itself, are not included.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// Environment variables that configure its proxy. A user and password in them were not read: see [`crate::secrets`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub proxies: BTreeMap<String, String>,
}

impl Manifest {
    /// The value of `--name=`. If the flag is repeated, the last one counts.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().rev().find_map(|flag| {
            flag.strip_prefix("--")?
                .strip_prefix(name)?
                .strip_prefix('=')
        })
    }
}

/// The relevant parts of the `kubeadm-config` ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KubeadmConfig {
    /// `kubernetesVersion`, without `v`.
    pub kubernetes: String,
    /// `controlPlaneEndpoint`. Empty if there is none.
    pub endpoint: String,
    /// The complete ClusterConfiguration and the kubelets' configuration, for clusters that another tool created or that are checked for a
    /// conversion. `None`: Quorate created the cluster, and renders the configuration from the cluster file.
    #[serde(default)]
    pub adopted: Option<Box<Adopted>>,
}
