//! Upgrades and maintenance commands that hosts have recorded.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{HostFacts, Observation};
use crate::{
    Missing, NodeName, Seen, Spec, control_plane::settings::Settings, primitives::version::Version,
    spec::schedule::BackupSummary,
};

/// The state of a host's maintenance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Maintenance {
    /// Its package manager asks for a reboot.
    pub reboot_required: bool,
    /// The ID of the last maintenance command or defragmentation that succeeded here.
    pub completed: Option<String>,
    /// An upgrade that is staged here and not finished.
    pub upgrade: Option<UpgradeRecord>,
    /// That upgrade has renewed the certificates here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub upgrade_has_renewed: bool,
    /// The host activates swap at its next boot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub swap_at_boot: bool,
    /// Kernel settings for the pod network that the host has, and loses at its next boot, each as a sentence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_at_boot: Vec<String>,
    /// Files of Quorate's units and of package repositories that someone else has changed, as in [`super::Components::edited`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub edited: BTreeMap<String, BTreeSet<String>>,
    /// A fault of a drill is not reverted yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_fault: bool,
    /// Components have new timers or settings, and have not been healthy since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restarts_pods: bool,
    /// What Quorate has given to the components here.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// The backups that are left on a host without a schedule, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_backups: Vec<BackupSummary>,
    /// Its monitor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monitor: Option<Box<super::Monitor>>,
    /// The ports at which it shares the components' metrics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_metrics: Option<Box<super::SharedMetrics>>,
    /// What has to restart to read new keys or CAs.
    #[serde(default, skip_serializing_if = "Unloaded::is_empty")]
    pub unloaded: Unloaded,
    /// The unfinished change of the encryption key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_change: Option<KeyChange>,
    /// Its files have the modes and owners of `hardening`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hardened: bool,
    /// The kubelet's configuration lacks a field of `settings`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_kubelet_field: bool,
    /// The mode of its healthy kube-proxy. `None`: there is none, or [`super::Look::proxy_mode`] was not set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_mode: Option<String>,
}

/// The readers of files that have changed. A host records them before it changes a file, and forgets each one after its restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Unloaded {
    /// Static pods by name, `kubelet`, and [`Self::ADDONS`].
    pub readers: BTreeSet<String>,
    /// When the CA expires with which etcd has started, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_ca_not_after: Option<i64>,
}

impl Unloaded {
    /// The entry for `cluster-info` and the pods of the add-ons.
    pub const ADDONS: &str = "add-ons";

    /// Whether nothing has to restart.
    pub fn is_empty(&self) -> bool {
        self.readers.is_empty()
    }
}

/// A host's part in the change to an encryption key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyChange {
    /// The name of that key.
    pub key: String,
    /// This host has seen in etcd that no object needs another key.
    pub is_rewritten: bool,
}

impl Maintenance {
    /// A host that has none of this.
    pub fn none() -> Seen<Self> {
        Seen::now(Self::default())
    }
}

/// What in a cluster may not work with later versions of Kubernetes, according to one API server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Compatibility {
    /// APIs that clients have used since it started, each with the minor version that removes it.
    pub deprecated_apis: BTreeMap<String, u32>,
    /// The images of DaemonSets that install a pod network.
    pub network_images: BTreeSet<String>,
    /// The nodes that run containerd 1.
    pub old_containerd: BTreeSet<NodeName>,
}

impl Compatibility {
    /// A sentence for each of these APIs that this version no longer serves.
    pub fn removed(apis: &BTreeMap<String, u32>, target: Version) -> Vec<String> {
        apis.iter()
            .filter(|(_, minor)| **minor <= target.minor())
            .map(|(api, minor)| format!("clients use {api}, which 1.{minor} removes"))
            .collect()
    }
}

/// A host's part in an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeRecord {
    /// The new Kubernetes version.
    pub version: String,
    /// The ID of the bundle that was staged.
    pub bundle: String,
    /// Something on this host runs the new version.
    pub has_upgraded: bool,
    /// The part that is being replaced, and has not been healthy since.
    pub unverified: Option<UpgradePart>,
    /// The last attempt has failed, and etcd did not start after its rollback.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_etcd: bool,
}

/// What an upgrade replaces at once, and rolls back together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UpgradePart {
    /// The four static pods.
    ControlPlane,
    /// The kubelet, with the programs that are installed beside it.
    Kubelet,
}

impl UpgradeRecord {
    /// Whether the upgrade has changed what runs on this host.
    pub fn has_begun(&self) -> bool {
        self.has_upgraded || self.unverified.is_some()
    }
}

impl HostFacts {
    /// The unfinished upgrade of this host.
    ///
    /// # Errors
    /// [`Missing`] if the record was not observed.
    pub fn upgrade(&self) -> Result<Option<&UpgradeRecord>, Missing> {
        Ok(self.maintenance.get()?.upgrade.as_ref())
    }
}

impl Observation {
    /// The images of a static pod on the control-plane nodes that were observed.
    pub fn images_of<'a>(&'a self, spec: &'a Spec, pod: &'a str) -> impl Iterator<Item = &'a str> {
        spec.control_plane.keys().filter_map(move |node| {
            Some(
                self.host(node)
                    .ok()?
                    .manifests
                    .get()
                    .ok()?
                    .get(pod)?
                    .image
                    .as_str(),
            )
        })
    }

    /// The target of an unfinished upgrade that has changed a control-plane node.
    pub fn upgrading_to(&self, spec: &Spec) -> Option<&str> {
        let records = spec
            .control_plane
            .keys()
            .filter_map(|node| self.host(node).ok()?.upgrade().ok()?);
        records
            .filter(|record| record.has_begun())
            .map(|record| record.version.as_str())
            .next()
    }
}
