//! One machine: hardware, disk, and what runs in its memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use quorate_plan::{
    Claim, Fence, MemberId, NodeName,
    control_plane::{encryption::Encryption, restore::RestoreRecord},
    observation::{
        Balancer, Bootstrap, Cgroup, Components, DryRun, FileFault, HostMark, Kubelet, MachineKind,
        Maintenance, Manifest, MemberMark, Pki, Power, Sharing, System,
    },
    spec::schedule::ScheduledBackups,
};

use super::{etcd::ClusterId, foreign::ForeignDisk, volume::Volume};

/// A machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Machine {
    /// Its address.
    pub address: IpAddr,
    /// Quorate's provider creates it. Otherwise the user created it, and it always exists.
    pub provided: bool,
    /// Whether it runs.
    pub power: Power,
    /// Disconnected from its peers. The operator still reaches it.
    pub isolated: bool,
    /// The operator cannot reach it.
    pub unreachable: bool,
    /// Its hardware, and other software on it.
    pub hardware: Hardware,
    /// Number of boots so far.
    pub boots: u32,
    /// A block device for etcd, which remains when the machine is re-created. `None`: there is none.
    pub volume: Option<Volume>,
    /// What survives a power loss.
    pub disk: Disk,
    /// What a power loss erases.
    pub memory: Memory,
}

/// The properties of a machine, and the software on it that Quorate does not manage.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Hardware {
    /// Architecture.
    pub arch: String,
    /// systemd's version when it is PID 1.
    pub systemd: Option<u32>,
    /// Processors.
    pub cpus: u32,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Free space in bytes.
    pub disk_free_bytes: u64,
    /// The size of that disk, in bytes.
    pub disk_bytes: u64,
    /// Whether `runc` is missing.
    pub lacks_runc: bool,
    /// Whether containerd is installed without `ctr`.
    pub lacks_ctr: bool,
    /// Whether `etcdutl` is missing.
    pub lacks_etcdutl: bool,
    /// Its firewall, and what its system lacks. `None`: it reports neither.
    pub system: Option<Box<System>>,
    /// Ports that other hosts cannot reach. VRRP counts as port 0.
    pub closed_ports: BTreeSet<u16>,
    /// The network delivers no other address to it than its own.
    pub has_fixed_address: bool,
    /// What `status` and `check` find there, as `set` in scripts names it.
    pub faults: BTreeMap<String, String>,
    /// Whether it has no IPv6 address.
    pub lacks_ipv6: bool,
    /// Whether apt and dnf are missing.
    pub lacks_package_manager: bool,
    /// Whether SELinux is enforcing.
    pub enforces_selinux: bool,
    /// The version of a containerd that the owner has installed.
    pub containerd: Option<String>,
    /// Free space on etcd's separate disk, in bytes. `None`: etcd has no separate disk.
    pub etcd_free_bytes: Option<u64>,
    /// Mounts below the kubelet's directory, with the programs that use them.
    pub held_mounts: BTreeMap<String, BTreeSet<String>>,
    /// How far its clock is from the true time, in milliseconds.
    pub clock_off_ms: i64,
    /// Listening processes that Quorate does not manage, by TCP port.
    pub listening: BTreeMap<u16, String>,
    /// The 99th percentile of the duration of a disk sync, in milliseconds.
    pub fsync_p99_ms: u64,
    /// Size of etcd's database here, in bytes.
    pub db_bytes: u64,
    /// etcd's version here.
    pub etcd_version: String,
    /// Number of log entries that etcd on this machine has not applied yet.
    pub raft_lag: u64,
    /// The traits that the cluster's settings depend on.
    pub kind: MachineKind,
    /// It cannot change its connection tracking limit.
    pub fixed_conntrack_limit: bool,
}

impl Default for Hardware {
    fn default() -> Self {
        Self {
            arch: "x86_64".into(),
            systemd: Some(252),
            cpus: 2,
            memory_bytes: 4 << 30,
            disk_free_bytes: 40 << 30,
            disk_bytes: 80 << 30,
            lacks_runc: false,
            lacks_ctr: false,
            system: None,
            closed_ports: BTreeSet::new(),
            has_fixed_address: false,
            faults: BTreeMap::new(),
            lacks_etcdutl: false,
            lacks_ipv6: false,
            lacks_package_manager: false,
            enforces_selinux: false,
            containerd: None,
            etcd_free_bytes: None,
            held_mounts: BTreeMap::new(),
            clock_off_ms: 0,
            listening: BTreeMap::new(),
            fsync_p99_ms: 4,
            db_bytes: 20 << 20,
            etcd_version: "3.6.16".into(),
            raft_lag: 0,
            fixed_conntrack_limit: false,
            kind: MachineKind {
                cgroup: Cgroup::V2,
                oom_score_adjustable: true,
                swap: false,
                shared_disk: false,
            },
        }
    }
}

/// The contents of a machine's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Disk {
    /// The highest fencing token that the host has received.
    pub fence: Fence,
    /// The current operation. Whether its operator is connected is not on the disk: see [`Memory::connected`].
    pub claim: Option<Arc<Claim>>,
    /// The ownership marker.
    pub mark: Option<HostMark>,
    /// Kernel settings that Quorate has set, by name.
    pub sysctls: BTreeMap<String, String>,
    /// Managed lines of `/etc/hosts`.
    pub hosts_file: BTreeMap<String, IpAddr>,
    /// Addresses of the endpoint's name in lines of `/etc/hosts` that Quorate does not manage. They take precedence over managed lines.
    pub hosts_lines: BTreeSet<IpAddr>,
    /// Bundles.
    pub bundles: BTreeSet<String>,
    /// Installed components.
    pub components: Option<Components>,
    /// Images.
    pub images: BTreeSet<String>,
    /// Those of them whose program is empty.
    pub damaged_images: BTreeSet<String>,
    /// Units that start at boot.
    pub enabled: BTreeSet<String>,
    /// Certificates and keys.
    pub pki: Pki,
    /// Static pod manifests.
    pub manifests: BTreeMap<String, Manifest>,
    /// The manifests that kubeadm rendered for comparison, in a dry run.
    pub rendered: Option<DryRun>,
    /// Kubeconfigs, with the server that each one points to.
    pub kubeconfigs: BTreeMap<String, String>,
    /// Needed files that were deleted or emptied, by path.
    pub lost: BTreeMap<String, FileFault>,
    /// etcd's data directory is on the volume.
    pub volume_in_place: bool,
    /// etcd's data directory. `None`: empty.
    pub etcd: Option<EtcdDisk>,
    /// The member whose data etcd cannot read.
    pub unreadable: Option<MemberId>,
    /// Data that a reset or a restarted bootstrap has archived.
    pub archived: Vec<EtcdDisk>,
    /// The marker of the empty-data guard, outside etcd's data directory.
    pub marker: Option<MemberMark>,
    /// The record of a bootstrap on this host.
    pub bootstrap: Option<Bootstrap>,
    /// The configuration of the load balancer. Its fields `up` and `active` are not on the disk.
    pub balancer: Option<Balancer>,
    /// keepalived, and this host's part in the address that control-plane nodes share. Whether keepalived runs and which host holds the
    /// address is not on the disk.
    pub sharing: Sharing,
    /// The settings of its kubelet.
    pub kubelet: Kubelet,
    /// Version of the kubelet that was configured, without `v`.
    pub kubernetes: String,
    /// State that only a conversion uses.
    pub foreign: ForeignDisk,
    /// Its backup schedule.
    pub backups: Option<Box<ScheduledBackups>>,
    /// The record of the last restore.
    pub restore: Option<Box<RestoreRecord>>,
    /// Upgrades and maintenance commands.
    pub maintenance: Maintenance,
}

/// etcd's data directory. It records permanently which member of which cluster it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EtcdDisk {
    /// The cluster.
    pub cluster: ClusterId,
    /// The member.
    pub member: MemberId,
    /// Length of its log.
    pub index: u64,
}

/// What a power loss erases.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Memory {
    /// The ID of this boot. `None`: the number of boots is the ID.
    pub boot_id: Option<String>,
    /// A boot in progress. `None`: the machine has booted.
    pub boot: Option<Boot>,
    /// Units that run.
    pub active: BTreeSet<String>,
    /// Running units that exit immediately after every start.
    pub crashing: BTreeSet<String>,
    /// Static pods by manifest name, from the time at which the kubelet has read the manifest.
    pub pods: BTreeMap<String, Pod>,
    /// The encryption configuration with which its API server has started, if Quorate manages it.
    pub encryption: Option<Box<Encryption>>,
    /// It has the shared address although its keepalived does not hold it.
    pub leftover_address: bool,
    /// Its kubelet has lost its Node or its server. It only registers when it starts.
    pub unregistered: bool,
    /// The operator of the current operation has a connection to this host.
    pub connected: bool,
    /// Number of recipients for sealed secrets that the host has created since it booted.
    pub recipients: u32,
}

/// A boot in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Boot {
    /// Ticks until the machine responds.
    pub silent: u32,
    /// Further ticks until its units run.
    pub starting: u32,
}

/// A static pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Pod {
    /// The kubelet has started it. It does not respond yet.
    Starting,
    /// It responds.
    Serving,
    /// It exits immediately after every start, with this as its last message.
    Crashing(String),
}

impl Machine {
    /// An empty machine. One that a provider creates does not exist yet.
    pub fn new(_node: &NodeName, address: IpAddr, provided: bool) -> Self {
        Self {
            address,
            provided,
            power: if provided {
                Power::Absent
            } else {
                Power::Running
            },
            isolated: false,
            unreachable: false,
            hardware: Hardware::default(),
            boots: 1,
            volume: None,
            disk: Disk::default(),
            memory: Memory::default(),
        }
    }

    /// Whether the machine runs.
    pub fn on(&self) -> bool {
        self.power == Power::Running
    }

    /// Whether the machine runs, responds after its boot, and can be reached by the operator.
    pub fn answers(&self) -> bool {
        self.on() && !self.unreachable && self.memory.boot.is_none_or(|boot| boot.silent == 0)
    }

    /// Whether a unit runs.
    pub fn active(&self, unit: &str) -> bool {
        self.on()
            && self.memory.boot.is_none()
            && self.memory.active.contains(unit)
            && !self.memory.crashing.contains(unit)
    }

    /// Whether a static pod responds.
    pub fn serves(&self, pod: &str) -> bool {
        self.on() && self.memory.pods.get(pod) == Some(&Pod::Serving)
    }

    /// Starts a unit now and at every boot.
    pub fn enable(&mut self, unit: &str) {
        self.disk.enabled.insert(unit.to_owned());
        self.memory.active.insert(unit.to_owned());
    }

    /// Whether the empty-data guard keeps the kubelet from starting: an etcd voter ran on this host, and its data is missing.
    pub fn guard_holds(&self) -> bool {
        self.disk.marker.is_some() && self.disk.etcd.is_none()
    }
}
