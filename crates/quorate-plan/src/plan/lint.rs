//! An independent check of plans. It shares no code with the planner and does not know how a plan was made: it reads the steps in order and reports
//! what no correct plan contains. Start at [`lint`]. Runs call [`sound`] before they change anything.

mod interruption;
mod membership;
mod two_voters;

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    MemberId, NodeName, Observation,
    control_plane::change::Change,
    observation::{EtcdView, Member, Target},
    plan::{Plan, Stage},
    refusal::Refusal,
    state::{self, HostState, InfraState},
    step::{Ensure, Place, Step},
};

/// An error in a plan. It is always a bug in the planner, never a mistake of the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The number of the stage, from 1.
    pub stage: usize,
    /// What is wrong with it.
    pub what: String,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "stage {}: {}", self.stage, self.what)
    }
}

/// Whether a plan may be executed, judged by the observation that it was made from.
///
/// # Errors
/// [`Refusal::UnsoundPlan`] with all findings.
pub fn sound(plan: &Plan, seen: &Observation) -> Result<(), Refusal> {
    verdict(&lint(plan, seen))
}

/// Like [`sound`], from the findings.
///
/// # Errors
/// If there are any.
pub fn verdict(findings: &[Finding]) -> Result<(), Refusal> {
    if findings.is_empty() {
        return Ok(());
    }
    Err(Refusal::UnsoundPlan {
        findings: findings.iter().map(Finding::to_string).collect(),
    })
}

/// Checks a plan against the observation that it was made from.
pub fn lint(plan: &Plan, seen: &Observation) -> Vec<Finding> {
    let mut reader = Reader::new(plan, seen);
    reader.voters_before = reader.voters();
    for (number, stage) in (1..).zip(&plan.stages) {
        reader.number = number;
        reader.stage(stage);
    }
    reader.end(plan);
    reader.findings
}

/// The state of the cluster while the plan is read, derived from its steps alone.
struct Reader<'a> {
    findings: Vec<Finding>,
    number: usize,
    seen: &'a Observation,
    /// Members that a quorum reported, without those that the plan has removed so far.
    members: BTreeMap<MemberId, Member>,
    /// Hosts that the plan has made voters so far and that are not in `members`.
    joined: BTreeSet<NodeName>,
    leader: Option<MemberId>,
    /// Every voter responds itself and follows the leader, and no alarm is raised.
    all_healthy: bool,
    /// Hosts whose API servers serve.
    serving: BTreeSet<NodeName>,
    /// Hosts whose load balancers the plan has stopped so far.
    balance_no_more: BTreeSet<NodeName>,
    /// Hosts whose manifests were rendered for comparison.
    rendered: BTreeSet<NodeName>,
    open_learner: Option<NodeName>,
    /// The member that is being removed.
    open_removal: Option<MemberId>,
    /// Set after a removal that left two voters: the host that has to join or leave next.
    must_follow: Option<Option<NodeName>>,
    changes_membership: bool,
    voters_before: usize,
    previous_change: Option<&'a Change>,
    /// Hosts that join in a later stage.
    to_join: BTreeSet<NodeName>,
    /// Number of promotions in this stage and later ones.
    promotions_left: usize,
    /// Number of members that the plan has bootstrapped and that are not in `members`.
    initial_members: usize,
}

impl<'a> Reader<'a> {
    fn new(plan: &Plan, seen: &'a Observation) -> Self {
        let views = || {
            let views = seen.etcd.values();
            views.filter_map(|view| view.get().ok().and_then(Option::as_ref))
        };
        // Independent of the planner's judgement: the member that has a quorum and the longest log counts.
        let told = views()
            .filter(|view| view.linearizable)
            .max_by_key(|view| view.raft_index);
        let members = told.map(|view| view.members.clone()).unwrap_or_default();
        let leader = told.and_then(|view| view.leader);
        let well = |view: &&EtcdView| view.leader == leader && view.errors.is_empty();
        let answering: BTreeSet<MemberId> = views().filter(well).map(|view| view.member).collect();
        let all_healthy = members
            .iter()
            .filter(|(_, member)| !member.learner)
            .all(|(id, _)| answering.contains(id))
            && told.is_none_or(|view| view.alarms.is_empty());
        let rendered = seen.hosts.iter().filter(|(_, facts)| {
            let facts = facts.get().ok();
            facts.is_some_and(|facts| matches!(facts.rendered.get(), Ok(Some(_))))
        });
        let to_join = plan.steps().filter_map(|step| match &step.ensure {
            Ensure::Host(HostState::Learner(state::Learner { joining_node })) => {
                Some(joining_node.name.clone())
            }
            _ => None,
        });
        let promotes = |step: &&Step| matches!(step.ensure, Ensure::Host(HostState::Voter(_)));
        Self {
            findings: Vec::new(),
            number: 0,
            seen,
            leader,
            all_healthy,
            members,
            joined: BTreeSet::new(),
            serving: ready_now(seen),
            balance_no_more: BTreeSet::new(),
            rendered: rendered.map(|(node, _)| node.clone()).collect(),
            open_learner: None,
            open_removal: None,
            must_follow: None,
            changes_membership: false,
            voters_before: 0,
            previous_change: None,
            to_join: to_join.collect(),
            promotions_left: plan.steps().filter(promotes).count(),
            initial_members: 0,
        }
    }

    fn find(&mut self, what: String) {
        self.findings.push(Finding {
            stage: self.number,
            what,
        });
    }

    fn voters(&self) -> usize {
        let there = self.members.values().filter(|member| !member.learner);
        there.count() + self.joined.len()
    }

    fn stage(&mut self, stage: &'a Stage) {
        if stage.steps.is_empty() {
            self.find("has no step".into());
        }
        if let Some(Change::Bootstrap { nodes }) = &stage.change
            && self.members.values().any(|member| {
                member.started() && !nodes.iter().any(|node| node.as_str() == member.name)
            })
        {
            self.find("bootstraps a cluster beside the running one".into());
        }
        // A membership change must be finished before another one begins.
        if let Some(change) = &stage.change
            && self.previous_change != Some(change)
        {
            if let Some(node) = self.open_learner.clone() {
                self.find(format!("begins `{change}` while {node} is still a learner"));
            }
            if let Some(member) = self.open_removal {
                self.find(format!(
                    "begins `{change}` while member {member} is being removed"
                ));
            }
            self.follows(change);
        }
        if let Some(Change::RemoveMember { id, .. }) = &stage.change
            && self.members.contains_key(id)
        {
            self.open_removal = Some(*id);
        }
        let removals = stage
            .steps
            .iter()
            .filter(|step| matches!(step.ensure, Ensure::Host(HostState::MemberRemoved(_))));
        if removals.count() > 1 {
            self.find("removes more than one member".into());
        }
        self.interruption(stage);
        self.at_two_voters(stage);
        // The hosts of a stage work in parallel, so an API server that starts in this stage only counts as serving from the next stage on.
        let mut now_serving = BTreeSet::new();
        for step in &stage.steps {
            let ensure = match &step.ensure {
                Ensure::Host(ensure) => ensure,
                Ensure::Infra(infra) => {
                    if step.on != Place::Operator {
                        self.find(format!("machine made on {}", step.on));
                    }
                    self.targets(infra);
                    continue;
                }
            };
            let Place::Host(on) = &step.on else {
                self.find(format!("`{ensure}` is not on a host"));
                continue;
            };
            if let Some(secret_transfer) = &step.secret_transfer
                && secret_transfer.from() == on
            {
                self.find(format!("{on} transfers secrets to itself"));
            }
            if let HostState::Serving(state::Serving { node }) = ensure {
                now_serving.insert(node.name.clone());
            }
            self.host_step(stage, step, on, ensure);
        }
        self.serving.extend(now_serving);
        self.previous_change = stage.change.as_ref();
    }

    fn targets(&mut self, infra: &InfraState) {
        match infra {
            InfraState::Machine { .. } | InfraState::MachineOff { .. } => {}
            InfraState::Target { node, .. } => {
                if !self.serving.contains(node) {
                    self.find(format!("traffic for {node} before it serves"));
                }
            }
            InfraState::TargetRemoved { node, .. } => {
                self.serving.remove(node);
            }
        }
    }

    /// Checks one step. The match has no wildcard on purpose: a new end state needs a decision about its rules.
    fn host_step(&mut self, stage: &Stage, step: &Step, on: &NodeName, ensure: &HostState) {
        match ensure {
            HostState::Components(_) => self.components(stage, on),
            HostState::Rebooted(_) => self.stops_serving(stage, on, "reboots"),
            // Without space, etcd accepts no writes that an interruption could cost.
            HostState::Defragmented(_)
                if stage.steps.iter().all(|other| other.on == step.on)
                    && self.seen.etcd.values().any(
                        |view| matches!(view.get(), Ok(Some(view)) if view.is_out_of_space()),
                    ) => {}
            // A member whose CA has expired takes part in nothing.
            HostState::CasLoaded(_) if self.seen.etcd_at(on).is_err() => {}
            HostState::Defragmented(_)
            | HostState::Maintained(_)
            | HostState::Tuned(_)
            | HostState::CasLoaded(_)
            | HostState::EncryptionPass(_) => self.stops_serving(stage, on, "is maintained"),
            HostState::ControlPlaneUpgraded(_)
            | HostState::EtcdUpgraded(_)
            | HostState::KubeletUpgraded(_) => self.stops_serving(stage, on, "is upgraded"),
            HostState::RestoreStopped(_)
            | HostState::RestoreInstalled(_)
            | HostState::RestoreStarted(_) => self.restores(stage, ensure),
            HostState::Backend(state::Backend { backend, .. }) => {
                if !self.serving.contains(&backend.name) {
                    self.find(format!("traffic for {} before it serves", backend.name));
                }
            }
            HostState::ManifestsRendered(state::ManifestsRendered { node, .. }) => {
                self.rendered.insert(node.name.clone());
            }
            HostState::Learner(state::Learner { joining_node }) => {
                self.learner(stage, joining_node)
            }
            HostState::Voter(state::Voter { joining_node }) => self.voter(stage, joining_node),
            HostState::EtcdMember(state::EtcdMember {
                node,
                initial_members,
                ..
            }) => match &stage.change {
                Some(Change::Bootstrap { nodes })
                    if initial_members.iter().map(|peer| &peer.name).eq(nodes) => {}
                Some(Change::AddVoter { node: joining_node })
                    if initial_members.is_empty() && *joining_node == node.name => {}
                _ => self.find(format!(
                    "etcd of {} outside a change that is about it",
                    node.name
                )),
            },
            HostState::Authority(state::Authority { of, .. }) => {
                if of.is_none() && !matches!(stage.change, Some(Change::Bootstrap { .. })) {
                    self.find(format!(
                        "new certificate authorities on {on} outside a bootstrap"
                    ));
                }
            }
            HostState::LeaderMoved(state::LeaderMoved { member, to }) => {
                if !removes(stage, *member) && !interrupts(stage, on) {
                    self.find(format!("leadership of {member} moves outside its removal"));
                }
                if to.iter().any(|peer| peer.name == *on) {
                    self.find(format!("leadership moves from {on} to itself"));
                }
                if self.leader == Some(*member) {
                    self.leader = None;
                }
            }
            HostState::SharedAddressRemoved(_) => {
                self.balance_no_more.insert(on.clone());
            }
            HostState::BackendRemoved(state::BackendRemoved { backend }) => {
                self.serving.remove(backend);
            }
            HostState::ControlPlaneStopped(state::ControlPlaneStopped { member }) => {
                if !removes(stage, *member) {
                    self.find(format!("control plane of {on} ends outside its removal"));
                }
                if self.is_backend(on) && self.serving.contains(on) {
                    self.find(format!("control plane of {on} ends before it was drained"));
                }
                self.serving.remove(on);
            }
            HostState::MemberRemoved(state::MemberRemoved { member, .. }) => {
                self.member_goes(stage, step, on, *member)
            }
            HostState::NodeDeleted(state::NodeDeleted { node }) => {
                if self.is_member(node) {
                    self.find(format!(
                        "node {node} is deleted before its member is removed"
                    ));
                }
            }
            HostState::Reset(state::Reset { node }) => {
                if self.is_member(&node.name) {
                    self.find(format!(
                        "{} is reset before its member is removed",
                        node.name
                    ));
                }
                if node.name != *on {
                    self.find(format!("{} is reset on {on}", node.name));
                }
                self.serving.remove(on);
                self.rendered.remove(on);
                self.balance_no_more.insert(on.clone());
            }
            // Their effects on the quorum and on traffic do not depend on the steps before or after them.
            HostState::Prepared(_)
            | HostState::EtcdVolume(_)
            | HostState::Bundle(_)
            | HostState::Images(_)
            | HostState::LoadBalancer(_)
            | HostState::Keepalived(_)
            | HostState::Certificates(_)
            | HostState::CertificatesInstalled(_)
            | HostState::CertificatesRenewed(_)
            | HostState::BootstrapArchived(_)
            | HostState::ControlPlane(_)
            | HostState::Kubelet(_)
            | HostState::Serving(_)
            | HostState::SharedAddress(_)
            | HostState::SharedAddressPeerRemoved(_)
            | HostState::ClusterConfig(_)
            | HostState::ConntrackUnmanaged(_)
            | HostState::MarkedExisting(_)
            | HostState::ClusterDns(_)
            | HostState::Registered(_)
            | HostState::Guarded(_)
            | HostState::BootstrapFinished(_)
            | HostState::Network(_)
            | HostState::Worker(_)
            | HostState::TokensDeleted(_)
            | HostState::EndpointRemoved(_)
            | HostState::UploadedCertsDeleted(_)
            | HostState::BackedUp(_)
            | HostState::BackupOffHost(_)
            | HostState::ServingCertificate(_)
            | HostState::ServingCertificateRestored(_)
            | HostState::Configuration(_)
            | HostState::ConfigurationRestored(_)
            | HostState::ClusterInfo(_)
            | HostState::ProxyConfig(_)
            | HostState::ProxyModeStored(_)
            | HostState::ProxySwitched(_)
            | HostState::NodesLabelled(_)
            | HostState::Proxy(_)
            | HostState::Kubeconfigs(_)
            | HostState::KubeconfigsRestored(_)
            | HostState::DnsConstraintRemoved(_)
            | HostState::DnsSpread(_)
            | HostState::Drained(_)
            | HostState::BackupsScheduled(_)
            | HostState::Monitored(_)
            | HostState::MetricsShared(_)
            | HostState::RestoreStaged(_)
            | HostState::RestoreFinished(_)
            | HostState::RestoreWritable(_)
            | HostState::Uncordoned(_)
            | HostState::UpgradeStaged(_)
            | HostState::SpaceAlarmsDisarmed(_)
            | HostState::AddonsUpgraded(_)
            | HostState::PeerProxyRecorded(_)
            | HostState::UpgradeFinished(_)
            | HostState::BackupArchived(_)
            | HostState::AdminAuthorized(_)
            | HostState::FilesRestored(_)
            | HostState::KubeletCredentials(_)
            | HostState::SingleHolder(_)
            | HostState::EtcdImageRecorded(_)
            | HostState::UpgradeCertificates(_)
            | HostState::FlannelAddresses(_)
            | HostState::AddressTested(_)
            | HostState::PortsOpened(_)
            | HostState::Nftables(_)
            | HostState::UnitsStarted(_)
            | HostState::FilesReplaced(_)
            | HostState::CasRenewed(_)
            | HostState::CaPublished(_)
            | HostState::EncryptionCopied(_)
            | HostState::ObjectsRewritten(_)
            | HostState::KeyChangeFinished(_)
            | HostState::KubeletServing(_)
            | HostState::Hardened(_)
            | HostState::OldAddress(_) => {}
        }
    }

    fn is_member(&self, node: &NodeName) -> bool {
        let voted = |member: &Member| member.name == node.as_str() && !member.learner;
        self.members.values().any(voted) || self.joined.contains(node)
    }

    fn is_backend(&self, node: &NodeName) -> bool {
        let balance = self
            .seen
            .hosts
            .iter()
            .filter(|(host, _)| !self.balance_no_more.contains(*host));
        balance.map(|(_, facts)| facts).any(|facts| {
            let facts = facts.get().ok();
            let balancer = facts.and_then(|facts| facts.balancer.get().ok()?.as_ref());
            balancer.is_some_and(|balancer| balancer.backends.contains_key(node))
        }) || matches!(
            self.seen.target(node),
            Ok(Target::Healthy | Target::Unhealthy { .. } | Target::Draining)
        )
    }

    fn end(&mut self, plan: &Plan) {
        self.number = plan.stages.len();
        if let Some(node) = self.open_learner.clone() {
            self.find(format!("ends with {node} as a learner"));
        }
        if let Some(member) = self.open_removal {
            self.find(format!("ends with member {member} partly removed"));
        }
        if self.must_follow.is_some() {
            self.find("ends with two voters".into());
        }
        let voters = self.voters();
        // An even number is no error if it was there before, as when a learner is removed.
        let changed = self.changes_membership && voters != self.voters_before;
        if changed && !self.members.is_empty() && voters.is_multiple_of(2) {
            self.find(format!("ends with {voters} voters, an even number"));
        }
    }
}

/// Whether the stage interrupts this host.
fn interrupts(stage: &Stage, on: &NodeName) -> bool {
    matches!(&stage.change, Some(Change::Interrupt { node }) if node == on)
}

fn removes(stage: &Stage, member: MemberId) -> bool {
    matches!(&stage.change, Some(Change::RemoveMember { id, .. }) if *id == member)
}

fn ready_now(seen: &Observation) -> BTreeSet<NodeName> {
    seen.api
        .iter()
        .filter(|(_, view)| matches!(view.get(), Ok(Some(view)) if view.readyz.ready))
        .map(|(node, _)| node.clone())
        .collect()
}
