//! The judgement of a control-plane node's monitor. Start at [`Watch`].
//!
//! A node has no cluster file and no SSH. It observes itself as `status` does, and asks the others' etcd and API servers. What only another host
//! knows comes from the [`Findings`] in that node's Lease.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Judge, Problem, ProblemKind, Role, backups, certificates, etcd, hosts, names, problem, roles,
    summary::{Readings, Summary, Verdict},
};
use crate::{
    ClusterName, Goal, Intent, NodeName, Observation, Quorum, Seen, Spec,
    derived::health::{member_of, moved_member},
    intent::BundleRef,
    kubeadm::Peer,
    observation::EndpointName,
    primitives::votes,
    spec::{BalancerSpec, BringUp, Cni, Machine, NetworkSpec, Provider, Ssh},
};

/// After this time, two runs are missing, and the last one says nothing about the present.
pub const RECENT_MAX_S: u64 = 150;

/// Number of problems that a node tells the others.
const PROBLEMS_MAX: usize = 16;

/// Kinds that the assessment of `status` derives from silent hosts. Here they come from the members' own answers.
const FROM_ANSWERS: [ProblemKind; 4] = [
    ProblemKind::HostDown,
    ProblemKind::VotersDown,
    ProblemKind::NoQuorum,
    ProblemKind::MemberUnhealthy,
];

/// What a node knows about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Findings {
    roles: BTreeSet<Role>,
    problems: Vec<Problem>,
    unknown: Vec<String>,
    readings: Readings,
    /// Whether its scheduled backups are recent. `None`: it has no schedule.
    pub has_recent_backup: Option<bool>,
}

/// The view of one control-plane node.
#[derive(Debug)]
pub struct Watch<'a> {
    node: &'a NodeName,
    intent: Intent,
    seen: &'a Observation,
}

impl<'a> Watch<'a> {
    /// `seen` has the facts of `node`, and the etcd and API server of all `voters`, which include it.
    pub fn new(
        cluster: &ClusterName,
        node: &'a NodeName,
        endpoint: EndpointName,
        voters: &BTreeSet<Peer>,
        seen: &'a Observation,
    ) -> Self {
        let machine = |peer: &Peer| {
            let ssh = Ssh {
                address: None,
                user: String::new(),
                port: 0,
                identity: None,
                sudo: false,
            };
            (
                peer.name.clone(),
                Machine {
                    address: peer.address,
                    zone: None,
                    etcd_device: None,
                    ssh,
                },
            )
        };
        let share = seen
            .host(node)
            .and_then(|facts| facts.sharing.get())
            .ok()
            .and_then(|own| own.share.as_ref());
        let spec = Spec {
            name: cluster.clone(),
            kubernetes: String::new(),
            endpoint,
            balancer: share.map_or(BalancerSpec::External, |share| BalancerSpec::Shared {
                address: share.address,
            }),
            hosts_file: false,
            control_plane: voters.iter().map(machine).collect(),
            bring_up: BringUp::OneByOne,
            workers: BTreeMap::new(),
            network: NetworkSpec {
                cni: Cni::None,
                without_kube_proxy: true,
                open_ports_for: Vec::new(),
                pods: String::new(),
                services: String::new(),
            },
            provider: Provider::Ssh,
            bundle: None,
            packages: None,
            installs_nothing: false,
            timers: Default::default(),
            settings: Default::default(),
            backups: None,
            monitoring: Default::default(),
            drill: Default::default(),
            operator: Default::default(),
        };
        let intent = Intent {
            spec,
            bundle: BundleRef {
                id: String::new(),
                kubernetes: String::new(),
                images: BTreeMap::new(),
            },
            binary: String::new(),
            binaries: BTreeMap::new(),
            goal: Goal::Converge,
            accepted: BTreeSet::new(),
            removed_from_spec: BTreeMap::new(),
            removed_workers: BTreeMap::new(),
            own_recipients: Vec::new(),
            whole: None,
        };
        Self { node, intent, seen }
    }

    /// Whether the etcd or the API server of a node has answered. This node always counts.
    fn responds(&self, node: &NodeName) -> bool {
        node == self.node || self.seen.etcd_at(node).is_ok() || self.seen.api_at(node).is_ok()
    }

    /// Whether etcd has removed this node while it was off. It then speaks for no cluster.
    pub fn is_removed(&self) -> bool {
        let has_member = |quorum: &Quorum| {
            let own = member_of(&self.intent, quorum, self.node);
            own.or(moved_member(&self.intent, quorum, self.node))
                .is_some()
        };
        matches!(Quorum::of(self.seen), Ok(Some(quorum)) if !has_member(&quorum))
    }

    /// Whether a Lease of that age tells what another node is like now. One that this node does not reach only counts while it misses no run.
    pub fn trusts(&self, node: &NodeName, age_s: u64) -> bool {
        let age_max_s = if self.responds(node) {
            RECENT_MAX_S
        } else {
            RECENT_MAX_S / 2
        };
        self.intent.spec.control_plane.contains_key(node) && age_s <= age_max_s
    }

    /// The problems that the checks of `status` find with these subjects.
    fn problems_on(&self, subjects: &[&str]) -> Vec<Problem> {
        let (intent, seen) = (&self.intent, self.seen);
        let mut judge = Judge {
            intent,
            seen,
            problems: backups::problems(intent, seen),
            unknown: Vec::new(),
        };
        judge.hosts();
        judge.etcd(&Quorum::of(seen));
        judge.components();
        judge.balancers();
        judge.shared_address();
        judge.endpoint();
        judge.standbys();
        let mut found = judge.problems;
        found.extend(certificates::on(self.node, seen).and_then(|first| first.problem()));
        let cas = certificates::CaExpiry::first_on([self.node], seen);
        found.extend(cas.and_then(|first| first.problem(self.node.as_str())));
        found
            .retain(|one| subjects.contains(&one.on.as_str()) && !FROM_ANSWERS.contains(&one.code));
        found.sort_by_key(|one| one.code);
        found
    }

    /// What this node tells the others.
    pub fn findings(&self) -> Findings {
        let (node, seen) = (self.node, self.seen);
        let Ok(facts) = seen.host(node) else {
            return Findings {
                unknown: vec![format!("the facts of {node}")],
                ..Findings::default()
            };
        };
        let all = roles::all(&self.intent, seen, Quorum::of(seen).ok().flatten().as_ref());
        let mut roles = BTreeSet::from_iter(
            all.iter()
                .filter(|one| one.nodes.contains(node))
                .map(|one| one.role),
        );
        if roles.contains(&Role::Etcd) && all.iter().all(|one| one.role != Role::LastingVoter) {
            roles.insert(Role::LastingVoter);
        }
        let mut problems = self.problems_on(&[node.as_str(), "backups"]);
        problems.truncate(PROBLEMS_MAX);
        let unknown = hosts::unreadable(node, facts).chain(
            facts
                .static_pods
                .get()
                .err()
                .map(|missing| missing.on(node)),
        );
        let has_recent_backup = match (facts.backups.get(), facts.machine.get()) {
            (Ok(None), _) => None,
            (Ok(Some(own)), Ok(machine)) => Some(own.fault(machine.clock_ms).is_none()),
            (Err(_), _) | (_, Err(_)) => Some(false),
        };
        Findings {
            roles,
            problems,
            unknown: unknown.map(|missing| missing.to_string()).collect(),
            readings: Readings::of(node, seen).unwrap_or_default(),
            has_recent_backup,
        }
    }

    /// Judges the control plane. `findings` has those of this node, and those that it [trusts](Self::trusts). `dns` has the nodes with a ready pod of
    /// cluster DNS, or `None` if it has no pods.
    pub fn summary(
        &self,
        findings: &BTreeMap<NodeName, Findings>,
        dns: &Seen<Option<BTreeSet<NodeName>>>,
    ) -> Summary {
        let quorum = Quorum::of(self.seen);
        let (mut problems, mut unknown) = (self.problems_on(&["etcd"]), Vec::new());
        let has_lost_quorum = self.has_lost_quorum();
        problems.extend(has_lost_quorum.then(|| self.without_quorum()));
        for node in self.nodes() {
            let own = findings.get(node);
            problems.extend(self.of_answers(
                node,
                quorum.as_ref().ok().and_then(Option::as_ref),
                own,
            ));
            match own {
                Some(own) => {
                    problems.extend(own.problems.iter().map(|one| one.clone().found_by(node)));
                    unknown.extend(own.unknown.iter().cloned());
                }
                None if self.responds(node) => unknown.push(format!(
                    "the monitor of {node} has not reported in the last minutes"
                )),
                None => {}
            }
        }
        let dns = dns
            .get()
            .map(|nodes| nodes.as_ref().map(|nodes| self.without_silent(nodes)));
        unknown.extend(
            quorum
                .as_ref()
                .err()
                .into_iter()
                .chain(dns.as_ref().err())
                .map(ToString::to_string),
        );
        let with_dns = match &dns {
            Ok(Some(nodes)) if self.nodes().count() > 1 => {
                problems.extend(of_dns(nodes));
                (nodes.len().saturating_sub(1), nodes.len().saturating_sub(1))
            }
            Ok(_) => (usize::MAX, usize::MAX),
            Err(_) => (0, usize::MAX),
        };
        let is_stalled = problems
            .iter()
            .any(|one| one.code == ProblemKind::PeerStalled);
        let losses = match quorum {
            _ if has_lost_quorum => Some(0),
            Ok(Some(quorum)) => {
                let (least, most) = self.spare_nodes(&quorum, findings);
                let of_etcd = quorum.tolerance().saturating_sub(usize::from(is_stalled));
                let (least, most) = (
                    least.min(with_dns.0).min(of_etcd),
                    most.min(with_dns.1).min(of_etcd),
                );
                (least == most).then_some(least)
            }
            Ok(None) | Err(_) => None,
        };
        Summary {
            verdict: Verdict::of(
                has_lost_quorum,
                losses,
                problems.is_empty() && unknown.is_empty(),
            ),
            losses,
            problems: problem::order(problems),
            unknown,
            readings: self
                .nodes()
                .map(|node| Some(findings.get(node)?.readings.clone()))
                .collect(),
        }
    }

    fn nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.intent.spec.control_plane.keys()
    }

    /// The pods of a lost node count as ready for a while.
    fn without_silent(&self, nodes: &BTreeSet<NodeName>) -> Vec<NodeName> {
        let is_silent = |node: &NodeName| {
            self.intent.spec.control_plane.contains_key(node) && !self.responds(node)
        };
        nodes
            .iter()
            .filter(|node| !is_silent(node))
            .cloned()
            .collect()
    }

    fn has_lost_quorum(&self) -> bool {
        match Quorum::of(self.seen) {
            // A member has just reached a quorum, so only alarms can stop writes.
            Ok(Some(quorum)) => {
                !quorum.alarms.is_empty()
                    && quorum.healthy.len() < votes::needed(quorum.voter_count())
            }
            other => etcd::has_lost_quorum(self.seen, &other),
        }
    }

    fn without_quorum(&self) -> Problem {
        let silent = Vec::from_iter(self.nodes().filter(|node| !self.responds(node)));
        if silent.is_empty() {
            return Problem::on(ProblemKind::NoQuorum, "etcd", "it accepts no writes");
        }
        let what = format!(
            "{} has no quorum, and does not reach {}",
            self.node,
            names(silent)
        );
        Problem::on(ProblemKind::VotersDown, "etcd", what)
    }

    fn is_ready(&self, node: &NodeName) -> bool {
        matches!(self.seen.api_at(node), Ok(Some(api)) if api.readyz.ready)
    }

    fn votes(&self, node: &NodeName, quorum: &Quorum) -> bool {
        matches!(self.seen.etcd_at(node), Ok(Some(view)) if quorum.healthy.contains(&view.member))
    }

    /// What the etcd and the API server of a node show.
    fn of_answers(
        &self,
        node: &NodeName,
        quorum: Option<&Quorum>,
        own: Option<&Findings>,
    ) -> Vec<Problem> {
        let problem = |kind, what| Problem::on_node(kind, node, what);
        if !self.responds(node) && own.is_none() {
            return vec![problem(
                ProblemKind::HostDown,
                "neither its etcd nor its API server responds",
            )];
        }
        let is_unhealthy = quorum.is_some_and(|quorum| !self.votes(node, quorum));
        let member = is_unhealthy.then(|| {
            problem(
                ProblemKind::MemberUnhealthy,
                "its etcd member does not respond, or does not follow the leader",
            )
        });
        let api = (!self.is_ready(node))
            .then(|| problem(ProblemKind::ApiUnready, "its API server is not ready"));
        member.into_iter().chain(api).collect()
    }

    /// The least and the most losses that all roles of the nodes survive. They differ if findings are missing.
    fn spare_nodes(
        &self,
        quorum: &Quorum,
        findings: &BTreeMap<NodeName, Findings>,
    ) -> (usize, usize) {
        let spare = |with_unknown: bool| {
            let of_role = |role: Role| {
                let has_it = |node: &&NodeName| {
                    let is_up = match role {
                        Role::ApiServer => self.is_ready(node),
                        Role::LastingVoter => self.votes(node, quorum),
                        _ => self.responds(node),
                    };
                    let told = |own: &Findings| {
                        own.roles.contains(&role) || with_unknown && !own.unknown.is_empty()
                    };
                    is_up && findings.get(*node).map_or(with_unknown, told)
                };
                match (role, self.nodes().filter(has_it).count()) {
                    (Role::LastingVoter, count) => votes::tolerance(quorum.voter_count(), count),
                    (_, count) => count.saturating_sub(1),
                }
            };
            let roles = [
                Role::ApiServer,
                Role::ControllerManager,
                Role::Scheduler,
                Role::LastingVoter,
            ];
            roles.into_iter().map(of_role).min().unwrap_or(0)
        };
        (spare(false), spare(true))
    }
}

fn of_dns(nodes: &[NodeName]) -> Option<Problem> {
    match nodes {
        [] => Some(Problem::on(
            ProblemKind::WorkloadUnready,
            "cluster",
            "no pod of cluster DNS is ready",
        )),
        [only] => Some(
            Problem::on(
                ProblemKind::DnsOnOneNode,
                "cluster",
                format!("cluster DNS is only ready on {only}"),
            )
            .run("quorate status"),
        ),
        [_, _, ..] => None,
    }
}
