//! The state of all machines, as seen in one observation. All hosts are observed in parallel, with one call to each. Each control-plane node queries
//! etcd and the API with the certificates on that node, so each of these views comes from an independent source.
//!
//! Start at [`Observation`]. Health is never observed: [`crate::derived::quorum`] derives it from several views.
//!
//! The facts are plain data. [`crate::state`] decides what is wanted of them.

mod balancer;
mod binary;
mod bootstrap;
mod broken_file;
mod checks;
mod cluster;
mod components;
mod conversion;
mod dry_run;
mod endpoint;
mod etcd_data;
mod infra;
mod kubelet;
mod maintenance;
mod manifest_fault;
mod monitor;
mod objects;
mod old_address;
mod pki;
mod restore;
mod sharing;
mod static_pods;
mod stray;
mod system;
mod volume;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    ClusterName, NodeName,
    control_plane::restore::RestoreRecord,
    intent::claim::{Claim, Fence},
    primitives::seen::{Missing, Seen},
    spec::{EtcdDevice, schedule::ScheduledBackups},
};

pub use crate::{
    control_plane::{kubeadm_config::KubeadmConfig, manifest::Manifest},
    primitives::{address::EndpointName, cgroup::Cgroup},
};
pub use balancer::Balancer;
pub use bootstrap::Bootstrap;
pub use broken_file::{BrokenFile, FileFault, FileKind};
pub use checks::{Checked, Standby, Trial, TrialKind, TrialResult};
pub(crate) use cluster::DNS;
pub use cluster::{ApiView, ClusterDns, EtcdView, FailingPod, Member, Node, Workload, alarm_of};
pub use components::{CNI_PLUGINS, Components, Package, Unit};
pub use conversion::{
    ApiConversion, Backup, ConnectedClient, ConversionLook, HostConversion, LARGE_PACKETS_LOST,
    OriginalObjects, Receipt, Snapshot, Stored,
};
pub use dry_run::DryRun;
pub use endpoint::{EndpointAnswer, EndpointView, HostsLine};
pub use etcd_data::{EtcdData, MemberMark};
pub use infra::{InfraView, MachineKind, Power, Target};
pub use kubelet::{Arguments, Kubelet};
pub use maintenance::{
    Compatibility, KeyChange, Maintenance, Unloaded, UpgradePart, UpgradeRecord,
};
pub use manifest_fault::ManifestFault;
pub use monitor::{Monitor, MonitorSettings, Receiver, SharedMetrics};
pub use objects::Owner;
pub use old_address::{OldAddress, OldAddressRule};
pub use pki::{Certificate, Pki};
pub use sharing::{Share, Sharing};
pub use static_pods::StaticPod;
pub use system::{ContainerdLosses, Firewall, Nft, System};
pub use volume::{EtcdVolume, OwnVolume, VolumeContent, VolumeMark};

/// One observation of all machines.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Observation {
    /// Every machine in the spec, each observed by a separate connection.
    pub hosts: BTreeMap<NodeName, Seen<HostFacts>>,
    /// etcd as each control-plane node sees it. These are independent sources. `None`: the host is known to run no etcd.
    pub etcd: BTreeMap<NodeName, Seen<Option<EtcdView>>>,
    /// The API as each control-plane node's own API server reports it. `None`: the host is known to run no API server.
    pub api: BTreeMap<NodeName, Seen<Option<ApiView>>>,
    /// The machines under the hosts, if Quorate creates them. Otherwise empty.
    pub infra: BTreeMap<NodeName, Seen<InfraView>>,
    /// What the cloud load balancer reports about each control-plane node that is, or may be, its target. Empty if there is no such load balancer.
    #[serde(default)]
    pub targets: BTreeMap<NodeName, Seen<Target>>,
    /// How often each host was checked, and how often it responded. A single failed check does not mean that a host is dead.
    pub sightings: BTreeMap<NodeName, Sightings>,
    /// By joining host: the images that cannot be copied to it and that it cannot pull, each with the cause. Only checked before a conversion is
    /// approved: see [`crate::planner::image_supply`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unavailable_images: BTreeMap<NodeName, Seen<BTreeMap<String, String>>>,
    /// By control-plane node with a ready API server. Empty: this was not asked for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub standbys: BTreeMap<NodeName, Seen<Standby>>,
    /// `None`: `check` has not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked: Option<Box<Checked>>,
}

/// The checks of one host over time, by the observer's own clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sightings {
    /// Number of checks so far. If the machine is known not to run, the host is not contacted, which counts as a check without a response.
    pub looks: u32,
    /// Number of checks with a response.
    pub answered: u32,
    /// Time from the first to the latest check.
    pub over: Duration,
    /// Number of consecutive checks without a response, up to the latest one.
    pub silent_looks: u32,
    /// Time from the first to the latest of these.
    pub silent: Duration,
}

impl Sightings {
    /// Adds one more check, `since` after the previous one.
    pub fn look(&mut self, answered: bool, since: Duration) {
        if self.looks > 0 {
            self.over += since;
        }
        self.looks += 1;
        if answered {
            self.answered += 1;
            self.silent_looks = 0;
            self.silent = Duration::ZERO;
        } else {
            if self.silent_looks > 0 {
                self.silent += since;
            }
            self.silent_looks += 1;
        }
    }
}

impl Observation {
    /// Increases the age of all facts, by the time that the observation was in transit.
    pub fn grow_older(&mut self, by: Duration) {
        let Self {
            hosts,
            etcd,
            api,
            infra,
            targets,
            sightings: _,
            unavailable_images: _,
            standbys: _,
            checked: _,
        } = self;
        hosts.values_mut().for_each(|seen| seen.grow_older(by));
        etcd.values_mut().for_each(|seen| seen.grow_older(by));
        api.values_mut().for_each(|seen| seen.grow_older(by));
        infra.values_mut().for_each(|seen| seen.grow_older(by));
        targets.values_mut().for_each(|seen| seen.grow_older(by));
    }

    /// The facts about `node`.
    ///
    /// # Errors
    /// [`Missing`] if the host was not checked, or did not respond.
    pub fn host(&self, node: &NodeName) -> Result<&HostFacts, Missing> {
        match self.hosts.get(node) {
            Some(seen) => seen.get(),
            None => Err(Missing::not_looked(format!("host {node}"))),
        }
    }

    /// etcd as `observer` sees it. `None`: that host is known to run none.
    ///
    /// # Errors
    /// [`Missing`] if the host was not checked, or its etcd did not respond.
    pub fn etcd_at(&self, observer: &NodeName) -> Result<Option<&EtcdView>, Missing> {
        match self.etcd.get(observer) {
            Some(seen) => Ok(seen.get()?.as_ref()),
            None => Err(Missing::not_looked(format!("etcd on {observer}"))),
        }
    }

    /// The API as the API server on `observer` reports it. `None`: that host is known to run none.
    ///
    /// # Errors
    /// [`Missing`] if the host was not checked, or its API server did not respond.
    pub fn api_at(&self, observer: &NodeName) -> Result<Option<&ApiView>, Missing> {
        match self.api.get(observer) {
            Some(seen) => Ok(seen.get()?.as_ref()),
            None => Err(Missing::not_looked(format!("the API on {observer}"))),
        }
    }

    /// The API as reported by a ready API server. The latest view counts, so a host's own new observation takes precedence over an older one from the
    /// operator's machine. Among equally old views, the first one by node name counts. `None`: every host is known to run no API server.
    ///
    /// # Errors
    /// [`Missing`] if no API server is ready, and at least one was not observed or responded without being ready.
    pub fn api(&self) -> Result<Option<&ApiView>, Missing> {
        let mut missing = None;
        let mut latest: Option<(Duration, &ApiView)> = None;
        for (node, seen) in &self.api {
            match seen {
                Seen::Known {
                    value: Some(view),
                    age,
                } if view.readyz.ready => {
                    if latest.is_none_or(|(other, _)| *age < other) {
                        latest = Some((*age, view));
                    }
                }
                Seen::Known {
                    value: Some(view), ..
                } => {
                    missing.get_or_insert_with(|| {
                        Missing::no_answer(
                            format!("the API on {node}"),
                            format!("/readyz answers {}", view.readyz.status),
                        )
                    });
                }
                Seen::Known { value: None, .. } => {}
                Seen::Unknown(why) => {
                    missing.get_or_insert_with(|| why.clone());
                }
            }
        }
        match (latest, missing) {
            (Some((_, view)), _) => Ok(Some(view)),
            (None, Some(missing)) => Err(missing),
            (None, None) => Ok(None),
        }
    }

    /// What the cloud load balancer reports about `node`.
    ///
    /// # Errors
    /// [`Missing`] if the load balancer was not queried, or did not respond.
    pub fn target(&self, node: &NodeName) -> Result<&Target, Missing> {
        match self.targets.get(node) {
            Some(seen) => seen.get(),
            None => Err(Missing::not_looked(format!("target {node}"))),
        }
    }

    /// Adds the report of one host. What a [stray member](Self::stray_cluster) reports about its cluster becomes unknown.
    pub fn record(&mut self, node: &NodeName, report: Seen<HostReport>) {
        match report {
            Seen::Known { value, age } => {
                self.hosts.insert(
                    node.clone(),
                    Seen::Known {
                        value: value.facts,
                        age,
                    },
                );
                self.etcd.insert(node.clone(), on(node, value.etcd));
                self.api.insert(node.clone(), on(node, value.api));
                self.disregard_strays();
            }
            Seen::Unknown(missing) => {
                self.hosts
                    .insert(node.clone(), Seen::Unknown(missing.clone()));
                self.etcd
                    .insert(node.clone(), Seen::Unknown(missing.clone()));
                self.api.insert(node.clone(), Seen::Unknown(missing));
            }
        }
    }
}

/// Adds the host's name to a fact that is missing.
fn on<T>(node: &NodeName, seen: Seen<T>) -> Seen<T> {
    match seen {
        Seen::Unknown(missing) => Seen::Unknown(missing.on(node)),
        known @ Seen::Known { .. } => known,
    }
}

/// What a host has to observe besides itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Look {
    /// The cluster's name, as it should be in the host's ownership marker.
    pub cluster: ClusterName,
    /// The endpoint's name and port. The host resolves the name and requests `/readyz`.
    pub endpoint: Option<EndpointName>,
    /// The address of cluster DNS. The host queries it for `kubernetes.default.svc.cluster.local`.
    pub dns: Option<IpAddr>,
    /// The separate block device for etcd on that host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_device: Option<EtcdDevice>,
    /// What to observe for a conversion.
    pub conversion: Option<ConversionLook>,
    /// Whether to observe [`Compatibility`], which takes longer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compatibility: bool,
    /// Whether to ask kube-proxy for its mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxy_mode: bool,
}

/// What one host reports about itself, its etcd and its API server, in one round trip.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostReport {
    /// The machine itself.
    pub facts: HostFacts,
    /// The cluster as its etcd member reports it. `Known(None)`: the host has no etcd manifest.
    pub etcd: Seen<Option<EtcdView>>,
    /// The cluster as its API server reports it. `Known(None)`: the host has no kube-apiserver manifest.
    pub api: Seen<Option<ApiView>>,
}

/// The facts that a machine reports about itself. Each field can be unknown on its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostFacts {
    /// Hardware, system, identity.
    pub machine: Seen<Machine>,
    /// Whether the system is still booting. Services that do not run yet may start in a moment.
    pub booting: Seen<bool>,
    /// Quorate's ownership marker, with the cluster that this host belongs to. `None`: it belongs to no cluster of Quorate.
    pub mark: Seen<Option<HostMark>>,
    /// The highest fencing token that this host has received, and the running operation.
    pub fencing: Seen<Fencing>,
    /// Relevant kernel settings, by sysctl name. Settings that the machine does not have are absent.
    pub sysctls: Seen<BTreeMap<String, String>>,
    /// Lines of `/etc/hosts` that Quorate manages: name to address.
    pub hosts_file: Seen<BTreeMap<String, IpAddr>>,
    /// The complete bundles on this host, by ID.
    pub bundles: Seen<BTreeSet<String>>,
    /// Installed components. `None`: Quorate installed none.
    pub components: Seen<Option<Components>>,
    /// References of the images in containerd's `k8s.io` namespace. Empty if containerd is not installed.
    pub images: Seen<BTreeSet<String>>,
    /// Those of them whose files have changed since Quorate verified them, each with the first change. Empty while `images` is unknown.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub damaged_images: BTreeMap<String, String>,
    /// Relevant systemd units, by name without `.service`: `containerd`, `kubelet`, `quorate-lb`. Units that are not installed are absent.
    pub units: Seen<BTreeMap<String, Unit>>,
    /// The settings of its kubelet. `None`: this was not requested.
    #[serde(default = "not_asked")]
    pub kubelet: Seen<Option<Kubelet>>,
    /// Certificates and keys in `/etc/kubernetes/pki`.
    pub pki: Seen<Pki>,
    /// Static pod manifests, by file name without `.yaml`.
    pub manifests: Seen<BTreeMap<String, Manifest>>,
    /// Whether the control plane's static pods run, by file name without `.yaml`. Pods without a manifest are absent.
    #[serde(default = "StaticPod::not_recorded")]
    pub static_pods: Seen<BTreeMap<String, StaticPod>>,
    /// Problems with files in the manifests' folder, by complete file name.
    #[serde(default = "no_faults")]
    pub manifest_faults: Seen<BTreeMap<String, ManifestFault>>,
    /// The static pod manifests that kubeadm would write for this host, as rendered for the last comparison. `None`: there was none.
    #[serde(rename = "rehearsed")]
    pub rendered: Seen<Option<DryRun>>,
    /// Kubeconfigs in `/etc/kubernetes` by file name, with the server that each points to.
    pub kubeconfigs: Seen<BTreeMap<String, String>>,
    /// Files that the node needs at its next boot and cannot use, by path.
    #[serde(default = "BrokenFile::none")]
    pub broken_files: Seen<BTreeMap<String, BrokenFile>>,
    /// etcd's data on this host.
    pub etcd_data: Seen<EtcdData>,
    /// Its etcd answers no client, and its metrics show that it runs without a leader. A member that starts without a quorum looks like this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub etcd_lacks_leader: bool,
    /// Free space on the file system that has etcd's data, in bytes. `None`: the folder does not exist, or this was not observed.
    #[serde(default = "not_asked")]
    pub etcd_free_bytes: Seen<Option<u64>>,
    /// Mounts in the kubelet's folder that cannot be unmounted, each with the programs on the host that have files open there. Volumes that only
    /// their pods use are not included.
    #[serde(default = "mounts_not_looked_at")]
    pub held_mounts: Seen<BTreeMap<String, BTreeSet<String>>>,
    /// The block device for etcd. `None`: this was not requested.
    #[serde(default = "not_asked")]
    pub etcd_volume: Seen<Option<EtcdVolume>>,
    /// The bootstrap on this host, in progress or finished. `None`: the host never took part in one.
    #[serde(rename = "founding")]
    pub bootstrap: Seen<Option<Bootstrap>>,
    /// The load balancer on this host. `None`: none is configured.
    pub balancer: Seen<Option<Balancer>>,
    /// The endpoint as this host sees it. `None`: this was not requested.
    pub endpoint: Seen<Option<EndpointView>>,
    /// Cluster DNS as this host sees it: the addresses of `kubernetes.default`. `None`: this was not requested.
    pub dns: Seen<Option<BTreeSet<IpAddr>>>,
    /// TCP ports in use, each with the name of the process that listens.
    pub listening: Seen<BTreeMap<u16, String>>,
    /// Facts for a conversion. `None`: these were not requested.
    #[serde(default = "not_asked")]
    pub conversion: Seen<Option<Box<HostConversion>>>,
    /// The rule for clients that use this host's address from before the cluster had an endpoint. `None`: there is no rule, and all clients may use
    /// it.
    #[serde(default = "not_asked")]
    pub old_address: Seen<Option<OldAddress>>,
    /// This host's part in the shared address of the control-plane nodes.
    #[serde(default = "Sharing::none")]
    pub sharing: Seen<Sharing>,
    /// Its scheduled backups. `None`: it has no schedule.
    #[serde(default = "not_asked")]
    pub backups: Seen<Option<Box<ScheduledBackups>>>,
    /// The last restore in which this host took part.
    #[serde(default = "not_asked")]
    pub restore: Seen<Option<Box<RestoreRecord>>>,
    /// Upgrades, maintenance commands and pending reboots.
    #[serde(default = "Maintenance::none")]
    pub maintenance: Seen<Maintenance>,
}

/// For records that were written before hosts reported this: it was not observed.
fn nothing_yet<T>() -> Seen<T> {
    Seen::Unknown(Missing::not_looked("additional facts for a conversion"))
}

fn no_faults() -> Seen<BTreeMap<String, ManifestFault>> {
    Seen::now(BTreeMap::new())
}

fn mounts_not_looked_at<T>() -> Seen<T> {
    Seen::Unknown(Missing::not_looked("mounts below the kubelet's folder"))
}

/// For records that were written before hosts reported this: it was not requested.
fn not_asked<T>() -> Seen<Option<T>> {
    Seen::now(None)
}

/// Hardware, system and identity of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Machine {
    /// `/etc/machine-id`.
    pub machine_id: String,
    /// Changes with every boot.
    pub boot_id: String,
    /// Whether it booted so recently that static pods may still be starting, which they do after systemd has finished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub just_booted: bool,
    /// The host name.
    pub hostname: String,
    /// As `uname -m`: `x86_64`.
    pub arch: String,
    /// `ID` and `VERSION_ID` of os-release: `debian 12`.
    pub os: String,
    /// Kernel release.
    pub kernel: String,
    /// systemd's version when it is PID 1.
    pub systemd: Option<u32>,
    /// Processors.
    pub cpus: u32,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Free space for `/var/lib`, in bytes.
    pub disk_free_bytes: u64,
    /// Size of that file system, in bytes. 0: unknown.
    #[serde(default)]
    pub disk_bytes: u64,
    /// Control groups of the machine.
    pub cgroup: Cgroup,
    /// Whether processes may lower their OOM score. This needs CAP_SYS_RESOURCE outside of any user namespace.
    pub oom_score_adjustable: bool,
    /// Whether swap is in use.
    pub swap: bool,
    /// Whether it is known that the host cannot change the size of the connection tracking table, as in a container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fixed_conntrack_limit: bool,
    /// See [`MachineKind::shared_disk`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared_disk: bool,
    /// Whether the program `runc`, which the system's packages install, is known to be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_runc: bool,
    /// Whether the host is known to have containerd, but not its client `ctr`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_ctr: bool,
    /// Whether the host is known to lack `etcdutl`. It does not if its etcd has the program although the official image with that tag has none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_etcdutl: bool,
    /// Whether both apt and dnf are known to be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_package_manager: bool,
    /// See [`HostFacts::system`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Box<System>>,
    /// Whether SELinux is known to be enforcing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enforces_selinux: bool,
    /// The version of a containerd that the host has before it gets components. Workers that have joined do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub containerd: Option<String>,
    /// UTC by this host's clock, in milliseconds since 1970.
    pub clock_ms: u64,
    /// The host's addresses.
    pub addresses: BTreeSet<IpAddr>,
    /// For its IPv4 addresses, the IPv6 address that a node of a dual-stack cluster has beside that one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ipv6_beside: BTreeMap<IpAddr, std::net::Ipv6Addr>,
    /// Hash of the `quorate` binary that made this report.
    pub binary: String,
}

impl Machine {
    /// The properties that the cluster's settings depend on.
    pub fn kind(&self) -> MachineKind {
        MachineKind {
            cgroup: self.cgroup,
            oom_score_adjustable: self.oom_score_adjustable,
            swap: self.swap,
            shared_disk: self.shared_disk,
        }
    }
}

/// Quorate's ownership marker on a host that it prepared. It keeps operators of other clusters from changing the host by mistake.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostMark {
    /// The cluster the host belongs to.
    pub cluster: ClusterName,
    /// The host's node name in the cluster.
    pub node: NodeName,
    /// Whether `quorate` may run drills on the cluster, or destroy it, without being given its name.
    pub disposable: bool,
}

/// The fencing token and the lock of a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fencing {
    /// The highest token that the host has received. It refuses requests with a lower one. 0: no operation has ever locked the host.
    pub highest: Fence,
    /// The running operation: its operator and what that operator wants. `None`: the last operation has ended.
    pub claim: Option<Claim>,
    /// Whether the operator of the running operation is connected to this host now.
    pub connected: bool,
}

/// The response of an API server to `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Readyz {
    /// Whether it was `ok`.
    pub ready: bool,
    /// HTTP status.
    pub status: u16,
    /// Names of the failing checks.
    pub failing: BTreeSet<String>,
}

impl HostFacts {
    /// The facts about a machine that does not exist yet: it is known to be empty. Its hardware is unknown.
    pub fn empty(node: &NodeName) -> Self {
        let not_created = || Missing::not_looked(format!("{node}, which is not created yet"));
        Self {
            machine: Seen::Unknown(not_created()),
            booting: Seen::now(false),
            mark: Seen::now(None),
            fencing: Seen::now(Fencing::default()),
            sysctls: Seen::now(BTreeMap::new()),
            hosts_file: Seen::now(BTreeMap::new()),
            bundles: Seen::now(BTreeSet::new()),
            components: Seen::now(None),
            images: Seen::now(BTreeSet::new()),
            damaged_images: BTreeMap::new(),
            units: Seen::now(BTreeMap::new()),
            kubelet: Seen::now(None),
            pki: Seen::now(Pki::default()),
            manifests: Seen::now(BTreeMap::new()),
            static_pods: Seen::now(BTreeMap::new()),
            manifest_faults: no_faults(),
            rendered: Seen::now(None),
            kubeconfigs: Seen::now(BTreeMap::new()),
            broken_files: BrokenFile::none(),
            etcd_data: Seen::now(EtcdData::default()),
            etcd_lacks_leader: false,
            etcd_free_bytes: Seen::now(None),
            held_mounts: Seen::now(BTreeMap::new()),
            etcd_volume: Seen::now(None),
            bootstrap: Seen::now(None),
            balancer: Seen::now(None),
            endpoint: Seen::now(None),
            dns: Seen::now(None),
            listening: Seen::now(BTreeMap::new()),
            conversion: Seen::now(None),
            old_address: Seen::now(None),
            sharing: Sharing::none(),
            backups: Seen::now(None),
            restore: Seen::now(None),
            maintenance: Maintenance::none(),
        }
    }
}
