//! What a host's operating system lacks, or puts in the way of a node.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{HostFacts, Observation};
use crate::{Missing, NodeName, control_plane::kube_vip::KubeVip};

/// The parts of the operating system in which servers differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct System {
    /// Whether it has the program `nft`.
    pub nft: Nft,
    /// Modules for pods that the running kernel neither has nor can load. Nodes that have joined do not report them.
    pub missing_modules: BTreeSet<String>,
    /// The peers to which a stream of its etcd is stalled. After a partition, TCP waits up to two minutes before it sends again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stalled_peers: BTreeSet<IpAddr>,
    /// Its active firewall.
    pub firewall: Option<Firewall>,
    /// The digest of the rules that Quorate has added to it. `None` also if its rules have changed since.
    pub opened: Option<String>,
    /// The shared address at which another host has reached this one in a test.
    pub tested_address: Option<IpAddr>,
    /// The socket of its kubelet's container runtime, if that is not containerd's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_runtime: Option<String>,
    /// Its kubelet is told to run on cgroup v1.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allows_cgroup_v1: bool,
    /// Its static pod of kube-vip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kube_vip: Option<KubeVip>,
    /// That pod has a process.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_kube_vip: bool,
    /// The error with which its kubelet has last exited, while it does not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubelet_error: Option<String>,
    /// What its containerd 1 would lose in an upgrade. Only observed with [`super::Look::compatibility`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub containerd_losses: Option<ContainerdLosses>,
}

/// The settings that the owner has to change before containerd 2 replaces version 1, as sentences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ContainerdLosses {
    /// Pulls or pods would fail.
    pub certain: Vec<String>,
    /// They may fail.
    pub possible: Vec<String>,
}

/// Whether a host has `nft`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Nft {
    /// It has.
    #[default]
    Installed,
    /// It has not.
    Missing,
    /// Its installation has failed since the last boot.
    Unavailable,
}

/// A manager of a host's firewall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Firewall {
    /// That of RHEL and its relatives.
    Firewalld,
    /// That of Ubuntu.
    Ufw,
}

impl Firewall {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Firewalld => "firewalld",
            Self::Ufw => "ufw",
        }
    }
}

impl HostFacts {
    /// `None`: an earlier release recorded these facts.
    ///
    /// # Errors
    /// [`Missing`] if the machine was not observed.
    pub fn system(&self) -> Result<Option<&System>, Missing> {
        Ok(self.machine.get()?.system.as_deref())
    }
}

impl Observation {
    /// The system of a host, if that was observed.
    pub fn system(&self, node: &NodeName) -> Option<&System> {
        self.host(node).ok()?.system().ok()?
    }

    /// The kube-vip of the first host that has one.
    pub fn kube_vip(&self) -> Option<&KubeVip> {
        self.hosts
            .keys()
            .find_map(|node| self.system(node)?.kube_vip.as_ref())
    }
}
