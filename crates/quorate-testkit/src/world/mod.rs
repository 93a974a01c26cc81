//! The simulated cluster: machines, their disks, their running processes, and their etcd clusters. Start at [`World`].
//!
//! Details that do not matter are simplified: time passes in ticks ([`World::tick`]), a log is only its length, a certificate only its
//! names. The simulation is exact where decisions depend on it: which etcd members exist, which of them vote, which host has whose data,
//! and by which rule etcd or kubeadm refuses a request.

pub mod act;
mod bootstrap;
mod cas;
mod certificates;
mod check;
mod components;
mod conversion;
mod effects;
pub mod encryption;
pub mod etcd;
mod existing;
pub mod fault;
pub mod foreign;
pub mod gate;
mod images;
pub mod kube;
mod leave;
mod lost;
pub mod machine;
mod maintenance;
mod monitor;
pub mod nlb;
mod old;
mod report;
pub mod restore;
mod settings;
mod sharing;
mod system;
mod tick;
pub mod volume;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use quorate_plan::{
    Intent, NodeName, Observation, Seen,
    observation::{EndpointName, InfraView, Power, Sightings},
    spec::{BalancerSpec, Spec},
};

pub use act::ActError;
pub(crate) use conversion::kubelet_of;
pub use etcd::{ClusterId, EtcdCluster};
pub use machine::{Disk, Hardware, Machine};
pub use nlb::Nlb;
pub use volume::Volume;

/// The hash of the `quorate` binary that runs on every simulated host.
pub const BINARY: &str = "b1";

/// The initial time of every clock: 2027-01-15, in milliseconds since 1970.
pub const CLOCK_MS: u64 = 1_800_000_000_000;

/// The address of a load balancer that Quorate does not manage.
pub const USERS_BALANCER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 250));

/// Everything outside the operator's machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    /// Every machine of the cluster file, created or not. Clones of a world share the machines in which they do not differ.
    pub machines: BTreeMap<NodeName, Arc<Machine>>,
    /// Every etcd cluster that was ever started, by ID. More than one with a leader is a split brain.
    pub clusters: BTreeMap<ClusterId, EtcdCluster>,
    /// The API endpoint that hosts resolve and connect to.
    pub endpoint: EndpointName,
    /// The address of cluster DNS, which hosts query.
    pub dns: Option<IpAddr>,
    /// The addresses that the endpoint's name resolves to without entries of Quorate. Empty: the name does not resolve.
    pub resolves: BTreeSet<IpAddr>,
    /// The load balancer that Quorate does not manage forwards to the ready API servers.
    pub users_balancer: bool,
    /// That load balancer also forwards a host's connections back to the same host.
    pub hairpin: bool,
    /// The cloud load balancer, if there is one.
    pub nlb: Option<Nlb>,
    /// True time, in milliseconds since 1970; machines' clocks differ from it by [`Hardware::clock_off_ms`].
    pub now_ms: u64,
    /// Number of CA sets created so far. It makes each set unique.
    pub authorities: u32,
    /// The cluster existed before Quorate, see [`World::existing_cluster`]. Only then do hosts report what a conversion needs to know.
    pub foreign: bool,
    /// Backups, by the hash of their snapshot.
    pub backups: BTreeMap<String, restore::Backup>,
}

impl World {
    /// The initial state: machines of a local provider do not exist yet, all others run and are empty.
    pub fn new(spec: &Spec) -> Self {
        let mut world = Self {
            machines: BTreeMap::new(),
            clusters: BTreeMap::new(),
            endpoint: spec.endpoint.clone(),
            dns: quorate_plan::kubeadm::dns_address(&spec.network.services),
            resolves: BTreeSet::new(),
            users_balancer: true,
            hairpin: true,
            nlb: None,
            now_ms: CLOCK_MS,
            authorities: 0,
            foreign: false,
            backups: BTreeMap::new(),
        };
        world.know(spec);
        world
    }

    /// Adds the machines that are new in a cluster file, as when a user adds a line to it. They are like the existing ones: all machines of
    /// a cluster are of the same kind.
    pub fn know(&mut self, spec: &Spec) {
        let kind = self.machines.values().next().map(|one| one.hardware.kind);
        for (node, machine, _) in spec.machines() {
            self.machines.entry(node.clone()).or_insert_with(|| {
                let mut new = Machine {
                    volume: machine.etcd_device.as_ref().map(|_| Volume::default()),
                    ..Machine::new(node, machine.address, spec.local())
                };
                if let Some(kind) = kind {
                    new.hardware.kind = kind;
                }
                Arc::new(new)
            });
        }
        self.know_nlb(spec);
        if !spec.hosts_file {
            self.resolves = match spec.balancer {
                // The owner of the name creates a DNS record once there is a control-plane node.
                BalancerSpec::Dns => self.resolves.clone(),
                BalancerSpec::Quorate { .. }
                | BalancerSpec::Shared { .. }
                | BalancerSpec::External
                | BalancerSpec::Nlb { .. } => {
                    [spec.endpoint_address().unwrap_or(USERS_BALANCER)].into()
                }
            };
        }
    }

    /// Adds the workers of a cluster file as if they had joined like `worker` did. Tests get a large cluster without the time to grow it.
    pub fn know_like(&mut self, spec: &Spec, worker: &NodeName) {
        self.know(spec);
        let pattern = self.machine(worker).clone();
        for node in spec.workers.keys().filter(|node| *node != worker) {
            let machine = self.machine_mut(node);
            machine.disk = pattern.disk.clone();
            machine.memory = pattern.memory.clone();
            if let Some(mark) = &mut machine.disk.mark {
                mark.node = node.clone();
            }
        }
        self.settle();
    }

    /// Returns a machine.
    ///
    /// # Panics
    /// If no cluster file contains the name: tests must name machines that exist.
    pub fn machine(&self, node: &NodeName) -> &Machine {
        self.machines
            .get(node)
            .unwrap_or_else(|| panic!("no machine {node} in this world"))
    }

    /// Returns a machine to change it.
    ///
    /// # Panics
    /// Like [`World::machine`].
    pub fn machine_mut(&mut self, node: &NodeName) -> &mut Machine {
        let machine = self.machines.get_mut(node);
        Arc::make_mut(machine.unwrap_or_else(|| panic!("no machine {node} in this world")))
    }

    /// The machine at that address.
    pub fn at(&self, address: IpAddr) -> Option<(&NodeName, &Machine)> {
        self.machines
            .iter()
            .find(|(_, machine)| machine.address == address)
            .map(|(node, machine)| (node, machine.as_ref()))
    }

    /// The state of the machines, as their provider reports it.
    pub fn infra(&self) -> BTreeMap<NodeName, Seen<InfraView>> {
        self.machines
            .iter()
            .filter(|(_, machine)| machine.provided)
            .map(|(node, machine)| {
                let view = InfraView {
                    power: machine.power,
                    kind: machine.hardware.kind,
                    fixed_conntrack_limit: machine.hardware.fixed_conntrack_limit,
                };
                (node.clone(), Seen::now(view))
            })
            .collect()
    }

    /// An observation of everything, as the operator's machine makes it when every connection works and it has observed for half a minute.
    pub fn observe(&self, intent: &Intent) -> Observation {
        let mut seen = Observation {
            infra: self.infra(),
            targets: self.targets(),
            ..Observation::default()
        };
        for (node, ..) in intent.machines() {
            let report = self.report(node);
            seen.sightings.insert(node.clone(), watched(&report));
            seen.record(node, report);
        }
        seen
    }

    /// The provider creates or starts a machine.
    pub fn provide(&mut self, node: &NodeName) {
        match self.machine(node).power {
            Power::Absent => self.machine_mut(node).power = Power::Running,
            Power::Off => self.power_on(node),
            Power::Frozen => self.thaw(node),
            Power::Running => {}
        }
    }

    /// Whether two hosts can send packets to each other.
    pub fn connected(&self, a: &NodeName, b: &NodeName) -> bool {
        let alone = |node| {
            let machine = self.machine(node);
            machine.isolated || machine.power != Power::Running
        };
        if a == b {
            self.machine(a).power == Power::Running
        } else {
            !alone(a) && !alone(b)
        }
    }
}

/// Probes over half a minute that all had the same result as the latest one.
fn watched(report: &Seen<quorate_plan::observation::HostReport>) -> Sightings {
    let answered = match report {
        Seen::Known { .. } => true,
        Seen::Unknown(_) => false,
    };
    let mut sightings = Sightings::default();
    for _ in 0..7 {
        sightings.look(answered, Duration::from_secs(5));
    }
    sightings
}
