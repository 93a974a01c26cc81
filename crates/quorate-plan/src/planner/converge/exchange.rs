//! Plans joins and removals in one order. Start at [`Convergence::exchange`].
//!
//! - Dead and unhealthy members are removed first, because they only count against the quorum. A healthy member is removed after its replacement has
//!   joined.
//! - The cluster must not stay with two voters. If a removal leaves two, a join follows immediately, or another removal on the way down to one.
//! - Otherwise joins and removals alternate, so that the number of voters never differs by more than one from the original number.
//! - Nodes that have joined get traffic together: after the last join, or before the next removal. So no load balancer is awaited at two voters.
//!
//! The order only depends on what is left to do. So after any part of the plan, planning again results in the same rest.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
};

use super::Convergence;
use crate::{
    Goal, NodeName, Refusal,
    control_plane::{change::Change, pods::API_SERVER},
    derived::quorum::Quorum,
    guard,
    observation::Target,
    plan::Stage,
    planner::{
        draft::Draft,
        leaving_node::{Departure, LeavingNode},
    },
    state::{self, HostState, Status},
    step::{Ensure, Reason, SecretTransfer, Step},
};

/// The number of voters that a cluster must not stay with.
const NO_RESTING_PLACE: usize = 2;

/// Nodes that still have to join or leave, each list in its order.
struct Queue {
    voters: usize,
    joining_nodes: VecDeque<NodeName>,
    gone: VecDeque<LeavingNode>,
    politely: VecDeque<LeavingNode>,
    /// Removed from etcd, but not cleaned up.
    left: VecDeque<LeavingNode>,
}

/// The next change.
enum Turn {
    Join(NodeName),
    Remove(LeavingNode),
}

impl Queue {
    fn joins_next(&self) -> bool {
        let even = self.voters.is_multiple_of(2);
        let removal_first = !self.gone.is_empty() || (even && !self.politely.is_empty());
        !self.joining_nodes.is_empty() && (self.voters == NO_RESTING_PLACE || !removal_first)
    }

    fn next(&mut self) -> Option<Turn> {
        if self.joins_next() {
            return self.joining_nodes.pop_front().map(Turn::Join);
        }
        let leaving_node = self.gone.pop_front().or_else(|| self.politely.pop_front());
        leaving_node.map(Turn::Remove)
    }

    /// The host that has to join or leave next, if the removal of one voter would leave two.
    fn follows(&self) -> Option<&NodeName> {
        if self.voters != NO_RESTING_PLACE + 1 {
            return None;
        }
        self.joining_nodes.front().or_else(|| {
            let mut leaving_nodes = self.gone.iter().chain(&self.politely);
            leaving_nodes.find_map(|leaving_node| leaving_node.node.as_ref())
        })
    }

    /// Whether removed nodes may be cleaned up now. This has to wait while the cluster has two voters and another change follows.
    fn may_clear(&self) -> bool {
        let more =
            !self.joining_nodes.is_empty() || !self.gone.is_empty() || !self.politely.is_empty();
        self.voters != NO_RESTING_PLACE || !more
    }
}

impl Convergence<'_> {
    /// Plans all joins and removals. The host `first` executes them and stays in the cluster.
    pub(in crate::planner) fn exchange(
        &self,
        draft: &mut Draft,
        first: &NodeName,
        joining_nodes: Vec<NodeName>,
        mut leaving_nodes: Vec<LeavingNode>,
    ) -> Result<(), Refusal> {
        // Which node may join depends on whether members that do not respond are removed.
        if draft.unsettled {
            return Ok(());
        }
        if self.bootstrap.is_none() {
            self.none_emptied(&joining_nodes)?;
        }
        let (voting, mut joining_nodes): (Vec<_>, Vec<_>) = joining_nodes
            .into_iter()
            .partition(|node| self.voters.contains(node));
        if draft.only_urgent {
            let awaits_third = self.quorum()?.voter_count() == NO_RESTING_PLACE;
            let third = self.in_flight_first(joining_nodes).into_iter().next();
            joining_nodes = Vec::from_iter(third.filter(|_| awaits_third));
            leaving_nodes.clear();
        }
        // A join that was interrupted after the promotion is finished before anything else.
        for node in &voting {
            self.serve(draft, node);
        }
        // Nodes that serve and may not get traffic yet.
        let mut joined = BTreeSet::from_iter(voting);
        self.render_manifests(draft, &joining_nodes)?;
        // In a recovery, the CAs come from the backup.
        if !matches!(self.intent.goal, Goal::Restore { .. }) {
            self.issue(draft, first, &joining_nodes);
        }
        if leaving_nodes.is_empty() {
            for node in self.in_flight_first(joining_nodes) {
                if self.bootstrap.is_none() {
                    self.foresee(draft, &Change::AddVoter { node: node.clone() })?;
                }
                self.become_voter(draft, first, &node)?;
                self.serve(draft, &node);
                joined.insert(node);
            }
            self.send_traffic(draft, first, &joined, &BTreeSet::new());
            return Ok(());
        }
        let quorum = self.quorum()?;
        let mut queue = Queue {
            voters: quorum.voter_count(),
            joining_nodes: self.in_flight_first(joining_nodes).into(),
            gone: VecDeque::new(),
            politely: VecDeque::new(),
            left: VecDeque::new(),
        };
        for leaving_node in leaving_nodes {
            match leaving_node.departure {
                Departure::Left => queue.left.push_back(leaving_node),
                Departure::Politely => queue.politely.push_back(leaving_node),
                Departure::Sick | Departure::Silently(_) => queue.gone.push_back(leaving_node),
            }
        }
        self.in_turn(&mut queue.politely, &quorum);
        loop {
            if !queue.joins_next() {
                let sharers = self.sharers(queue.politely.iter());
                self.send_traffic(draft, first, &mem::take(&mut joined), &sharers);
            }
            if queue.may_clear() {
                // The same order in which a new plan finds them when all of them are removed, whichever was removed first.
                let left = queue.left.make_contiguous();
                left.sort_by_key(|leaving_node| {
                    (leaving_node.node.is_none(), leaving_node.node.clone())
                });
                while let Some(leaving_node) = queue.left.pop_front() {
                    self.clear_away(draft, first, &leaving_node);
                }
            }
            match queue.next() {
                None => return Ok(()),
                Some(Turn::Join(node)) => {
                    self.foresee(draft, &Change::AddVoter { node: node.clone() })?;
                    self.become_voter(draft, first, &node)?;
                    self.serve(draft, &node);
                    joined.insert(node);
                    queue.voters += 1;
                }
                Some(Turn::Remove(leaving_node)) => {
                    let next = queue.follows().filter(|_| leaving_node.votes()).cloned();
                    if let Some(member) = &leaving_node.member {
                        let change = Change::RemoveMember {
                            id: member.id,
                            next: next.clone(),
                        };
                        self.foresee(draft, &change)?;
                    }
                    let is_next = |other: &&LeavingNode| next.is_some() && other.node == next;
                    let others = queue
                        .politely
                        .iter()
                        .chain(queue.gone.iter().filter(is_next));
                    let voters = queue.voters;
                    self.remove(draft, first, &leaving_node, voters, next.as_ref(), others);
                    queue.voters -= usize::from(leaving_node.votes());
                    queue.left.push_back(leaving_node);
                }
            }
        }
    }

    /// Renders the manifests of all joining nodes, and compares them with those of the control-plane nodes. This comes before any change to etcd.
    pub(in crate::planner) fn render_manifests(
        &self,
        draft: &mut Draft,
        joining_nodes: &[NodeName],
    ) -> Result<(), Refusal> {
        let untested = joining_nodes
            .iter()
            .filter_map(|node| self.untested_join(node));
        for refusal in self.swapping(joining_nodes)?.into_iter().chain(untested) {
            draft.refuse(refusal);
        }
        // The files that the manifests name are compared too.
        self.copy_keys(draft, joining_nodes);
        let rendered = |node: &NodeName| {
            HostState::ManifestsRendered(state::ManifestsRendered {
                settings: self.settings.clone(),
                node: self.peer(node),
            })
        };
        let dry_runs: Vec<Step> = joining_nodes
            .iter()
            .map(|node| self.host(node, rendered(node), Reason::Compares))
            .collect();
        let is_satisfied = |step: &Step| match step.status(self.seen) {
            Status::Reached(_) => !draft.may_regress(step),
            Status::Differs(_) | Status::Unknown(_) => false,
        };
        for (node, step) in joining_nodes.iter().zip(&dry_runs) {
            if is_satisfied(step) && !draft.copies_keys_to(node) {
                guard::like_the_control_plane_nodes(self.seen, node, &self.intent.accepted)?;
            }
        }
        // A conversion does this before it changes anything, so the plan may have these steps already.
        let dry_runs = dry_runs
            .into_iter()
            .filter(|step| !draft.plans(step))
            .collect();
        draft.stage(
            self.seen,
            "Compare the manifests of the new nodes",
            None,
            dry_runs,
        );
        Ok(())
    }

    /// Refuses joining nodes with swap if the kubelet configuration of an existing cluster does not allow swap. Such a member would be added and
    /// never run.
    fn swapping(&self, joining_nodes: &[NodeName]) -> Result<Vec<Refusal>, Refusal> {
        let mut found = Vec::new();
        if self.settings.adopted.is_none() {
            return Ok(found);
        }
        let mut kubelet = self.settings.kubelet();
        // A machine that does not exist yet is checked after it was created.
        for (node, facts) in joining_nodes
            .iter()
            .filter_map(|node| Some((node, self.seen.host(node).ok()?)))
        {
            let swaps = facts.machine.get().is_ok_and(|machine| machine.swap);
            kubelet.own = match facts.kubelet.get()? {
                Some(own) => own.own.clone(),
                None => Default::default(),
            };
            if swaps && kubelet.refuses_swap() {
                const WAY: &str = "run `swapoff -a` there, and remove it from /etc/fstab";
                let refusal = if matches!(self.intent.goal, Goal::Convert { .. }) {
                    Refusal::NotConvertible {
                        what: format!("swap on {node}"),
                        seen: "it is in use".into(),
                        way: format!("the cluster's kubelets do not start with swap: {WAY}"),
                        fixable: true,
                    }
                } else {
                    Refusal::UnfitHost {
                        node: node.clone(),
                        expected: format!(
                            "no swap, with which the cluster's kubelets refuse to start ({WAY})"
                        ),
                        seen: "swap in use".into(),
                    }
                };
                if !refusal.accepted(&self.intent.accepted) {
                    found.push(refusal);
                }
            }
        }
        Ok(found)
    }

    /// Plans the certificates of joining nodes.
    pub(in crate::planner) fn issue(
        &self,
        draft: &mut Draft,
        first: &NodeName,
        joining_nodes: &[NodeName],
    ) {
        let mut certificates = Vec::new();
        for node in joining_nodes {
            let authority = HostState::Authority(state::Authority {
                bootstrap: None,
                of: Some(first.clone()),
            });
            certificates.push(Step {
                secret_transfer: Some(SecretTransfer::CaSet {
                    from: first.clone(),
                }),
                ..self.host(node, authority, Reason::Joins)
            });
            let issued = HostState::Certificates(state::Certificates {
                settings: self.settings.clone(),
                node: self.peer(node),
            });
            certificates.push(self.host(node, issued, Reason::Joins));
        }
        let title = "Issue certificates for the new nodes";
        draft.stage(self.seen, title, None, certificates);
    }

    /// Refuses the plan if the host of a voter that leaves cannot be reset. Otherwise the plan would stop half way, after the replacement has joined.
    pub(in crate::planner) fn foresee_reset(&self, draft: &mut Draft, leaving_node: &LeavingNode) {
        let node = leaving_node.node.as_ref().filter(|_| leaving_node.votes());
        if let Some(Err(refusal)) = node.map(|node| guard::can_be_reset(self.seen, node)) {
            draft.refuse(refusal);
        }
    }

    /// Refuses the plan if its first membership change would be refused in the current state. If an earlier stage changes that state, this cannot be
    /// judged yet.
    fn foresee(&self, draft: &Draft, change: &Change) -> Result<(), Refusal> {
        let changes = |stage: &Stage| {
            let waits = |step: &Step| matches!(step.ensure, Ensure::Host(HostState::Serving(_)));
            stage.change.is_some() || stage.steps.iter().any(waits)
        };
        if draft.planning_stages.iter().any(changes) {
            return Ok(());
        }
        guard::foresee(self.seen, change, &self.intent.accepted)
    }

    /// Puts nodes first that are in etcd's member list already: their joins must be finished before another one begins.
    fn in_flight_first(&self, mut joining_nodes: Vec<NodeName>) -> Vec<NodeName> {
        let quorum = self.quorum().ok();
        joining_nodes.sort_by_key(|node| {
            let url = self.peer(node).peer_url();
            let in_flight = quorum
                .as_ref()
                .is_some_and(|quorum| quorum.by_peer_url(&url).is_some());
            !in_flight
        });
        joining_nodes
    }

    /// Sorts the healthy members that leave. Followers come before the leader, which causes one election instead of several. Among followers the
    /// highest name comes first, because hosts were numbered in the order in which they joined. A removal that has begun continues first.
    fn in_turn(&self, leaving_nodes: &mut VecDeque<LeavingNode>, quorum: &Quorum) {
        let leads = |leaving_node: &LeavingNode| {
            let member = leaving_node.member.as_ref();
            member.is_some_and(|member| Some(member.id) == quorum.leader)
        };
        leaving_nodes.make_contiguous().sort_by(|a, b| {
            (!self.is_leaving(a), leads(a))
                .cmp(&(!self.is_leaving(b), leads(b)))
                .then_with(|| b.node.cmp(&a.node))
        });
    }

    /// Whether its removal has begun: its clients were already moved to other nodes.
    fn is_leaving(&self, leaving_node: &LeavingNode) -> bool {
        let Some(node) = &leaving_node.node else {
            return false;
        };
        let ended = self.seen.host(node).is_ok_and(|facts| {
            let manifests = facts.manifests.get();
            manifests.is_ok_and(|manifests| !manifests.contains_key(API_SERVER))
        });
        let drained = self.balancers().any(|balancer| {
            let backends = self.seen.host(balancer).and_then(|facts| {
                let own = facts.balancer.get()?.as_ref();
                Ok(own.is_some_and(|own| {
                    !own.backends.is_empty() && !own.backends.contains_key(node)
                }))
            });
            backends.unwrap_or(false)
        });
        let undone = matches!(
            self.seen.target(node),
            Ok(Target::Absent | Target::Draining)
        );
        ended || drained || undone
    }
}
