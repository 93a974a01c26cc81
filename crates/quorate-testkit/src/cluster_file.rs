//! The cluster file of a script, from settings such as `masters=3 balancers=1`. Start at [`Settings`].
//!
//! | setting | effect |
//! |---|---|
//! | `masters=3`, `workers=0` | number of nodes |
//! | `swap=3:4`, `swap=none` | `cp-4` instead of `cp-3`, or no replacement |
//! | `balancers=1` | number of load balancer hosts. `0` is an external load balancer |
//! | `balancers=shared`, `balancers=nlb`, `balancers=dns` | the control-plane nodes balance the load behind 10.0.0.9, AWS does, or DNS records |
//! | `hosts=local`, `hosts=given` | Quorate creates the hosts, or they exist |
//! | `bring-up=together`, `bring-up=one-by-one` | how the control plane is bootstrapped |
//! | `cni=flannel`, `cni=none` | the pod network |
//! | `volumes=etcd` | etcd's data has a separate disk |
//! | `names=full` | node names have a domain, as in `cp-1.example.org` |
//! | `kubernetes=1.36.0`, `bundle=1.36.0` | the version in the file, and that of the components |
//! | `source=bundle`, `source=official` | where the components come from |
//! | `backups=false`, `backups=default` | the file has `backups: false`, or no such key |
//! | `monitoring=false`, `monitoring=default` | the same for `monitoring` |
//! | `endpoint=NAME` | the endpoint's name |
//! | `public=203.0.113` | Terraform's output has SSH addresses that begin like this, and a name of the endpoint for the operator |

use std::collections::BTreeMap;

use quorate_plan::{
    NodeName,
    spec::{BalancerSpec, BringUp, Inventory, Listed, Machine, TargetGroup},
};

use crate::fixture::{Cluster, KUBERNETES, TARGET_GROUP};

const NO_BACKUPS: &str = "backups: false\n";
const NO_MONITORING: &str = "monitoring: false\n";

/// The settings of a cluster file. They are kept until a later line changes them.
#[derive(Clone, Debug)]
pub struct Settings {
    cluster: Cluster,
    kubernetes: String,
    /// The version of the components.
    pub bundle: String,
    components: &'static str,
    endpoint: String,
    backups: &'static str,
    monitoring: &'static str,
    /// The first three bytes of the machines' public addresses.
    public: Option<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            cluster: Cluster::default(),
            kubernetes: KUBERNETES.into(),
            bundle: KUBERNETES.into(),
            components: "path: bundle",
            endpoint: "api.demo.internal".into(),
            backups: NO_BACKUPS,
            monitoring: NO_MONITORING,
            public: None,
        }
    }
}

impl Settings {
    /// Changes some settings.
    ///
    /// # Panics
    /// If there is no such setting.
    pub fn set(&mut self, words: &str) {
        let cluster = &mut self.cluster;
        for word in words.split_whitespace() {
            let (key, value) = word.split_once('=').expect("key=value");
            let number = || value.parse().expect("a number");
            match (key, value) {
                ("masters", _) => cluster.control_plane_nodes = number(),
                ("workers", _) => cluster.workers = number(),
                ("balancers", "dns") => (cluster.balancers, cluster.dns) = (0, true),
                ("balancers", "nlb") => (cluster.balancers, cluster.nlb) = (0, true),
                ("balancers", "shared") => cluster.shared = true,
                ("balancers", _) => (cluster.balancers, cluster.shared) = (number(), false),
                ("bring-up", "together") => cluster.bring_up = BringUp::Together,
                ("bring-up", "one-by-one") => cluster.bring_up = BringUp::OneByOne,
                ("hosts", "local") => cluster.local = true,
                ("hosts", "given") => cluster.local = false,
                ("volumes", "etcd") => cluster.volumes = true,
                ("names", "full") => cluster.domain = ".example.org",
                ("cni", "flannel") => cluster.flannel = true,
                ("cni", "none") => cluster.flannel = false,
                ("kubernetes", _) => value.clone_into(&mut self.kubernetes),
                ("bundle", _) => value.clone_into(&mut self.bundle),
                ("source", "bundle") => self.components = "path: bundle",
                ("source", "official") => self.components = "source: official",
                ("backups", "false") => self.backups = NO_BACKUPS,
                ("backups", "default") => self.backups = "",
                ("monitoring", "false") => self.monitoring = NO_MONITORING,
                ("monitoring", "default") => self.monitoring = "",
                ("endpoint", _) => value.clone_into(&mut self.endpoint),
                ("public", _) => self.public = Some(value.to_owned()),
                ("swap", "none") => cluster.swaps = [(0, 0); 2],
                ("swap", _) => {
                    let pair = |text: &str| {
                        let (goes, comes) = text.split_once(':').expect("3:4");
                        let number = |text: &str| text.parse().expect("a number");
                        (number(goes), number(comes))
                    };
                    let mut pairs = value.split(',').map(pair);
                    cluster.swaps = [(); 2].map(|()| pairs.next().unwrap_or_default());
                }
                _ => panic!("a cluster file has no `{word}`"),
            }
        }
    }

    /// The text of the file.
    pub fn text(&self) -> String {
        let spec = self.cluster.spec();
        let bring_up = match spec.bring_up {
            BringUp::Together => "together",
            BringUp::OneByOne => "oneByOne",
        };
        let cni = if self.cluster.flannel {
            "flannel"
        } else {
            "none"
        };
        let counts = self.cluster.local && self.cluster.swaps == [(0, 0); 2];
        let group = |machines: &BTreeMap<NodeName, Machine>| match counts {
            true => format!("count: {}", machines.len()),
            false => hosts(machines),
        };
        let (control_plane_nodes, workers) = (group(&spec.control_plane), group(&spec.workers));
        let balancer = match &spec.balancer {
            BalancerSpec::Quorate { hosts } => group(hosts),
            BalancerSpec::Shared { address } => format!("on: masters, address: {address}"),
            BalancerSpec::External => "kind: external".into(),
            BalancerSpec::Dns => "kind: dns".into(),
            BalancerSpec::Nlb { .. } => String::new(),
        };
        let nodes = if self.cluster.nlb {
            format!("controlPlane: {{ bringUp: {bring_up} }}\nprovider: {{ kind: terraform }}\n")
        } else {
            let provider = if self.cluster.local {
                "kind: local, subnet: 10.0.0.0/24"
            } else {
                "kind: ssh"
            };
            format!(
                "controlPlane: {{ bringUp: {bring_up}, {control_plane_nodes} }}\nworkers: {{ {workers} }}\n\
                 endpoint: {{ host: {}, balancer: {{ {balancer} }} }}\nprovider: {{ {provider} }}\n",
                self.endpoint
            )
        };
        format!(
            "apiVersion: quorate/v1\nname: demo\nkubernetes: {}\n{nodes}network: {{ cni: {cni} }}\n\
             components: {{ {} }}\n{}{}",
            self.kubernetes, self.components, self.backups, self.monitoring
        )
    }

    /// The machines that Terraform reports, with `balancers=nlb`.
    pub fn created(&self) -> Inventory {
        let spec = self.cluster.spec();
        let BalancerSpec::Nlb { instances, .. } = &spec.balancer else {
            panic!("Terraform did not create these machines");
        };
        let instances = instances.iter();
        let public = |machine: &Machine| {
            let address = machine.address.to_string();
            let (_, last) = address.rsplit_once('.')?;
            Some(format!("{}.{last}", self.public.as_ref()?))
        };
        let listed = |machines: &BTreeMap<NodeName, Machine>| {
            let machines = machines.iter();
            let listed = machines.map(|(node, machine)| Listed {
                name: node.to_string(),
                address: machine.address.to_string(),
                zone: None,
                etcd_device: machine.etcd_device.clone(),
                ssh_address: public(machine),
                ssh_user: None,
            });
            listed.collect()
        };
        Inventory {
            name: spec.name.to_string(),
            host: spec.endpoint.host.clone(),
            port: spec.endpoint.port,
            operator_host: self.public.as_ref().map(|_| "nlb.example.org".into()),
            control_plane_nodes: listed(&spec.control_plane),
            leaving: Vec::new(),
            workers: listed(&spec.workers),
            target_group: TargetGroup {
                arn: TARGET_GROUP.into(),
                instances: instances
                    .map(|(node, id)| (node.to_string(), id.clone()))
                    .collect(),
            },
        }
    }
}

fn hosts(machines: &BTreeMap<NodeName, Machine>) -> String {
    let host = |(node, machine): (&NodeName, &Machine)| {
        let device = match &machine.etcd_device {
            Some(device) => format!(", etcdDevice: {device}"),
            None => String::new(),
        };
        format!("{{ name: {node}, address: {}{device} }}", machine.address)
    };
    let hosts: Vec<String> = machines.iter().map(host).collect();
    format!("hosts: [{}]", hosts.join(", "))
}
