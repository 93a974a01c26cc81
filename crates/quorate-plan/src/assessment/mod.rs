//! Compares the cluster with its file. `status` shows the result, and `apply` ends with it. Start at [`assess`].
//!
//! Only observed facts count. Everything else is listed as unknown, and never assumed to be good. `catalogue.rs` has every kind of problem.

mod backups;
mod balancer_hosts;
mod balancers;
mod catalogue;
mod certificates;
mod checks;
mod cluster;
mod components;
mod encryption;
mod endpoint_name;
mod etcd;
mod hosts;
mod kube_vip;
mod notices;
mod on_node;
pub mod pending;
mod problem;
mod roles;
mod sharing;
mod standbys;
mod summary;
mod support;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    Intent, NodeName, Observation,
    control_plane::restore::{RestorePhase, RestoreRecord},
    derived::quorum::Quorum,
    primitives::seen::{Missing, Why},
    spec::BalancerSpec,
};

pub use catalogue::ProblemKind;
pub use certificates::Expiry;
pub use kube_vip::is_behind_kube_vip;
pub use notices::{Notice, NoticeKind, all as notices};
pub use on_node::{Findings, RECENT_MAX_S, Watch};
pub use problem::{Next, Problem};
pub use roles::{Role, RoleHolders};
pub use sharing::SharedAddress;
pub use summary::{Metrics, Summary, Verdict};
pub use support::Support;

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
    /// Problems, with causes before their consequences.
    pub problems: Vec<Problem>,
    /// What is worth knowing, and no problem.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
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
        judge.etcd(&quorum);
        judge.apiservers();
        judge.components();
        judge.balancers();
        judge.shared_address();
        judge.kube_vip();
        judge.targets();
        judge.endpoint();
        judge.bypasses();
        judge.records();
        match seen.api() {
            Ok(Some(api)) => judge.cluster(api),
            Ok(None) => judge.note(Problem::on(
                ProblemKind::NotJoined,
                "cluster",
                "no control-plane node runs an API server",
            )),
            Err(missing) => judge.unknown.push(missing),
        }
        judge.standbys();
        judge.checks();
        judge.problems.extend(backups::problems(intent, seen));
        judge.problems.extend(encryption::problems(intent, seen));
    }
    judge.finish_first();
    judge.unfinished_restore();
    let expiries = certificates::first_of_each_node(intent, seen);
    judge
        .problems
        .extend(expiries.iter().filter_map(Expiry::problem));
    let cas = certificates::CaExpiry::first_on(intent.spec.machines().map(|(node, ..)| node), seen);
    judge
        .problems
        .extend(cas.and_then(|first| first.problem("cluster")));
    let nearest_expiry = expiries.into_iter().min();
    let Judge {
        problems,
        mut unknown,
        ..
    } = judge;
    // Several checks may need the same missing fact. It is listed once.
    let mut told = BTreeSet::new();
    // A stray member is a problem.
    unknown.retain(|missing| {
        !matches!(missing.why, Why::Stray { .. }) && told.insert(missing.clone())
    });
    let is_split = problems
        .iter()
        .any(|problem| problem.code == ProblemKind::SplitCluster);
    let quorum_lost = etcd::has_lost_quorum(seen, &quorum);
    let health = if absent {
        Health::Absent
    } else if quorum_lost {
        Health::QuorumLost
    } else if !is_split && (quorum.is_err() || seen.api().is_err()) {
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
        undeclared_endpoint: crate::derived::bypass::undeclared(intent, seen),
        problems: problem::order(problems),
        notices: notices::all(intent, seen),
        unknown,
        nearest_expiry,
    }
}

impl Assessment {
    /// Replaces the commands that the lock of another operation would refuse.
    pub fn wait_for_lock(&mut self) {
        for problem in &mut self.problems {
            if matches!(&problem.next, Next::Command(command) if !command.starts_with("quorate explain "))
            {
                problem.next = Next::Command("quorate explain operation-in-progress".into());
            }
        }
    }

    /// The role that tolerates the fewest failures, if that is not etcd. Because of it, the cluster survives fewer failures than its etcd members
    /// would.
    pub fn weakest_role(&self) -> Option<&RoleHolders> {
        let known = self.roles.iter().filter(|role| role.tolerance.is_some());
        known
            .min_by_key(|role| (role.tolerance, role.role))
            .filter(|role| role.role != Role::Etcd)
    }
}

struct Judge<'a> {
    intent: &'a Intent,
    seen: &'a Observation,
    problems: Vec<Problem>,
    unknown: Vec<Missing>,
}

impl Judge<'_> {
    fn note(&mut self, problem: Problem) {
        self.problems.push(problem);
    }

    fn problem(&mut self, kind: ProblemKind, node: &NodeName, what: impl Into<String>) {
        self.note(Problem::on_node(kind, node, what));
    }

    /// Names another next step where `apply` would refuse: before and during an upgrade, and for a cluster that has to be converted.
    fn finish_first(&mut self) {
        let (spec, seen) = (&self.intent.spec, self.seen);
        let config = seen
            .api()
            .ok()
            .flatten()
            .and_then(|api| api.kubeadm.get().ok()?.as_ref());
        let needs_conversion = config.is_some_and(|config| config.adopted.is_some())
            && spec.control_plane.len() > 1
            && matches!(Quorum::of(seen), Ok(Some(quorum)) if quorum.voter_count() == 1);
        let other_version = config
            .map(|config| &config.kubernetes)
            .filter(|running| **running != spec.kubernetes);
        let apply = ProblemKind::NotJoined.next();
        for problem in self
            .problems
            .iter_mut()
            .filter(|problem| problem.next == apply)
        {
            let is_loss = matches!(
                problem.code,
                ProblemKind::FileLost | ProblemKind::UnitDisabled | ProblemKind::AdminForbidden
            );
            let is_upgrading = seen.upgrading_to(spec).is_some();
            // An upgrade takes the first node out of the load balancers before any host records it.
            let has_drained =
                other_version.is_some() && problem.code == ProblemKind::BalancerDiffers;
            problem.next = if is_upgrading && is_loss {
                Next::Manual("restore it by hand, because `quorate apply` refuses until the upgrade is finished".into())
            } else if is_upgrading || has_drained {
                Next::Command("quorate upgrade".into())
            } else if let Some(running) = other_version {
                Next::Manual(format!(
                    "name the running version {running} in the cluster file, then run `quorate apply`"
                ))
            } else if needs_conversion && !is_loss && problem.code != ProblemKind::UnitStopped {
                Next::Command("quorate convert".into())
            } else {
                continue;
            };
        }
    }

    /// Until a restore has ended, its command comes before all others. A restore whose work other commands have done is no problem.
    fn unfinished_restore(&mut self) {
        let is_running = |(_, record): (_, &RestoreRecord)| {
            let restore = &record.restore;
            record.phase != RestorePhase::Finished && self.seen.has_lock_of(restore)
                || record.phase == RestorePhase::Joining
                    && matches!(Quorum::of(self.seen), Ok(Some(quorum)) if quorum.voter_count() < 3)
        };
        if self.seen.restores().any(is_running) {
            for problem in self.problems.iter_mut().filter(|problem| {
                matches!(problem.next, Next::Command(_))
                    && problem.code != ProblemKind::CertificateExpired
            }) {
                problem.next = ProblemKind::RestoreUnfinished.next();
            }
        }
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
}

/// Names in a sentence: `a, b and c`.
fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeName>) -> String {
    let names: Vec<&str> = nodes.into_iter().map(NodeName::as_str).collect();
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        Some(_) | None => names.concat(),
    }
}
