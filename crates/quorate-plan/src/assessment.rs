//! Compares the cluster with its file. `status` shows the result, and `apply` ends with it. Start at [`assess`].
//!
//! Only observed facts count. Everything else is listed as unknown, and never assumed to be good.

mod backups;
mod balancer_hosts;
mod certificates;
mod components;
mod endpoint_name;
mod kubelet;
mod roles;
mod sharing;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use crate::{
    Intent, MemberId, NodeName, Observation,
    observation::{ApiView, HostFacts, Target},
    quorum::{Quorum, needed},
    sandbox_image,
    seen::{Missing, Why},
    spec::{BalancerSpec, Cni},
    state::ADOPTED,
};

pub use backups::BACKUPS;
pub use certificates::Expiry;
pub use roles::{Role, RoleHolders};
pub use sharing::SharedAddress;

const NO_SANDBOX_IMAGE: &str = "the sandbox image `pause` is missing or not pinned, and no pod starts without it: `quorate apply` restores it";
const DNS_ON_ONE_NODE: &str = "all pods of cluster DNS run on";

/// The state of the cluster, compared with its file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assessment {
    /// The state in one word.
    pub health: Health,
    /// Number of etcd voters, if a quorum reported them.
    pub voters: Option<usize>,
    /// Number of healthy voters.
    pub healthy_voters: Option<usize>,
    /// Number of further failures that the control plane tolerates: as many as every one of `roles` does. `None`: unknown.
    pub tolerance: Option<usize>,
    /// Roles that have to stay available when a node is lost. Empty if etcd has no quorum.
    #[serde(default)]
    pub roles: Vec<RoleHolders>,
    /// Whether the endpoint survives the loss of any one load balancer host. `None`: Quorate does not manage the load balancer, or cannot
    /// see what is behind the address that nodes use.
    pub survives_balancer_loss: Option<bool>,
    /// The shared address of the control-plane nodes, if there is one.
    pub shared_address: Option<SharedAddress>,
    /// Nodes on which the endpoint's name resolves to an address that the file does not have, with address and source. This is no problem, because NAT in
    /// front of the load balancer looks the same. `tolerance` assumes that the address forwards to the load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub undeclared_endpoint: BTreeMap<NodeName, String>,
    /// Differences from the file.
    pub problems: Vec<Problem>,
    /// Facts that could not be observed, and why.
    #[serde(rename = "unseen")]
    pub unknown: Vec<Missing>,
    /// The certificate that expires first.
    pub nearest_expiry: Option<Expiry>,
}

/// The state of a cluster in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Health {
    /// Everything in the file was observed as expected.
    Healthy,
    /// The cluster serves, but something is missing.
    Degraded,
    /// etcd has no quorum, so all writes fail.
    QuorumLost,
    /// There is no cluster yet.
    Absent,
    /// The state is unknown.
    #[serde(rename = "unseen")]
    Unknown,
}

/// A difference from the file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The subject: a node's name, `endpoint`, `etcd`, `cluster`.
    pub on: String,
    /// What was expected and what was observed.
    pub what: String,
}

/// Compares the cluster with its file.
pub fn assess(intent: &Intent, seen: &Observation) -> Assessment {
    let mut judge = Judge {
        intent,
        seen,
        problems: Vec::new(),
        unknown: Vec::new(),
    };
    let absent = judge.absent();
    let quorum = Quorum::of(seen);
    if !absent {
        judge.hosts();
        judge.problems.extend(kubelet::problems(intent, seen));
        judge.etcd(&quorum);
        judge.apiservers();
        judge.components();
        judge.balancers();
        judge.shared_address();
        judge.targets();
        judge.endpoint();
        judge.bypasses();
        judge.records();
        match seen.api() {
            Ok(Some(api)) => judge.cluster(api),
            Ok(None) => judge.problem("cluster", "no control-plane node runs an API server".into()),
            Err(missing) => judge.unknown.push(missing),
        }
    }
    let nearest_expiry = judge.expiry();
    if !absent {
        judge.problems.extend(backups::problems(intent, seen));
    }
    let Judge {
        problems,
        mut unknown,
        ..
    } = judge;
    // Several checks may need the same missing fact. It is listed once.
    let mut told = BTreeSet::new();
    unknown.retain(|missing| told.insert(missing.clone()));
    let quorum_lost = match &quorum {
        Err(_) => seen
            .etcd
            .values()
            .any(|view| matches!(view.get(), Ok(Some(_)))),
        Ok(Some(quorum)) => quorum.healthy.len() < needed(quorum.voter_count()),
        Ok(None) => false,
    };
    let health = if absent {
        Health::Absent
    } else if quorum_lost {
        Health::QuorumLost
    } else if quorum.is_err() || seen.api().is_err() {
        Health::Unknown
    } else if problems.is_empty() && unknown.is_empty() {
        Health::Healthy
    } else {
        Health::Degraded
    };
    let quorum = quorum.ok().flatten();
    let roles = roles::all(intent, seen, quorum.as_ref());
    Assessment {
        health,
        voters: quorum.as_ref().map(Quorum::voter_count),
        healthy_voters: quorum.as_ref().map(|quorum| quorum.healthy.len()),
        tolerance: roles::tolerance(&roles),
        roles,
        survives_balancer_loss: match &intent.spec.balancer {
            BalancerSpec::Quorate { .. } => balancer_hosts::survive_a_loss(intent, seen),
            BalancerSpec::Shared { .. } => Some(sharing::several(intent, seen)),
            BalancerSpec::External | BalancerSpec::Dns | BalancerSpec::Nlb { .. } => None,
        },
        shared_address: sharing::held(intent, seen),
        undeclared_endpoint: crate::bypass::undeclared(intent, seen),
        problems,
        unknown,
        nearest_expiry,
    }
}

impl Problem {
    /// Whether waiting is known not to solve it.
    pub fn is_permanent(&self) -> bool {
        self.on == BACKUPS || self.what == NO_SANDBOX_IMAGE || self.is_dns_on_one_node()
    }

    /// Whether it says that all pods of cluster DNS run on one node. They do not move by themselves.
    pub fn is_dns_on_one_node(&self) -> bool {
        self.what.starts_with(DNS_ON_ONE_NODE)
    }
}

impl Assessment {
    /// The role that tolerates the fewest failures, if that is not etcd. Because of it, the cluster survives fewer failures than its etcd members
    /// would.
    pub fn weakest_role(&self) -> Option<&RoleHolders> {
        let known = self.roles.iter().filter(|role| role.tolerance.is_some());
        known
            .min_by_key(|role| (role.tolerance, role.role))
            .filter(|role| role.role != Role::Etcd)
    }
}

/// The facts that a responding host failed to read. The checks that need them skip this host.
fn unreadable(node: &NodeName, facts: &HostFacts) -> impl Iterator<Item = Missing> {
    let needed = [
        facts.machine.get().err(),
        facts.pki.get().err(),
        facts.kubeconfigs.get().err(),
        facts.units.get().err(),
        facts.balancer.get().err(),
        facts.endpoint.get().err(),
    ];
    // A machine that is not created yet was never asked.
    let has_failed = |missing: &Missing| missing.why != Why::NotLooked;
    let failed = needed.into_iter().flatten().filter(has_failed);
    failed.map(move |missing| missing.on(node))
}

struct Judge<'a> {
    intent: &'a Intent,
    seen: &'a Observation,
    problems: Vec<Problem>,
    unknown: Vec<Missing>,
}

impl Judge<'_> {
    fn problem(&mut self, on: impl ToString, what: String) {
        self.problems.push(Problem {
            on: on.to_string(),
            what,
        });
    }

    /// Whether every control-plane node is known to have no data of a cluster.
    fn absent(&self) -> bool {
        self.intent.spec.control_plane.keys().all(|node| {
            self.seen.host(node).is_ok_and(|facts| {
                facts
                    .manifests
                    .get()
                    .is_ok_and(|manifests| !manifests.contains_key("etcd"))
                    && facts
                        .etcd_data
                        .get()
                        .is_ok_and(|data| !data.wal && data.marker.is_none())
            })
        })
    }

    fn hosts(&mut self) {
        for (node, ..) in self.intent.spec.machines() {
            let facts = match self.seen.host(node) {
                Ok(facts) => facts,
                Err(missing) => {
                    self.unknown.push(missing);
                    continue;
                }
            };
            self.unknown.extend(unreadable(node, facts));
            match sandbox_image::is_lost(self.intent, facts) {
                Ok(true) => self.problem(node, NO_SANDBOX_IMAGE.into()),
                Ok(false) => {}
                Err(missing) => self.unknown.push(missing.on(node)),
            }
            for (file, fault) in facts.manifest_faults.get().into_iter().flatten() {
                self.problem(
                    node,
                    format!(
                        "/etc/kubernetes/manifests/{file}: {fault}; move it out of that folder"
                    ),
                );
            }
        }
    }

    fn etcd(&mut self, quorum: &Result<Option<Quorum>, Missing>) {
        let quorum = match quorum {
            Ok(Some(quorum)) => quorum,
            Ok(None) => return self.problem("etcd", "no control-plane node runs a member".into()),
            Err(missing) => return self.unknown.push(missing.clone()),
        };
        for (node, machine) in &self.intent.spec.control_plane {
            let url = format!("https://{}:2380", machine.address);
            match quorum.by_peer_url(&url) {
                None => self.problem(node, format!("etcd has no member at {url}")),
                Some((id, member)) if member.learner => {
                    self.problem(node, format!("member {id} is still a learner"))
                }
                Some((id, _)) if !quorum.healthy.contains(&id) => {
                    self.problem(node, format!("member {id} is unhealthy: it does not follow the leader, or it raises an alarm"));
                }
                Some(_) => {}
            }
        }
        let expected: BTreeSet<String> = self
            .intent
            .spec
            .control_plane
            .values()
            .map(|machine| format!("https://{}:2380", machine.address))
            .collect();
        for (id, member) in &quorum.members {
            if member.peer_urls.is_disjoint(&expected) {
                let urls: Vec<&str> = member.peer_urls.iter().map(String::as_str).collect();
                let name = match (member.started(), member.learner) {
                    (true, false) => member.name.as_str(),
                    (true, true) => "a learner",
                    (false, _) => "never started",
                };
                self.problem(
                    "etcd",
                    format!(
                        "member {id} ({name}, {}) is not in the cluster file",
                        urls.join(", ")
                    ),
                );
            }
        }
        for (alarm, member) in &quorum.alarms {
            let on = if *member == MemberId(0) {
                "on an unknown member".to_owned()
            } else if quorum.has_left(*member) {
                format!("on the removed member {member}: `quorate repair` disarms it")
            } else {
                format!("on member {member}")
            };
            self.problem("etcd", format!("alarm {alarm} {on}"));
        }
        if quorum.healthy.len() < needed(quorum.voter_count()) {
            let (healthy, voters) = (quorum.healthy.len(), quorum.voter_count());
            self.problem(
                "etcd",
                format!(
                    "{healthy} healthy of {voters} voters, {} needed",
                    needed(voters)
                ),
            );
        }
    }

    fn apiservers(&mut self) {
        for node in self.intent.spec.control_plane.keys() {
            match self.seen.api_at(node) {
                Ok(Some(view)) if view.readyz.ready => {}
                Ok(Some(view)) => {
                    let failing: Vec<_> = view.readyz.failing.iter().map(String::as_str).collect();
                    self.problem(
                        node,
                        format!(
                            "/readyz returns {} ({})",
                            view.readyz.status,
                            failing.join(", ")
                        ),
                    );
                }
                Ok(None) => self.problem(node, "kube-apiserver has no manifest".into()),
                Err(missing) => self.unknown.push(missing),
            }
        }
    }

    /// Checks the targets of the cloud load balancer: it has to forward to every control-plane node, and to no other machine.
    fn targets(&mut self) {
        let BalancerSpec::Nlb { instances, .. } = &self.intent.spec.balancer else {
            return;
        };
        for (node, instance) in instances {
            let wanted = self.intent.spec.control_plane.contains_key(node);
            match (self.seen.target(node), wanted) {
                (Ok(Target::Healthy), true) | (Ok(Target::Absent), false) => {}
                (Ok(target), _) => {
                    let expected = if wanted { "healthy" } else { "not registered" };
                    self.problem(
                        node,
                        format!("target {instance}: expected {expected}, found {target}"),
                    );
                }
                (Err(missing), _) => self.unknown.push(missing),
            }
        }
    }

    fn balancers(&mut self) {
        let control_plane_nodes: BTreeSet<&NodeName> =
            self.intent.spec.control_plane.keys().collect();
        for (node, _) in self.intent.spec.balancers() {
            let balancer = match self.seen.host(node).and_then(|facts| facts.balancer.get()) {
                Ok(Some(balancer)) => balancer.clone(),
                Ok(None) => {
                    self.problem(node, "the load balancer is not installed".into());
                    continue;
                }
                // The list of unknown facts already has it.
                Err(_) => continue,
            };
            if !balancer.active {
                self.problem(node, "the load balancer is stopped".into());
            }
            for control_plane_node in &control_plane_nodes {
                if !balancer.backends.contains_key(*control_plane_node) {
                    self.problem(
                        node,
                        format!("the load balancer has no backend {control_plane_node}"),
                    );
                } else if !balancer.up.contains(*control_plane_node) {
                    self.problem(
                        node,
                        format!("load balancer: backend {control_plane_node} gets no connections"),
                    );
                }
            }
            for other in balancer
                .backends
                .keys()
                .filter(|name| !control_plane_nodes.contains(name))
            {
                self.problem(
                    node,
                    format!("load balancer: backend {other} is not a control-plane node in the cluster file"),
                );
            }
        }
    }

    fn cluster(&mut self, api: &ApiView) {
        let spec = &self.intent.spec;
        let networked = match spec.network.cni {
            Cni::Flannel | Cni::Manifest { .. } => true,
            // The user installs the pod network. If any node is ready, there is one.
            Cni::None => (api.nodes.get()).is_ok_and(|nodes| nodes.values().any(|node| node.ready)),
        };
        match api.nodes.get() {
            Ok(nodes) => {
                for node in spec.control_plane.keys().chain(spec.workers.keys()) {
                    match nodes.get(node) {
                        None => self.problem(node, "the node is not registered".into()),
                        Some(object) if !object.ready && (networked || !object.lacks_network()) => {
                            self.problem(node, format!("the node is not Ready: {}", object.reason));
                        }
                        Some(object) => {
                            // Pods that are already bound to the node continue, but the kubelet rejects new ones and may evict others.
                            for pressure in &object.pressures {
                                self.problem(
                                    node,
                                    format!(
                                        "the node has {pressure}: its kubelet accepts no new pods"
                                    ),
                                );
                            }
                        }
                    }
                }
                for other in nodes.keys().filter(|node| spec.machine(node).is_none()) {
                    self.problem(other, "the cluster file does not name this node".into());
                }
            }
            Err(missing) => self.unknown.push(missing),
        }
        self.left_over(api);
        match api.endpoints.get() {
            Ok(addresses) => {
                let wanted: BTreeSet<_> = spec
                    .control_plane
                    .values()
                    .map(|machine| machine.address)
                    .collect();
                if *addresses != wanted {
                    self.problem(
                        "cluster",
                        format!(
                            "addresses of the `kubernetes` service: expected {}, found {}",
                            list(&wanted),
                            list(addresses)
                        ),
                    );
                }
            }
            Err(missing) => self.unknown.push(missing),
        }
        match api.workloads.get() {
            Ok(workloads) => {
                for (name, workload) in workloads {
                    if networked && workload.ready < workload.wanted {
                        self.problem(
                            "cluster",
                            format!(
                                "{name}: {} of {} pods ready",
                                workload.ready, workload.wanted
                            ),
                        );
                    }
                }
            }
            Err(missing) => self.unknown.push(missing),
        }
        if networked {
            self.dns(api);
            self.dns_on_one_node(api);
        }
    }

    fn dns(&mut self, api: &ApiView) {
        let spec = &self.intent.spec;
        for node in spec.control_plane.keys().chain(spec.workers.keys()) {
            // Services can only be reached from nodes.
            if matches!(api.nodes.get(), Ok(nodes) if !nodes.contains_key(node)) {
                continue;
            }
            match self.seen.host(node).and_then(|facts| facts.dns.get()) {
                Ok(Some(addresses)) if addresses.is_empty() => self.problem(
                    node,
                    "cluster DNS: `kubernetes.default` has no address".into(),
                ),
                Ok(Some(_)) => {}
                Ok(None) => self.unknown.push(Missing::not_looked(format!(
                    "the cluster's DNS from {node}"
                ))),
                Err(missing) => {
                    if self.seen.host(node).is_ok() {
                        self.unknown.push(missing);
                    }
                }
            }
        }
    }

    /// Reports if all pods of cluster DNS run on one node. This happens after a failure, or if all were scheduled on the first node.
    fn dns_on_one_node(&mut self, api: &ApiView) {
        // With a single voter, the loss of its node stops the cluster anyway. If a conversion is adding others, it is not finished.
        let voters = Quorum::of(self.seen).ok().flatten();
        if voters.is_none_or(|quorum| quorum.voter_count() < 2) {
            return;
        }
        match api.dns_on_one_node() {
            Ok(Some(node)) => {
                let what = format!("{DNS_ON_ONE_NODE} {node}: `quorate apply` spreads them");
                self.problem("cluster", what);
            }
            Ok(None) => {}
            Err(missing) => self.unknown.push(missing),
        }
    }

    /// Reports workers that did not respond while the cluster was converted. They still use the original control-plane node, and lose the API
    /// together with it.
    fn left_over(&mut self, api: &ApiView) {
        // If the notes are unknown, other checks already report that the API did not return its objects.
        let Ok(Some(notes)) = api.notes.get() else {
            return;
        };
        if !notes.contains_key(ADOPTED) {
            return;
        }
        let endpoint = format!("https://{}", self.intent.spec.endpoint);
        for node in self.intent.spec.workers.keys() {
            // The list of unknown facts already has a host that was not observed.
            let Ok(facts) = self.seen.host(node) else {
                continue;
            };
            match facts
                .kubeconfigs
                .get()
                .map(|files| files.get("kubelet.conf"))
            {
                Ok(Some(server)) if *server != endpoint => {
                    let what = format!(
                        "kubelet.conf points to {server} instead of {endpoint}: `quorate convert` switches it"
                    );
                    self.problem(node, what);
                }
                Ok(Some(_) | None) => {}
                Err(missing) => self.unknown.push(missing),
            }
        }
    }

    fn expiry(&mut self) -> Option<Expiry> {
        let nearest = certificates::nearest(self.intent, self.seen);
        self.problems
            .extend(nearest.as_ref().and_then(Expiry::problem));
        nearest
    }
}

fn list(addresses: &BTreeSet<IpAddr>) -> String {
    let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    if texts.is_empty() {
        "none".into()
    } else {
        texts.join(", ")
    }
}
