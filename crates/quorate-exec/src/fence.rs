//! The operation lock. Its fencing token is higher than all tokens that were seen. Every host that the plan acts on has to acknowledge it, and so do
//! a majority of the old and a majority of the new control-plane nodes. Start at [`take`].
//!
//! Only the hosts store the token. A run does not act on a host that has not acknowledged it. A machine that is created during the run acknowledges
//! it before its first action, see [`HeldLock::on`].

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use quorate_base::utc;
use quorate_plan::{
    Claim, Ensure, Fence, Intent, Missing, NodeName, Observation, Operator, Place, Plan, Refusal,
    Seen,
    derived::{health, quorum},
    observation::Power,
};

use crate::{
    identity,
    seam::{Environment, HostError, Hosts},
    side_by_side::side_by_side,
};

/// The lock, held by this run.
#[derive(Debug)]
pub struct HeldLock {
    claim: Claim,
    /// The part of the claim that is sent to hosts.
    told: Claim,
    acknowledged: RefCell<BTreeSet<NodeName>>,
}

impl HeldLock {
    /// Creates the lock from an existing claim, without asking hosts: it is held by an ended process of the same run, or is about to be taken. Hosts
    /// acknowledge it before they are acted on.
    pub fn again(claim: Claim) -> Self {
        Self {
            told: claim.for_hosts(),
            claim,
            acknowledged: RefCell::default(),
        }
    }

    /// The complete claim. Hosts receive less of it, see [`Claim::for_hosts`].
    pub fn claim(&self) -> &Claim {
        &self.claim
    }

    /// The fencing token.
    pub fn fence(&self) -> Fence {
        self.claim.fence
    }

    /// Hosts that have acknowledged the lock.
    pub fn acknowledged(&self) -> BTreeSet<NodeName> {
        self.acknowledged.borrow().clone()
    }

    /// Takes the lock on another host, unless that host has acknowledged it.
    ///
    /// # Errors
    /// If the host refuses or does not respond. The run must then not act on it.
    pub async fn on<H: Hosts>(&self, hosts: &H, node: &NodeName) -> Result<(), HostError> {
        if self.acknowledged.borrow().contains(node) {
            return Ok(());
        }
        let fencing = hosts.claim(node, &self.told).await?;
        if fencing.highest != self.claim.fence {
            return Err(HostError::Failed {
                node: node.clone(),
                error: format!(
                    "it was claimed with token {} and reports that its highest is {}",
                    self.claim.fence, fencing.highest
                ),
            });
        }
        self.acknowledged.borrow_mut().insert(node.clone());
        Ok(())
    }

    /// Takes the lock on all hosts that [`HeldLock::confirm`] asks. Ignores hosts that do not respond.
    ///
    /// # Errors
    /// If one of them reports that another operator has taken over.
    pub async fn on_control_plane<H: Hosts>(
        &self,
        hosts: &H,
        seen: &Observation,
    ) -> Result<(), Refusal> {
        let nodes = self.claim.intent.machines().map(|(node, ..)| node);
        let control_plane_nodes = nodes.filter(|node| self.has_a_say(node, seen));
        let answers = side_by_side(control_plane_nodes.map(|node| self.on(hosts, node))).await;
        for error in answers.into_iter().filter_map(Result::err) {
            match error {
                HostError::Refused { .. } => return Err(refusal(error)),
                HostError::Busy { .. }
                | HostError::Failed { .. }
                | HostError::Unreachable { .. } => {}
            }
        }
        Ok(())
    }

    /// Checks that the lock is still valid, right before a request to a cloud, where no host can check the token. A majority of the cluster file's
    /// control-plane nodes has to confirm it. None of these nodes, and no other node that still runs etcd, may report a higher token. Hosts that were
    /// reset are not asked.
    ///
    /// # Errors
    /// [`Refusal::LockLost`] or a similar refusal if another operator has taken over; [`Refusal::Missing`] if too few hosts respond.
    pub async fn confirm<H: Hosts>(&self, hosts: &H, seen: &Observation) -> Result<(), Refusal> {
        let nodes = self.acknowledged();
        let control_plane_nodes = &self.claim.intent.spec.control_plane;
        let answers = nodes
            .iter()
            .filter(|node| self.has_a_say(node, seen))
            .map(async |node| (node, hosts.claim(node, &self.told).await));
        let mut confirmed = 0;
        for (node, answer) in side_by_side(answers).await {
            match answer {
                Ok(fencing) if fencing.highest == self.claim.fence => {
                    confirmed += usize::from(control_plane_nodes.contains_key(node));
                }
                Ok(_) => {}
                Err(error @ HostError::Refused { .. }) => return Err(refusal(error)),
                Err(
                    HostError::Busy { .. }
                    | HostError::Failed { .. }
                    | HostError::Unreachable { .. },
                ) => {}
            }
        }
        let needed = quorum::needed(control_plane_nodes.len());
        if confirmed < needed {
            return Err(Missing::no_answer(
                "the lock, right before a change at the cloud provider,",
                format!(
                    "{confirmed} of {} control-plane nodes confirm it, {needed} needed",
                    control_plane_nodes.len()
                ),
            )
            .into());
        }
        Ok(())
    }

    fn has_a_say(&self, node: &NodeName, seen: &Observation) -> bool {
        self.claim.intent.spec.control_plane.contains_key(node)
            || matches!(seen.etcd_at(node), Ok(Some(_)))
    }

    /// Releases the lock on a host that is about to leave the cluster. If the host does not respond, it continues to report this operation.
    pub async fn give_back<H: Hosts>(&self, hosts: &H, node: &NodeName) {
        if self.acknowledged.borrow_mut().remove(node)
            && let Err(error) = hosts.release(node, self.claim.fence).await
        {
            tracing::debug!(%error, "could not release the lock");
        }
    }

    /// Releases the lock on all hosts, because the operation is over. Hosts that do not respond continue to report an operation that nothing executes
    /// any more. The next operation may replace it.
    pub async fn release<H: Hosts>(&self, hosts: &H) -> Vec<HostError> {
        let nodes = self.acknowledged();
        let answers = side_by_side(
            nodes
                .iter()
                .map(|node| hosts.release(node, self.claim.fence)),
        )
        .await;
        answers.into_iter().filter_map(Result::err).collect()
    }
}

/// The highest fencing token that a host can have. Each operation takes the next number, so nobody reaches this one.
const FENCE_MAX: Fence = Fence(1 << 48);

/// Refuses hosts with a token that no operation has taken. The next tokens would be spread to all hosts, and no higher one might be left.
fn impossible(seen: &Observation) -> Vec<Refusal> {
    let hosts = seen.hosts.iter();
    let tokens = hosts.filter_map(|(node, host)| {
        let highest = host.get().ok()?.fencing.get().ok()?.highest;
        (highest > FENCE_MAX).then(|| {
            let what = format!("the operation lock of {node}");
            let why = format!(
                "its fencing token is {highest}, which no operation can have taken: its file in /var/lib/quorate is damaged"
            );
            Missing::no_answer(what, why).into()
        })
    });
    tokens.collect()
}

/// Takes the lock to execute `plan`.
///
/// An operation with a connected operator is not taken over. Without one, any operator with the same intent can continue the operation, and the
/// operator who started it can replace it. Hosts check this again when the lock is taken there.
///
/// # Errors
/// The reasons why the lock was not taken. It is then released on all hosts that had acknowledged it.
pub async fn take<H: Hosts>(
    hosts: &H,
    seen: &Observation,
    intent: &Intent,
    plan: &Plan,
    operator: &Operator,
) -> Result<HeldLock, Vec<Refusal>> {
    let in_force = in_force(seen, intent, operator);
    if !in_force.is_empty() {
        return Err(in_force);
    }
    let impossible = impossible(seen);
    if !impossible.is_empty() {
        return Err(impossible);
    }
    let highest = seen
        .hosts
        .values()
        .filter_map(|host| host.get().ok()?.fencing.get().ok())
        .map(|fencing| fencing.highest)
        .max()
        .unwrap_or_default();
    let held = HeldLock::again(Claim {
        fence: highest.next(),
        operator: operator.clone(),
        since: utc::now(),
        intent: intent.clone(),
    });
    let control_plane_nodes = ControlPlaneNodes {
        named: intent.spec.control_plane.keys().cloned().collect(),
        leaving: leaving(seen, intent),
    };
    let touched = touched(plan);
    let there: BTreeSet<&NodeName> = control_plane_nodes
        .named
        .iter()
        .chain(&control_plane_nodes.leaving)
        .chain(&touched)
        .filter(|node| exists(seen, node))
        .collect();
    let refusals = unanswered(seen, &control_plane_nodes, &touched, &there);
    if !refusals.is_empty() {
        return Err(refusals);
    }
    let mut errors: BTreeMap<&NodeName, HostError> = BTreeMap::new();
    // Ask the first available host alone. If two operators start at the same moment, one of them gets the lock there, and the other stops without a
    // lock on any other host. If both asked all hosts in parallel, each could be refused by hosts that the other reached first.
    let mut to_ask: BTreeSet<&NodeName> = there.clone();
    for node in there.iter().filter(|node| seen.host(node).is_ok()) {
        to_ask.remove(node);
        match held.on(hosts, node).await {
            Ok(()) => break,
            Err(error @ HostError::Refused { .. }) => return Err(vec![refusal(error)]),
            Err(error) => {
                errors.insert(node, error);
            }
        }
    }
    for (node, answer) in side_by_side(
        to_ask
            .into_iter()
            .map(async |node| (node, held.on(hosts, node).await)),
    )
    .await
    {
        if let Err(error) = answer {
            errors.insert(node, error);
        }
    }
    let short = short_of(
        seen,
        &control_plane_nodes,
        &there,
        &held.acknowledged.borrow(),
    );
    let refusals: Vec<Refusal> = errors
        .into_iter()
        .filter(|(node, error)| {
            // A control-plane node that the plan does not touch may be missing if there is a majority without it, unless it refuses. The same is true
            // for an unresponsive node that the plan waits for: the lock is taken there before the run acts on it.
            let needed = touched.contains(*node) && !health::is_silent(seen, node);
            needed || short.is_some() || matches!(error, HostError::Refused { .. })
        })
        .map(|(_, error)| refusal(error))
        .chain(short.clone())
        .collect();
    if refusals.is_empty() {
        Ok(held)
    } else {
        for error in held.release(hosts).await {
            tracing::warn!(%error, "could not release the lock");
        }
        Err(refusals)
    }
}

/// Releases the lock of a completed operation whose operator is not connected any more, so that it does not block other operators. Returns
/// whether there was one. A host that does not respond keeps it, and the next command releases it there.
pub async fn release_left_over<H: Hosts, I>(
    world: &Environment<H, I>,
    seen: &Observation,
    intent: &Intent,
) -> bool {
    let hosts = &world.hosts;
    let is_left_over = |node: &&NodeName| match seen.host(node).map(|facts| facts.fencing.get()) {
        Ok(Ok(fencing)) => fencing.claim.is_some() && !fencing.connected,
        Ok(Err(_)) | Err(_) => false,
    };
    let locked: Vec<&NodeName> = seen.hosts.keys().filter(is_left_over).collect();
    if locked.is_empty() {
        return false;
    }
    let operator = world.operator(&identity::new_run_id());
    // Only the operator of another operation may release its lock.
    if let Ok(held) = take(hosts, seen, intent, &Plan::default(), &operator).await {
        for node in locked {
            if let Err(error) = held.on(hosts, node).await {
                tracing::warn!(%error, "could not release an old lock");
            }
        }
        for error in held.release(hosts).await {
            tracing::warn!(%error, "could not release the lock");
        }
    }
    true
}

/// Whether a command of this operator would be refused, because an operation is running or another operator has to finish one.
pub fn blocks<H: Hosts, I>(world: &Environment<H, I>, seen: &Observation, intent: &Intent) -> bool {
    !in_force(seen, intent, &world.operator(&identity::new_run_id())).is_empty()
}

/// Returns a refusal for each active operation of another operator.
fn in_force(seen: &Observation, intent: &Intent, operator: &Operator) -> Vec<Refusal> {
    let mut found: BTreeMap<(String, String), BTreeSet<NodeName>> = BTreeMap::new();
    let own = intent.for_hosts();
    for (node, host) in &seen.hosts {
        let Ok(host) = host.get() else { continue };
        let Ok(fencing) = host.fencing.get() else {
            continue;
        };
        let Some(claim) = &fencing.claim else {
            continue;
        };
        let same_run = claim.operator == *operator;
        let same_person =
            (&claim.operator.user, &claim.operator.machine) == (&operator.user, &operator.machine);
        let may_go_on = same_person || claim.intent.yields_to(&own);
        if !same_run && (fencing.connected || !may_go_on) {
            found
                .entry((claim.operator.to_string(), claim.intent.goal.to_string()))
                .or_default()
                .insert(node.clone());
        }
    }
    found
        .into_iter()
        .map(|((holder, goal), hosts)| Refusal::OperationInProgress {
            holder,
            goal,
            hosts,
        })
        .collect()
}

/// Hosts that a plan changes, and those that provide a secret for another host.
fn touched(plan: &Plan) -> BTreeSet<NodeName> {
    let mut nodes = BTreeSet::new();
    for step in plan.steps() {
        match (&step.on, &step.ensure) {
            (Place::Host(node), Ensure::Host(_)) => {
                nodes.insert(node.clone());
            }
            // The provider needs no token on the host, which may not exist yet.
            (Place::Host(_), Ensure::Infra(_)) | (Place::Operator, _) => {}
        }
        if let Some(secret_transfer) = &step.secret_transfer {
            nodes.insert(secret_transfer.from().clone());
        }
    }
    nodes
}

/// Whether a host can acknowledge the lock now. A host that does not exist yet or is powered off does so once it runs.
fn exists(seen: &Observation, node: &NodeName) -> bool {
    match seen.infra.get(node) {
        Some(Seen::Known { value, .. }) => match value.power {
            Power::Absent | Power::Off => false,
            Power::Frozen | Power::Running => true,
        },
        Some(Seen::Unknown(_)) | None => true,
    }
}

/// The control-plane nodes whose majorities are needed.
struct ControlPlaneNodes {
    /// Nodes in the cluster file.
    named: BTreeSet<NodeName>,
    /// Nodes that are not in the cluster file but run etcd. They count as old ones until they have left.
    leaving: BTreeSet<NodeName>,
}

fn leaving(seen: &Observation, intent: &Intent) -> BTreeSet<NodeName> {
    let runs_etcd = |node: &&NodeName| matches!(seen.etcd_at(node), Ok(Some(_)));
    let removed_from_spec = intent.removed_from_spec.keys();
    removed_from_spec
        .filter(|node| intent.spec.machine(node).is_none())
        .filter(runs_etcd)
        .cloned()
        .collect()
}

/// Refusals that are certain if the unresponsive hosts remain so. In that case no host is asked.
fn unanswered(
    seen: &Observation,
    control_plane_nodes: &ControlPlaneNodes,
    touched: &BTreeSet<NodeName>,
    there: &BTreeSet<&NodeName>,
) -> Vec<Refusal> {
    let silent: BTreeMap<&NodeName, Missing> = there
        .iter()
        .filter_map(|node| Some((*node, seen.host(node).err()?)))
        .collect();
    let answered: BTreeSet<NodeName> = there
        .iter()
        .filter(|node| !silent.contains_key(**node))
        .map(|node| (*node).clone())
        .collect();
    let short = short_of(seen, control_plane_nodes, there, &answered);
    silent
        .into_iter()
        .filter(|(node, _)| touched.contains(*node) || short.is_some())
        .map(|(_, missing)| missing.into())
        .chain(short.clone())
        .collect()
}

/// Returns what is missing for a majority of the old and of the new control-plane nodes. A node that could not be observed counts as both. A node
/// whose machine is off counts as neither: nothing can act on it until it is started, and then the lock is taken there first.
fn short_of(
    seen: &Observation,
    control_plane_nodes: &ControlPlaneNodes,
    there: &BTreeSet<&NodeName>,
    acknowledged: &BTreeSet<NodeName>,
) -> Option<Refusal> {
    let those_there = |some: &'_ BTreeSet<NodeName>| -> BTreeSet<NodeName> {
        some.iter()
            .filter(|node| there.contains(node))
            .cloned()
            .collect()
    };
    let new = those_there(&control_plane_nodes.named);
    let old: BTreeSet<NodeName> = new
        .union(&those_there(&control_plane_nodes.leaving))
        .filter(|node| match seen.etcd_at(node) {
            Ok(etcd) => etcd.is_some(),
            Err(_) => true,
        })
        .cloned()
        .collect();
    [
        ("the existing control-plane nodes", new),
        ("the control-plane nodes that run etcd", old),
    ]
    .into_iter()
    .find_map(|(whose, set)| {
        let have = set
            .iter()
            .filter(|node| acknowledged.contains(*node))
            .count();
        let needed = quorum::needed(set.len());
        (!set.is_empty() && have < needed).then(|| Refusal::Missing {
            missing: Missing::no_answer(
                format!("the lock on a majority of {whose}"),
                format!("{have} of {} acknowledged, {needed} needed", set.len()),
            ),
        })
    })
}

/// Converts a host's error for a lock request into a refusal.
fn refusal(error: HostError) -> Refusal {
    match error {
        HostError::Refused { refusal, .. } => *refusal,
        other => {
            let (node, detail) = match other {
                HostError::Failed { node, error } => (node, error),
                HostError::Unreachable { node, detail } => (node, detail),
                HostError::Busy {
                    node,
                    action,
                    since_ms,
                    ..
                } => (node, format!("busy with `{action}` for {since_ms} ms")),
                HostError::Refused { .. } => unreachable!("handled above"),
            };
            Refusal::Missing {
                missing: Missing::no_answer(format!("the lock on {node}"), detail),
            }
        }
    }
}
