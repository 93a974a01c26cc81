//! The components, packages and systemd units on a host.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Cgroup;

/// The folder of the CNI plugins.
pub const CNI_PLUGINS: &str = "/opt/cni/bin";

/// Installed components.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Components {
    /// The bundle they came from.
    pub bundle: String,
    /// Files that differ from the installed ones: missing, or with another size or time. Edited ones are not among them.
    pub differing: BTreeSet<String>,
    /// Configuration files, programs and CNI plugins that someone else has changed, each with the names of the settings that are known to differ.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub edited: BTreeMap<String, BTreeSet<String>>,
    /// The cgroup version whose driver the host has, which need not be its current one. `None`: every file that names the driver is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured_for: Option<Cgroup>,
    /// Whether containerd is configured for another cgroup driver than the kubelet uses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drivers_differ: bool,
    /// [`crate::kubeadm::RuntimeSettings::digest`] of the settings with which containerd and the kubelet were configured.
    pub configuration: String,
    /// If the programs come from packages: those of [`crate::spec::Packages::NAMES`] that are installed now. `None`: the programs come from the
    /// bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packages: Option<BTreeMap<String, Package>>,
}

/// An installed package.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Package {
    /// Its version, with the revision.
    pub version: String,
    /// Whether it is held, so that no system upgrade changes it.
    pub held: bool,
}

/// A systemd unit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Unit {
    /// Whether it runs, as `systemctl is-active` decides it: a unit that reloads does.
    pub active: bool,
    /// Whether it starts at boot.
    pub enabled: bool,
    /// `ActiveState/SubState`, for messages.
    pub state: String,
}

impl Unit {
    /// Whether systemd runs the unit or keeps trying to. A unit that crashes again and again is not active between two attempts.
    pub fn kept_running(&self) -> bool {
        let state = self.state.split('/').next().unwrap_or_default();
        self.active || matches!(state, "activating" | "reloading" | "deactivating")
    }
}
