//! Determines the role of each machine in a Terraform plan: by its address, its tags or its name. Start at [`Machines`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use quorate_plan::{
    Change, MemberId, NodeName, Observation, Quorum, Seen, Spec, observation::EtcdView, permit,
    spec::Role,
};
use serde_json::Value;

use crate::{Resource, TerraformPlan, resource_kind::Class, terraform::Cluster};

/// Other programs that have masters. A machine with one of these words in its name is not a control-plane node, unless the name also mentions Kubernetes
/// or etcd.
const OTHER_PROGRAMS: [&str; 20] = [
    "cassandra",
    "clickhouse",
    "elasticsearch",
    "gitlab",
    "hadoop",
    "jenkins",
    "jmeter",
    "locust",
    "mariadb",
    "mesos",
    "mongo",
    "mongodb",
    "mysql",
    "opensearch",
    "postgres",
    "postgresql",
    "puppet",
    "redis",
    "salt",
    "spark",
];

/// The role of a machine.
pub(crate) enum Kind {
    ControlPlane(Option<NodeName>),
    Other,
    Unknown,
}

/// The machines of a plan, and the cluster that they may belong to.
pub(crate) struct Machines<'a> {
    cluster: Option<Cluster<'a>>,
    /// The machines of the plan by instance ID.
    by_id: BTreeMap<&'a str, &'a Resource>,
    /// The same machines by each of their IP addresses, private and public.
    by_address: BTreeMap<IpAddr, Vec<&'a Resource>>,
    /// Whether every control-plane node of the cluster is a single machine in the plan. If so, no scaling group contains one.
    complete: bool,
}

impl<'a> Machines<'a> {
    pub(crate) fn of(plan: &'a TerraformPlan, cluster: Option<Cluster<'a>>) -> Self {
        let single = |resource: &&Resource| Class::of(&resource.kind) == Class::Machine;
        let by_id = plan
            .resources
            .iter()
            .filter(single)
            .filter_map(|resource| Some((resource.was("id")?, resource)))
            .collect();
        let mut by_address: BTreeMap<IpAddr, Vec<&'a Resource>> = BTreeMap::new();
        for machine in plan.resources.iter().filter(single) {
            let mut addresses = BTreeSet::new();
            gather(&machine.before, false, &mut addresses);
            for address in addresses {
                by_address.entry(address).or_default().push(machine);
            }
        }
        let mut machines = Self {
            cluster,
            by_id,
            by_address,
            complete: false,
        };
        if let Some(Cluster { spec, .. }) = cluster {
            let held: BTreeSet<IpAddr> = plan
                .resources
                .iter()
                .filter(single)
                .flat_map(|resource| machines.addresses(resource))
                .collect();
            let mut nodes = spec.control_plane.values();
            machines.complete =
                !spec.control_plane.is_empty() && nodes.all(|node| held.contains(&node.address));
        }
        machines
    }

    /// The cluster file, if there is one.
    pub(crate) fn spec(&self) -> Option<&'a Spec> {
        self.cluster.map(|cluster| cluster.spec)
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<&'a Resource> {
        self.by_id.get(id).copied()
    }

    /// The machines that have this IP address in one of their attributes.
    pub(crate) fn by_address(&self, address: IpAddr) -> Vec<&'a Resource> {
        self.by_address.get(&address).cloned().unwrap_or_default()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &'a Resource> {
        self.by_id.values().copied()
    }

    /// Whether a resource that is not a single machine, such as a scaling group, may contain a control-plane node.
    pub(crate) fn may_hold_a_control_plane_node(&self, resource: &Resource) -> bool {
        match called(resource) {
            Kind::ControlPlane(_) => true,
            Kind::Other => false,
            Kind::Unknown => !self.complete,
        }
    }

    /// Determines the role of a machine: by its address in the cluster file, then by its role tag, then by whether etcd has a member at its
    /// address. If the cluster, the address or etcd's members are unknown, only the tag and the names of the resource decide.
    pub(crate) fn kind(&self, resource: &Resource) -> Kind {
        let addresses = self.addresses(resource);
        let Some(cluster) = self.cluster.filter(|_| !addresses.is_empty()) else {
            return called(resource);
        };
        let mut found = None;
        for (name, machine, role) in cluster.spec.machines() {
            if addresses.contains(&machine.address) {
                match role {
                    Role::ControlPlane => return Kind::ControlPlane(Some(name.clone())),
                    Role::Worker | Role::Balancer => found = Some(Kind::Other),
                }
            }
        }
        if let Some(found) = found {
            return found;
        }
        // The cluster file does not contain this machine: it was removed from the file, or never was in it.
        if matches!(role(resource), Kind::ControlPlane(_)) {
            return Kind::ControlPlane(node(resource));
        }
        for address in addresses {
            match member(cluster.seen, address) {
                Ok(None) => {}
                Ok(Some(_)) => return Kind::ControlPlane(node(resource)),
                // It is unknown whether this machine runs a voter, so its name decides.
                Err(_) => return called(resource),
            }
        }
        Kind::Other
    }

    /// The addresses that the cluster may use for a machine. Resource types of other clouds have them in various attributes, next to other addresses.
    /// For these types, private addresses only count if the cluster file contains private ones, and public addresses only if it contains public ones.
    pub(crate) fn addresses(&self, resource: &Resource) -> BTreeSet<IpAddr> {
        let mut found = BTreeSet::new();
        if resource.kind == "aws_instance" {
            found.extend(
                resource
                    .was("private_ip")
                    .and_then(|text| text.parse::<IpAddr>().ok()),
            );
            return found;
        }
        let used: BTreeSet<bool> = self
            .spec()
            .into_iter()
            .flat_map(Spec::machines)
            .map(|(_, machine, _)| private(machine.address))
            .collect();
        gather(&resource.before, false, &mut found);
        found.retain(|address| used.contains(&private(*address)));
        found
    }

    /// Whether the quorum guard permits an interruption of a control-plane node, with the reason. `None`: the cluster was not observed.
    pub(crate) fn interruption(&self, node: Option<&NodeName>) -> Option<Result<String, String>> {
        let seen = self.cluster?.seen;
        let Some(node) = node else {
            return Some(Err("its node is not in the cluster file".to_owned()));
        };
        let change = Change::Interrupt { node: node.clone() };
        Some(match permit(seen, &change, &BTreeSet::new()) {
            Ok(_) => Ok(format!(
                "the other control-plane nodes keep the majority without {node}"
            )),
            Err(refusal) => Err(format!(
                "the quorum guard refuses ({}): {refusal}",
                refusal.code()
            )),
        })
    }

    /// Whether the machine of a control-plane node may be destroyed, because it is not a member of the cluster any more. `None`: the cluster was not
    /// observed.
    pub(crate) fn end(
        &self,
        node: Option<&NodeName>,
        resource: &Resource,
    ) -> Option<Result<(), String>> {
        self.cluster?;
        let addresses = self.addresses(resource);
        if addresses.is_empty() {
            return Some(Err("its address is not in the plan".to_owned()));
        }
        let mut ends = addresses
            .into_iter()
            .filter_map(|address| self.end_at(node, address));
        Some(ends.find(Result::is_err).unwrap_or(Ok(())))
    }

    fn end_at(&self, node: Option<&NodeName>, address: IpAddr) -> Option<Result<(), String>> {
        let seen = self.cluster?.seen;
        Some(match member(seen, address) {
            Ok(Some(id)) => Err(format!("{address} is member {id} of etcd")),
            Ok(None) if seen.etcd.values().any(runs) || self.looked_at(node, address) => Ok(()),
            // No observed host runs etcd, so the only member may be on this machine.
            Ok(None) => Err(format!(
                "{address} was not checked, and may run its own etcd"
            )),
            Err(why) => Err(why),
        })
    }

    /// Whether the observation includes a host.
    fn looked_at(&self, node: Option<&NodeName>, address: IpAddr) -> bool {
        self.cluster.is_some_and(|Cluster { spec, seen }| {
            let mut machines = spec.machines();
            machines.any(|(_, machine, _)| machine.address == address)
                || node.is_some_and(|node| seen.etcd.contains_key(node))
        })
    }
}

fn runs(etcd: &Seen<Option<EtcdView>>) -> bool {
    etcd.get().is_ok_and(Option::is_some)
}

/// The etcd member whose peer or client URLs contain an address, even if it has not started yet. The names of members do not count.
fn member(seen: &Observation, address: IpAddr) -> Result<Option<MemberId>, String> {
    let quorum = match Quorum::of(seen) {
        Ok(Some(quorum)) => quorum,
        // All observed hosts are known to run no etcd.
        Ok(None) => return Ok(None),
        Err(missing) => return Err(format!("etcd's members are unknown: {missing}")),
    };
    let mut by_name = None;
    for (id, member) in &quorum.members {
        for url in member.peer_urls.iter().chain(&member.client_urls) {
            match host(url) {
                Some(at) if at == address => return Ok(Some(*id)),
                Some(_) => {}
                None => {
                    by_name.get_or_insert((id, url));
                }
            }
        }
    }
    match by_name {
        None => Ok(None),
        Some((id, url)) => Err(format!(
            "member {id} of etcd is reached at {url}, which is not an IP address"
        )),
    }
}

/// The IP address in a URL: `10.0.0.11` for `https://10.0.0.11:2380`.
fn host(url: &str) -> Option<IpAddr> {
    let (_, authority) = url.split_once("://")?;
    let authority = authority.split('/').next().unwrap_or_default();
    let socket: Result<SocketAddr, _> = authority.parse();
    match socket {
        Ok(socket) => Some(socket.ip()),
        Err(_) => authority.trim_matches(['[', ']']).parse().ok(),
    }
}

/// Collects the IP addresses in attributes whose names contain `ip` or `address`. Attributes of gateways and name servers do not count, because they
/// contain addresses of other hosts.
fn gather(value: &Value, counts: bool, found: &mut BTreeSet<IpAddr>) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let own = ["ip", "address"].iter().any(|word| key.contains(word));
                let others = ["gateway", "gw", "dns", "server"]
                    .iter()
                    .any(|word| key.contains(word));
                gather(value, own && !others, found);
            }
        }
        Value::Array(list) => list.iter().for_each(|value| gather(value, counts, found)),
        Value::String(text) if counts => {
            let address = text.split('/').next().unwrap_or_default();
            found.extend(address.parse::<IpAddr>().ok());
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_private(),
        IpAddr::V6(address) => address.is_unique_local(),
    }
}

/// A tag that Quorate's Terraform modules set. If the instance metadata contains the tags, EC2 refuses a `/` in their keys, and the modules use a `:`
/// instead.
fn own_tag<'a>(resource: &'a Resource, name: &str) -> Option<&'a str> {
    ["/", ":"]
        .iter()
        .find_map(|between| resource.tag(&format!("quorate{between}{name}")))
}

/// The role in the role tag. A value that is not known here means nothing: it may be another word for the control plane.
fn role(resource: &Resource) -> Kind {
    let value = own_tag(resource, "role").unwrap_or_default();
    match value.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
        "master" | "controlplane" => Kind::ControlPlane(node(resource)),
        "worker" | "balancer" | "loadbalancer" | "bastion" => Kind::Other,
        _ => Kind::Unknown,
    }
}

/// The node name in the tag that Quorate's Terraform modules set. Volumes have this tag, too.
pub(crate) fn node(resource: &Resource) -> Option<NodeName> {
    own_tag(resource, "node")?.parse().ok()
}

/// Determines the role of a resource by its role tag. Without a known role there, the first name that indicates a role decides: first the names of the resource
/// itself, then that of its module.
pub(crate) fn called(resource: &Resource) -> Kind {
    match role(resource) {
        Kind::Unknown => {}
        known @ (Kind::ControlPlane(_) | Kind::Other) => return known,
    }
    let names = [
        Some(resource.name.as_str()),
        resource.key.as_deref(),
        resource.tag("Name"),
        resource.was("name"),
        Some(resource.module.as_str()),
    ];
    for name in names.into_iter().flatten() {
        let name = name.to_ascii_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        let kubernetes = has(&["k8s", "kube", "etcd"]);
        if of_other_program(&name) && !kubernetes {
            return Kind::Other;
        } else if has(&["master", "control"]) {
            return Kind::ControlPlane(node(resource));
        } else if has(&["worker", "bastion"]) {
            return Kind::Other;
        }
    }
    Kind::Unknown
}

/// Whether a name contains the name of another program as a whole word: `jenkins_master`, `mysql-1` and `puppetmaster` do. `basalt-master` does not,
/// although it contains `salt`.
fn of_other_program(name: &str) -> bool {
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric());
    words.any(|word| {
        let word = word.trim_end_matches(|c: char| c.is_ascii_digit());
        OTHER_PROGRAMS.contains(&word.strip_suffix("master").unwrap_or(word))
    })
}
