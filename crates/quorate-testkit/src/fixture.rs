//! Cluster files as values, for tests. Start at [`Cluster`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use quorate_plan::{
    Goal, Intent, NodeName, Operator, Spec,
    intent::BundleRef,
    observation::EndpointName,
    spec::{BalancerSpec, BringUp, Cni, EtcdDevice, Machine, NetworkSpec, Provider, Ssh},
};

use crate::world::{BINARY, volume::DEVICE};

/// The Kubernetes version in all tests.
pub const KUBERNETES: &str = "1.35.4";

/// The AWS target group in all tests.
pub const TARGET_GROUP: &str =
    "arn:aws:elasticloadbalancing:eu-central-1:123456789012:targetgroup/demo-api/0123456789abcdef";

/// A cluster file, described by a few numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Number of control-plane nodes, `cp-1` and so on.
    pub control_plane_nodes: u8,
    /// Number of workers, `w-1` and so on.
    pub workers: u8,
    /// Number of load balancer hosts, `lb-1` and so on. Zero: the user has an external load balancer.
    pub balancers: u8,
    /// The control-plane nodes balance the load themselves, behind a shared address, instead of load balancer hosts.
    pub shared: bool,
    /// An AWS Network Load Balancer that Terraform created, instead of load balancer hosts.
    pub nlb: bool,
    /// Only DNS records, instead of a load balancer.
    pub dns: bool,
    /// Whether the control-plane nodes bootstrap in parallel or one by one.
    pub bring_up: BringUp,
    /// Quorate creates the machines.
    pub local: bool,
    /// The pod network is Flannel. Otherwise the user installs one.
    pub flannel: bool,
    /// etcd has a separate block device on each control-plane node.
    pub volumes: bool,
    /// The suffix of all host names: empty, or a dot and a domain.
    pub domain: &'static str,
    /// Control-plane nodes that are replaced by other hosts, by number: `(3, 4)` means `cp-4` instead of `cp-3`. Zeros: no replacement.
    pub swaps: [(u8, u8); 2],
}

impl Default for Cluster {
    /// Three control-plane nodes that bootstrap in parallel, one load balancer and no worker, on local hosts.
    fn default() -> Self {
        Self {
            control_plane_nodes: 3,
            workers: 0,
            balancers: 1,
            shared: false,
            nlb: false,
            dns: false,
            bring_up: BringUp::Together,
            local: true,
            flannel: true,
            volumes: false,
            domain: "",
            swaps: [(0, 0); 2],
        }
    }
}

/// The address that control-plane nodes share.
const SHARED_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9));

/// Parses a node name.
///
/// # Panics
/// If the name is invalid.
pub fn node(name: &str) -> NodeName {
    name.parse().expect("a test's node name")
}

fn numbered(
    prefix: &str,
    domain: &str,
    numbers: BTreeSet<u8>,
    first: u8,
) -> BTreeMap<NodeName, Machine> {
    numbers
        .into_iter()
        .map(|n| {
            let machine = Machine {
                address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, first + n - 1)),
                zone: None,
                etcd_device: None,
                ssh: Ssh {
                    address: None,
                    user: "root".into(),
                    port: 22,
                    identity: None,
                    sudo: false,
                },
            };
            (node(&format!("{prefix}-{n}{domain}")), machine)
        })
        .collect()
}

impl Cluster {
    fn control_plane_node_numbers(&self) -> BTreeSet<u8> {
        let mut numbers: BTreeSet<u8> = (1..=self.control_plane_nodes).collect();
        for (goes, comes) in self.swaps {
            if numbers.remove(&goes) {
                numbers.insert(comes);
            }
        }
        numbers
    }

    /// The instance IDs of the control-plane nodes in the cluster file, and of those that were replaced.
    fn instances(&self) -> BTreeMap<NodeName, String> {
        let mut numbers = self.control_plane_node_numbers();
        numbers.extend(self.swaps.iter().map(|(goes, _)| *goes));
        numbers.remove(&0);
        numbers
            .into_iter()
            .map(|n| {
                let name = format!("cp-{n}{}", self.domain);
                (node(&name), format!("i-{n:017x}"))
            })
            .collect()
    }

    /// The intent of an operator who had the cluster file `before`, and whose machine remembers its hosts.
    pub fn intent_after(&self, before: &Self) -> Intent {
        let mut intent = self.intent();
        intent.removed_from_spec = before.spec().control_plane;
        intent
            .removed_from_spec
            .retain(|node, _| !intent.spec.control_plane.contains_key(node));
        if let BalancerSpec::Nlb { instances, .. } = &mut intent.spec.balancer {
            instances.extend(before.instances());
        }
        intent
    }

    /// The cluster file.
    pub fn spec(&self) -> Spec {
        let machines = |prefix, count, first| {
            let numbers = (1..=count).collect();
            numbered(prefix, self.domain, numbers, first)
        };
        let mut control_plane = numbered("cp", self.domain, self.control_plane_node_numbers(), 11);
        for machine in control_plane.values_mut().filter(|_| self.volumes) {
            machine.etcd_device = Some(EtcdDevice::named(DEVICE));
        }
        Spec {
            name: "demo".parse().expect("a name"),
            kubernetes: KUBERNETES.into(),
            endpoint: EndpointName {
                host: "api.demo.internal".into(),
                port: 6443,
            },
            balancer: if self.nlb {
                BalancerSpec::Nlb {
                    target_group: TARGET_GROUP.into(),
                    instances: self.instances(),
                }
            } else if self.dns {
                BalancerSpec::Dns
            } else if self.shared {
                BalancerSpec::Shared {
                    address: SHARED_ADDRESS,
                }
            } else if self.balancers == 0 {
                BalancerSpec::External
            } else {
                BalancerSpec::Quorate {
                    hosts: machines("lb", self.balancers, 201),
                }
            },
            hosts_file: self.local,
            control_plane,
            bring_up: self.bring_up,
            workers: machines("w", self.workers, 101),
            network: NetworkSpec {
                cni: if self.flannel {
                    Cni::Flannel
                } else {
                    Cni::None
                },
                without_kube_proxy: false,
                open_ports_for: Vec::new(),
                pods: "10.244.0.0/16".into(),
                services: "10.96.0.0/12".into(),
            },
            provider: if self.local {
                Provider::Local {
                    subnet: "10.0.0.0/24".into(),
                    system: Default::default(),
                }
            } else {
                Provider::Ssh
            },
            bundle: None,
            monitoring: Default::default(),
            drill: Default::default(),
            operator: Default::default(),
            installs_nothing: false,
            timers: Default::default(),
            settings: Default::default(),
            backups: None,
            packages: None,
        }
    }

    /// The intent of an operator who applies this cluster file.
    pub fn intent(&self) -> Intent {
        intent(self.spec())
    }
}

/// A bundle of that Kubernetes version.
pub fn bundle(kubernetes: &str) -> BundleRef {
    let images = [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
        "kube-proxy",
        "etcd",
        "coredns",
        "pause",
        "flannel",
    ];
    BundleRef {
        id: "0123456789abcdef".into(),
        kubernetes: kubernetes.into(),
        images: images
            .iter()
            .map(|name| {
                let image = format!("quorate.local/{name}:v{kubernetes}");
                ((*name).to_owned(), image)
            })
            .collect(),
    }
}

/// The intent that the cluster matches this file.
pub fn intent(spec: Spec) -> Intent {
    Intent {
        bundle: bundle(&spec.kubernetes),
        spec,
        binary: BINARY.into(),
        goal: Goal::Converge,
        accepted: BTreeSet::new(),
        removed_from_spec: BTreeMap::new(),
        removed_workers: [].into(),
        own_recipients: Vec::new(),
        binaries: [].into(),
        whole: None,
    }
}

/// The operator of the run with that number.
pub fn operator(run: u32) -> Operator {
    Operator {
        user: "ada".into(),
        machine: "laptop".into(),
        pid: 1000 + run,
        run: format!("run-{run}"),
    }
}
