//! Facts that are only observed for the conversion of a cluster that another tool created: where kubeconfigs and programs point to, and which clients
//! still use the old address. They are requested by [`super::Look::conversion`]; otherwise they are unknown.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use super::{HostFacts, Readyz};
use crate::{
    Intent, Spec,
    control_plane::{adopted::Adopted, inheritance, pods::API_SERVER},
    intent::Observing,
    primitives::{
        secrets,
        seen::{Missing, Seen},
    },
};

/// What to observe for a conversion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConversionLook {
    /// The control-plane nodes' own addresses. A host reports clients that are connected to them.
    pub watched: BTreeSet<SocketAddr>,
}

impl Intent {
    /// What to observe for a conversion, if this is one: clients that are still connected to a control-plane node's own address.
    pub fn conversion_look(&self) -> Option<ConversionLook> {
        (self.goal.profile().observing == Observing::OldAddress).then(|| ConversionLook {
            watched: self
                .spec
                .control_plane
                .values()
                .map(Spec::apiserver)
                .collect(),
        })
    }
}

impl Adopted {
    /// With what is only known on a control-plane node that was made with it.
    ///
    /// # Errors
    /// [`Missing`] when it was not seen there.
    pub fn like(mut self, control_plane_node: &HostFacts) -> Result<Self, Missing> {
        if let Some(kubelet) = control_plane_node.kubelet.get()? {
            let arguments = kubelet.arguments().values;
            self.arguments = inheritance::inherited(&arguments);
            let addresses = arguments.get("node-ip");
            self.nodes_have_ipv6 =
                addresses.is_some_and(|all| crate::primitives::families::ipv6(all).is_some());
        }
        if let Some(server) = control_plane_node.manifests.get()?.get(API_SERVER) {
            self.proxies = server.proxies.clone();
            // One with a password was not read whole.
            self.proxies.retain(|_, value| !secrets::is_hidden(value));
        }
        if self.kube_vip.is_none() {
            self.kube_vip = control_plane_node
                .system()
                .ok()
                .flatten()
                .and_then(|system| system.kube_vip.clone())
                .map(Box::new);
        }
        Ok(self)
    }
}

/// The facts about a host that matter for a conversion.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostConversion {
    /// Every kubeconfig on the host by path, with all servers in it. These are the ones in `/etc/kubernetes`, and root's.
    pub kubeconfigs: Seen<BTreeMap<String, BTreeSet<String>>>,
    /// Users' kubeconfigs on the host, below `/home`, by path with the servers in them. `None`: the file cannot be parsed. Quorate never changes
    /// these files.
    #[serde(default = "super::nothing_yet")]
    pub homes: Seen<BTreeMap<String, Option<BTreeSet<String>>>>,
    /// SHA-256 of the serving certificate on disk, hex. `None`: there is none.
    pub serving: Seen<Option<String>>,
    /// SHA-256 of the certificate that this host's API server serves, hex. `None`: there is no API server.
    pub served: Seen<Option<String>>,
    /// The response of the API server behind the endpoint's address. It is only verified by the cluster's CA, because its certificate may not have
    /// the endpoint's name yet. `None`: no API server of this cluster responds there, or this host has no CA to verify it with.
    pub leads: Seen<Option<Readyz>>,
    /// Whether kube-proxy's `/healthz` is ok. `None`: no kube-proxy runs here.
    pub proxy_healthy: Seen<Option<bool>>,
    /// The addresses that `kubelet` and `kube-proxy` are connected to, without loopback. A program that does not run is absent.
    pub connections: Seen<BTreeMap<String, BTreeSet<SocketAddr>>>,
    /// The servers that `kubelet` and `kube-proxy` were started with, according to their kubeconfigs. `None`: the kubeconfig was changed after the
    /// start. A program that does not run, or has no kubeconfig, is absent.
    #[serde(default = "super::nothing_yet")]
    pub began_with: Seen<BTreeMap<String, Option<BTreeSet<String>>>>,
    /// Clients that are connected to a watched address, by original destination.
    #[serde(rename = "callers")]
    pub connected_clients: Seen<BTreeSet<ConnectedClient>>,
    /// The backup from before the conversion. `None`: there is none, or it is incomplete.
    pub backup: Seen<Option<Backup>>,
    /// The encrypted copy of the backup on an operator's machine. `None`: the backup is only on this host.
    #[serde(default = "super::nothing_yet")]
    pub off_host: Seen<Option<Receipt>>,
    /// Version of kubeadm on this host, without `v`. `None`: not installed.
    pub kubeadm: Seen<Option<String>>,
    /// etcd ports of control-plane nodes that the network blocks for this host, each with the reason: no response, not even a refusal, or
    /// [`LARGE_PACKETS_LOST`]. Workers do not check this.
    #[serde(default = "super::nothing_yet")]
    pub blocked: Seen<BTreeMap<SocketAddr, String>>,
    /// The mount point of the file system that has etcd's data. `None`: it is the root file system, or there is no such data.
    #[serde(default = "super::not_asked")]
    pub data_mount: Seen<Option<String>>,
}

/// Why an etcd port cannot be used although it accepts connections.
pub const LARGE_PACKETS_LOST: &str = "small packets pass, large ones are lost";

/// A client that is connected to a watched address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConnectedClient {
    /// The original destination, before any address translation.
    pub to: SocketAddr,
    /// The source address.
    pub from: IpAddr,
    /// The process, escaped. Only known if it runs on the observing host itself, and not in a pod's network.
    pub process: Option<String>,
}

impl fmt::Display for ConnectedClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.process {
            Some(process) => write!(f, "{process} at {} to {}", self.from, self.to),
            None => write!(f, "{} to {}", self.from, self.to),
        }
    }
}

/// The parts of a host's backup that matter for a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// etcd's snapshot, on a control-plane node.
    pub snapshot: Option<Snapshot>,
    /// Kubeconfigs by path, with the servers in them.
    pub kubeconfigs: BTreeMap<String, BTreeSet<String>>,
    /// SHA-256 of the serving certificate, hex.
    pub serving: Option<String>,
    /// The cluster's objects, on a control-plane node.
    pub objects: Option<OriginalObjects>,
}

/// An encrypted backup on an operator's machine. That machine and the host have verified that every byte is the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Receipt {
    /// Its encrypted size in bytes.
    pub bytes: u64,
    /// SHA-256 of the encrypted bytes, hex.
    pub sha256: String,
    /// The age recipients that it is encrypted for.
    pub recipients: BTreeSet<String>,
    /// The machine that has it.
    pub machine: String,
    /// The file on that machine.
    pub file: String,
}

/// A verified snapshot of etcd.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    /// Its size in bytes.
    pub bytes: u64,
    /// The hash that etcd appended to the snapshot, hex. It matches the content.
    pub sha256: String,
}

/// The original ConfigMaps that a conversion changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OriginalObjects {
    /// `controlPlaneEndpoint` of `kubeadm-config`. Empty if there was none.
    pub endpoint: String,
    /// The complete `kubeadm-config`, and the kubelets' configuration. New control-plane nodes are configured from these.
    pub adopted: Adopted,
    /// The server in `cluster-info`. `None`: there was none.
    pub cluster_info: Option<String>,
    /// The server in kube-proxy's kubeconfig. `None`: there was none.
    pub proxy: Option<String>,
}

/// The facts about the API that matter for a conversion.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiConversion {
    /// Bootstrap tokens for which `cluster-info` has no valid signature, by ID.
    pub unsigned: Seen<BTreeSet<String>>,
    /// The server in kube-proxy's kubeconfig. `None`: the ConfigMap does not exist, so kube-proxy does not run as kubeadm installs it.
    pub proxy: Seen<Option<String>>,
    /// Objects that contain the address of a control-plane node's API server, or the cluster's previous endpoint. kubeadm's own objects are not
    /// included, because a conversion changes them.
    #[serde(default = "super::nothing_yet")]
    pub stored: Seen<BTreeSet<Stored>>,
    /// DaemonSets that install a pod network, by `namespace/name`. They mount the host's `/etc/cni`.
    #[serde(default = "super::nothing_yet")]
    pub networks: Seen<BTreeSet<String>>,
    /// The container runtime's socket by node, from the annotation that kubeadm wrote when the node joined.
    #[serde(default = "super::nothing_yet")]
    pub sockets: Seen<BTreeMap<String, String>>,
    /// Labels (`env=prod`) and taints (`env=prod:NoSchedule`) that an administrator gave to a control-plane node, by node name. Those that describe
    /// the machine or its place, and those that the cluster sets itself, are not included: see [`crate::control_plane::inheritance::MARKS`].
    #[serde(default = "super::nothing_yet")]
    pub marks: Seen<BTreeMap<String, BTreeSet<String>>>,
}

/// An address of the API that an object in the cluster contains. No other content of the object is included.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stored {
    /// `ConfigMap`, `Secret`, `DaemonSet`. Escaped, like the other fields.
    pub kind: String,
    /// `namespace/name`, or the name alone.
    pub object: String,
    /// The key in its data, or the place in a pod's template.
    pub key: String,
    /// The address that was searched for: `10.0.0.11:6443`.
    pub address: String,
}

impl fmt::Display for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            kind,
            object,
            key,
            address,
        } = self;
        write!(f, "{kind} {object}, {key}: {address}")
    }
}

impl HostFacts {
    /// The facts about this host that matter for a conversion.
    ///
    /// # Errors
    /// [`Missing`] if the host was not observed, or these facts were not requested.
    pub fn conversion(&self) -> Result<&HostConversion, Missing> {
        let asked = self.conversion.get()?.as_deref();
        asked.ok_or_else(|| Missing::not_looked("the state of the conversion on a host"))
    }
}
