//! Files that a node needs at its next boot, and that it does not have in a usable form.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::Seen;

/// A needed file that cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokenFile {
    /// What is wrong with it.
    pub fault: FileFault,
    /// What it is. This decides where it can be restored from.
    pub kind: FileKind,
}

impl BrokenFile {
    /// For machines that do not exist yet, and for records that were written before hosts reported this.
    pub(super) fn none() -> Seen<BTreeMap<String, Self>> {
        Seen::now(BTreeMap::new())
    }
}

/// What is wrong with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FileFault {
    /// It does not exist.
    Missing,
    /// It has no content, as after a power loss.
    Empty,
    /// Its content does not have the format.
    Invalid,
}

impl fmt::Display for FileFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "missing",
            Self::Empty => "empty",
            Self::Invalid => "invalid",
        })
    }
}

/// The kinds of files that a node needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FileKind {
    /// A certificate or key of a CA, or a key of service accounts. It is never generated again.
    Authority,
    /// A certificate, key or kubeconfig that a CA issues for this host.
    Issued,
    /// The manifest of API server, controller manager or scheduler.
    Manifest,
    /// etcd's manifest.
    EtcdManifest,
    /// A file with settings of the kubelet.
    KubeletSettings,
    /// `kubelet.conf`, or the certificate that it refers to.
    KubeletCredentials,
    /// The drop-in of the empty-data guard.
    Guard,
    /// A file that restores Quorate's kernel settings, modules or host names at boot.
    KernelSettings,
    /// A program, unit or configuration that Quorate has installed.
    Component,
    /// Another file that a manifest names, such as an audit policy.
    Other,
}

impl FileKind {
    /// The kind of a file that kubeadm or Quorate has written.
    pub fn of(path: &str) -> Self {
        let name = path.rsplit('/').next().unwrap_or(path);
        let is_in = |folder: &str| path.starts_with(folder);
        match name {
            "etcd.yaml" => Self::EtcdManifest,
            crate::control_plane::encryption::FILE => Self::Other,
            "kubelet.conf" => Self::KubeletCredentials,
            "20-quorate-guard.conf" => Self::Guard,
            "ca.crt" | "ca.key" | "front-proxy-ca.crt" | "front-proxy-ca.key" | "sa.key"
            | "sa.pub"
                if is_in("/etc/kubernetes/") =>
            {
                Self::Authority
            }
            _ if is_in("/etc/kubernetes/manifests/") => Self::Manifest,
            _ if is_in("/etc/kubernetes/") => Self::Issued,
            _ if is_in("/var/lib/kubelet/pki/") => Self::KubeletCredentials,
            _ if is_in("/var/lib/kubelet/") => Self::KubeletSettings,
            "quorate-hosts.service" => Self::KernelSettings,
            _ if is_in("/etc/sysctl.d/") || is_in("/etc/modules-load.d/") => Self::KernelSettings,
            _ => Self::Component,
        }
    }
}
