//! The static pods that kubeadm writes for a control plane, as observations and backups hold them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::control_plane::{
    encryption::{self, Encryption},
    pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
};

/// Components for which an operator can set arguments: the path in the ClusterConfiguration, and the name of the static pod.
pub const COMPONENTS: [(&str, &str); 4] = [
    ("apiServer", API_SERVER),
    ("controllerManager", CONTROLLER_MANAGER),
    ("scheduler", SCHEDULER),
    ("etcd.local", "etcd"),
];

/// Folders that kubeadm mounts if the host has them. They contain the distribution's own certificates.
pub const SYSTEM_MOUNTS: [&str; 5] = [
    "/etc/ca-certificates",
    "/etc/pki/ca-trust",
    "/etc/pki/tls/certs",
    "/usr/local/share/ca-certificates",
    "/usr/share/ca-certificates",
];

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
    /// Environment variables that configure its proxy. A user and password in them were not read: see [`crate::primitives::secrets`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub proxies: BTreeMap<String, String>,
    /// The API server's encryption at rest. `None`: it has none, or its file was not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Box<Encryption>>,
    /// The mounts of host paths that kubeadm does not add by itself. Backups lack them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub added_mounts: BTreeSet<Mount>,
    /// More settings of its container. Backups lack them.
    #[serde(default, skip_serializing_if = "Container::is_empty")]
    pub container: Container,
}

/// The settings of a container that owners change besides flags and mounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Container {
    /// Its variables, apart from those for a proxy. Only values that tune Go or Kubernetes are read: all others are hidden.
    pub variables: BTreeMap<String, String>,
    /// Its requests and limits, by names such as `limits.memory`.
    pub resources: BTreeMap<String, String>,
}

impl Container {
    /// Whether it has none of them.
    pub fn is_empty(&self) -> bool {
        self.variables.is_empty() && self.resources.is_empty()
    }
}

/// A path of the host in a static pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mount {
    /// The path on the host.
    pub host_path: String,
    /// What has to be there, such as `DirectoryOrCreate`.
    pub path_type: Option<String>,
    /// The part of it that is mounted.
    pub sub_path: Option<String>,
    /// The path in the pod.
    pub mount_path: String,
    /// Whether the pod can only read it.
    pub read_only: bool,
}

impl Manifest {
    /// How this API server encrypts objects. `None`: unknown.
    pub fn encryption_at_rest(&self) -> Option<Encryption> {
        match self.flag(encryption::FLAG) {
            None | Some("") => Some(Encryption::default()),
            Some(_) => self.encryption.as_deref().cloned(),
        }
    }

    /// The path of its encryption configuration, if Quorate manages that.
    pub fn managed_encryption(&self) -> Option<&str> {
        let path = self.flag(encryption::FLAG);
        path.filter(|path| encryption::is_managed(path))
    }

    /// The value of `--name=`. If the flag is repeated, the last one counts.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().rev().find_map(|flag| {
            flag.strip_prefix("--")?
                .strip_prefix(name)?
                .strip_prefix('=')
        })
    }
}
