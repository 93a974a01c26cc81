//! The wanted cluster: the cluster file, parsed, checked and completed. Start at [`Spec`]; [`parse`] reads the text.
//!
//! A `Spec` is complete: names and addresses that the file leaves to Quorate are filled in, by rules that only depend on the file.

mod access;
mod backups;
mod check;
mod components;
mod device;
mod drill;
mod elsewhere;
mod endpoint;
mod file;
mod findings;
mod hardening;
mod hosts;
mod inventory;
mod ipv6;
mod kubelet;
mod kubelet_fields;
mod labels;
pub mod monitoring;
mod nets;
mod network;
mod packages;
pub mod parse;
pub mod ports;
mod raw;
mod read;
pub mod s3_url;
pub mod schedule;
mod schema;
mod settings;
mod system;
mod target_group;
mod timers;
mod volumes;
mod yaml;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ClusterName, NodeName,
    control_plane::{
        settings::{
            SettingsSpec,
            node::{self, NodeSettings},
        },
        timers::TimersSpec,
    },
    primitives::address::{EndpointName, Peer},
    spec::{monitoring::MonitoringSpec, schedule::BackupSchedule},
};

pub use access::OperatorAccess;
pub use device::EtcdDevice;
pub use drill::{DrillSpec, Objective};
pub use inventory::{Inventory, Listed};
pub use packages::{Official, Packages, Proxy};
pub use parse::{mentions_backups, parse, parse_with};
pub use schema::schema;
pub use system::LocalSystem;
pub use target_group::TargetGroup;

/// The wanted cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The cluster's name.
    pub name: ClusterName,
    /// Kubernetes version, without `v`.
    pub kubernetes: String,
    /// The stable name of the API.
    pub endpoint: EndpointName,
    /// What is behind the endpoint.
    pub balancer: BalancerSpec,
    /// Whether Quorate writes the endpoint's name into `/etc/hosts` on the machines.
    pub hosts_file: bool,
    /// Control-plane nodes, by name.
    pub control_plane: BTreeMap<NodeName, Machine>,
    /// Whether a new cluster is bootstrapped on all control-plane nodes together, or on the first one, which the others join.
    pub bring_up: BringUp,
    /// Workers, by name.
    pub workers: BTreeMap<NodeName, Machine>,
    /// Networks.
    pub network: NetworkSpec,
    /// Where the machines come from.
    pub provider: Provider,
    /// The bundle's directory as in the file, relative to the file. `None`: the default place.
    pub bundle: Option<String>,
    /// The packages that provide Kubernetes' programs. A bundle then provides what runs in pods, unless they are [`Official`]. `None`:
    /// everything comes from the bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packages: Option<Packages>,
    /// Quorate installs no components: another tool has installed those of the existing hosts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub installs_nothing: bool,
    /// The timers of leader elections.
    #[serde(default, skip_serializing_if = "TimersSpec::is_empty")]
    pub timers: TimersSpec,
    /// Arguments and files of the components.
    #[serde(default, skip_serializing_if = "SettingsSpec::is_empty")]
    pub settings: SettingsSpec,
    /// The backup schedule. `None`: the nodes keep the one that they have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupSchedule>,
    /// The monitor on the control-plane nodes, and who may read the components' metrics.
    #[serde(default, skip_serializing_if = "MonitoringSpec::is_kept")]
    pub monitoring: MonitoringSpec,
    /// The objectives of drills.
    #[serde(default, skip_serializing_if = "DrillSpec::is_empty")]
    pub drill: DrillSpec,
    /// How the operator's machine reaches the cluster from outside its network.
    #[serde(default, skip_serializing_if = "OperatorAccess::is_empty")]
    pub operator: OperatorAccess,
}

/// What is behind the endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BalancerSpec {
    /// `quorate lb` on separate hosts.
    Quorate {
        /// The load balancer hosts, by name.
        hosts: BTreeMap<NodeName, Machine>,
    },
    /// `quorate lb` on the control-plane nodes, behind a shared address that keepalived assigns to one of them.
    Shared {
        /// The address. It belongs to no machine permanently.
        address: IpAddr,
    },
    /// A load balancer that Quorate does not manage. Quorate only reports which hosts have to be registered there.
    External,
    /// No load balancer: the name has an address record for every control-plane node. Quorate changes no record, and only reports which ones have to
    /// change.
    Dns,
    /// A Network Load Balancer at AWS that Terraform created. Quorate registers and deregisters the control-plane nodes.
    Nlb {
        /// ARN of the target group.
        target_group: String,
        /// Instances by control-plane node, including those that are about to leave.
        instances: BTreeMap<NodeName, String>,
    },
}

/// A machine of the cluster, and how to reach it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Machine {
    /// The address at which the cluster reaches it.
    pub address: IpAddr,
    /// Its failure zone, if the file has one.
    pub zone: Option<String>,
    /// The separate block device for etcd. `None`: etcd's data is on the same disk as everything else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_device: Option<EtcdDevice>,
    /// SSH access to it.
    pub ssh: Ssh,
}

/// SSH access to a machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ssh {
    /// The address to connect to, such as a public one. `None`: that of the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// User.
    pub user: String,
    /// TCP port.
    pub port: u16,
    /// Private key file on the operator's machine. `None`: the SSH agent and the user's own SSH configuration decide.
    pub identity: Option<String>,
    /// Whether `sudo -n` is needed to become root.
    pub sudo: bool,
}

/// How a new cluster comes up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BringUp {
    /// All control-plane nodes bootstrap etcd together. This is fastest, and only possible if every host is known to be empty.
    Together,
    /// The first control-plane node bootstraps the cluster, and the others join one by one.
    OneByOne,
}

/// Networks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NetworkSpec {
    /// The pod network's plugin.
    pub cni: Cni,
    /// Whether the pod network replaces kube-proxy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_kube_proxy: bool,
    /// The hosts' networks, for which Quorate opens firewalld and ufw. Empty: it changes no firewall.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_ports_for: Vec<String>,
    /// Addresses of pods, as [`crate::primitives::families`] reads them. IPv4 comes first.
    pub pods: String,
    /// Addresses of services, in the same form.
    pub services: String,
}

/// The pod network's plugin.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cni {
    /// Flannel with VXLAN, in the version of the bundle.
    Flannel,
    /// None: the user installs one. Quorate does not expect nodes to become Ready.
    None,
    /// The user's own manifest.
    Manifest {
        /// The file, as the cluster file names it.
        file: String,
        /// Its text, read by the command line.
        text: String,
    },
}

/// Where the machines come from.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Provider {
    /// Local hosts: real Debian machines in namespaces on the operator's machine.
    Local {
        /// Their network.
        subnet: String,
        /// Their operating system.
        #[serde(default, skip_serializing_if = "LocalSystem::is_default")]
        system: LocalSystem,
    },
    /// Existing hosts of the user.
    Ssh,
    /// Hosts that Terraform created. They are reached like existing hosts.
    Terraform {
        /// The directory of its configuration as in the file, relative to the file.
        directory: String,
    },
}

/// The role of a machine in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// Runs etcd and an API server.
    ControlPlane,
    /// Runs workloads.
    Worker,
    /// Runs the load balancer.
    Balancer,
}

impl Spec {
    /// The address of the only control-plane node. `None`: there are several.
    pub fn only_address(&self) -> Option<IpAddr> {
        self.control_plane
            .values()
            .next()
            .filter(|_| self.control_plane.len() == 1)
            .map(|machine| machine.address)
    }

    /// Hosts that run Quorate's load balancer: separate ones, or the control-plane nodes. Empty if Quorate does not manage the load balancer.
    pub fn balancers(&self) -> impl Iterator<Item = (&NodeName, &Machine)> {
        match &self.balancer {
            BalancerSpec::Quorate { hosts } => Some(hosts.iter()),
            BalancerSpec::Shared { .. } => Some(self.control_plane.iter()),
            BalancerSpec::External | BalancerSpec::Dns | BalancerSpec::Nlb { .. } => None,
        }
        .into_iter()
        .flatten()
    }

    /// Hosts that only run a load balancer.
    fn balancer_hosts(&self) -> impl Iterator<Item = (&NodeName, &Machine)> {
        let are_control_plane = self.shared_address().is_some();
        self.balancers().filter(move |_| !are_control_plane)
    }

    /// The shared address of the control-plane nodes. `None`: they share none.
    pub fn shared_address(&self) -> Option<IpAddr> {
        match self.balancer {
            BalancerSpec::Shared { address } => Some(address),
            BalancerSpec::Quorate { .. }
            | BalancerSpec::External
            | BalancerSpec::Dns
            | BalancerSpec::Nlb { .. } => None,
        }
    }

    /// The instance of a control-plane node, which is its target at the cloud load balancer. `None`: there is no such load balancer, or the instance
    /// is unknown.
    pub fn instance(&self, node: &NodeName) -> Option<&str> {
        match &self.balancer {
            BalancerSpec::Nlb { instances, .. } => instances.get(node).map(String::as_str),
            BalancerSpec::Quorate { .. }
            | BalancerSpec::Shared { .. }
            | BalancerSpec::External
            | BalancerSpec::Dns => None,
        }
    }

    /// Every machine with its role: load balancers, then control-plane nodes, then workers. Output shows them in this order.
    pub fn machines(&self) -> impl Iterator<Item = (&NodeName, &Machine, Role)> {
        self.balancer_hosts()
            .map(|(name, machine)| (name, machine, Role::Balancer))
            .chain(
                self.control_plane
                    .iter()
                    .map(|(name, machine)| (name, machine, Role::ControlPlane)),
            )
            .chain(
                self.workers
                    .iter()
                    .map(|(name, machine)| (name, machine, Role::Worker)),
            )
    }

    /// The names of the control-plane nodes, then those of the workers.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.control_plane.keys().chain(self.workers.keys())
    }

    /// The machine of that name.
    pub fn machine(&self, node: &NodeName) -> Option<&Machine> {
        let balancer = match &self.balancer {
            BalancerSpec::Quorate { hosts } => hosts.get(node),
            BalancerSpec::Shared { .. }
            | BalancerSpec::External
            | BalancerSpec::Dns
            | BalancerSpec::Nlb { .. } => None,
        };
        balancer
            .or_else(|| self.control_plane.get(node))
            .or_else(|| self.workers.get(node))
    }

    /// A control-plane node or worker, as etcd and kubeadm need it.
    pub fn peer(&self, node: &NodeName) -> Option<Peer> {
        self.machine(node).map(|machine| Peer {
            name: node.clone(),
            address: machine.address,
        })
    }

    /// The labels and taints of a node. A zone whose name is no valid label only counts for the quorum.
    pub fn node_settings(&self, name: &NodeName) -> NodeSettings {
        let mut own = self.settings.nodes.get(name).cloned().unwrap_or_default();
        let zone = self.machine(name).and_then(|machine| machine.zone.clone());
        own.zone = zone.filter(|zone| node::is_value(zone) && !own.labels.contains_key(node::ZONE));
        own
    }

    /// The control-plane nodes, as etcd needs them.
    pub fn peers(&self) -> BTreeSet<Peer> {
        self.control_plane
            .iter()
            .map(|(name, machine)| Peer {
                name: name.clone(),
                address: machine.address,
            })
            .collect()
    }

    /// The address of a control-plane node's API server. Its port is always the same.
    pub fn apiserver(machine: &Machine) -> SocketAddr {
        SocketAddr::new(machine.address, 6443)
    }

    /// The address behind the endpoint's name, if Quorate knows it: the endpoint itself, the shared address, or the first load balancer.
    pub fn endpoint_address(&self) -> Option<IpAddr> {
        self.endpoint
            .host
            .parse()
            .ok()
            .or_else(|| self.shared_address())
            .or_else(|| self.balancers().next().map(|(_, machine)| machine.address))
    }

    /// The settings of official components. `None`: the components come from somewhere else.
    pub fn official(&self) -> Option<&Official> {
        self.packages.as_ref()?.official.as_ref()
    }

    /// Whether Quorate creates the machines.
    pub fn local(&self) -> bool {
        match self.provider {
            Provider::Local { .. } => true,
            Provider::Ssh | Provider::Terraform { .. } => false,
        }
    }
}
