//! The description of a backup: everything that a restore has to know before etcd runs. It contains no secret.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use quorate_base::flannel;
use serde::{Deserialize, Serialize};

pub use crate::spec::schedule::BackupSummary;
use crate::{
    NodeName, Spec,
    control_plane::{
        kubeadm_config::KubeadmConfig, manifest::Manifest, pods::API_SERVER, settings::Settings,
    },
    primitives::version::Version,
    spec::schedule::BackupSchedule,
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
    /// etcd's alarms in the snapshot.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub alarms: BTreeSet<String>,
    /// kubeadm's ConfigMap could not be read, so `kubeadm` has only what the node's own files show.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_kubeadm_config: bool,
    /// `None`: an earlier release took the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
}

/// The hosts of a cluster and how they were set up: what a cluster file needs besides the rest of the description.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Layout {
    /// etcd's members, as the saved data lists them. One without a usable name has its ID as its name.
    pub members: BTreeMap<NodeName, StoredMember>,
    /// The other Nodes, with their addresses.
    pub workers: BTreeMap<NodeName, IpAddr>,
    /// The address that the control-plane nodes share.
    pub shared_address: Option<IpAddr>,
    /// The address of the endpoint's name in the lines of `/etc/hosts` that Quorate manages.
    pub hosts_file: Option<IpAddr>,
    /// The names in the API server's certificate.
    pub sans: BTreeSet<String>,
    /// The DaemonSets of Flannel and kube-proxy that the cluster has, by name.
    pub addons: BTreeSet<String>,
    /// The node's components are from a bundle.
    pub has_bundle: bool,
    /// The node is a local host.
    pub is_local: bool,
}

impl Layout {
    /// The name of Flannel in [`Self::addons`].
    pub const FLANNEL: &str = flannel::DAEMON_SET;
    /// That of kube-proxy.
    pub const KUBE_PROXY: &str = "kube-system/kube-proxy";
}

/// A member in etcd's database.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredMember {
    /// The address in its peer URL. `None`: that has a name.
    pub address: Option<IpAddr>,
    /// Whether it has no vote.
    pub is_learner: bool,
}

impl BackupDescription {
    /// The version of the node's API server, if it is newer than that in kubeadm's configuration: the backup is from the middle of an upgrade.
    pub fn upgrading_to(&self) -> Option<String> {
        let running = Version::of_image(&self.manifests.get(API_SERVER)?.image)?;
        (running > Version::parse(&self.kubeadm.kubernetes)?).then(|| running.to_string())
    }

    /// Completes the summary with the versions.
    #[must_use]
    pub fn with_versions(mut self) -> Self {
        self.summary.kubernetes = Some(self.kubeadm.kubernetes.clone());
        self.summary.upgrading_to = self.upgrading_to();
        self
    }

    /// etcd's members with their addresses. Backups of earlier releases have none.
    pub fn stored_members(&self) -> impl Iterator<Item = (&NodeName, &StoredMember)> {
        self.layout.iter().flat_map(|layout| &layout.members)
    }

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
        !self.lacks_kubeadm_config
            && !self
                .kubeadm
                .has_endpoint(&spec.endpoint, spec.only_address())
            && endpoint != spec.endpoint.to_string()
            && spec.peers().iter().any(|peer| is_original(peer.address))
    }
}
