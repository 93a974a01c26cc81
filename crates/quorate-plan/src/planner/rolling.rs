//! Takes nodes out of service and back: their pods and clients move away first, and return when they are healthy again. Start at [`Roll::add`].

use std::num::NonZeroUsize;

use super::{converge::Convergence, draft::Draft, leaving_node::LeavingNode};
use crate::{
    Goal, Intent, NodeName, Refusal, Spec,
    control_plane::change::Change,
    derived::next_boot,
    guard::{self, sandbox_image},
    observation::UpgradeRecord,
    state::{self, HostState, Status},
    step::{Reason, SecretTransfer, Step},
};

/// What happens to one node while it is out of service.
pub(super) struct Visit<'a> {
    pub(super) node: &'a NodeName,
    pub(super) states: Vec<HostState>,
    /// The boot ID that it must have left behind.
    pub(super) old_boot: Option<&'a str>,
}

/// One pass over the nodes.
pub(super) struct Roll<'a> {
    pub(super) convergence: &'a Convergence<'a>,
    /// The beginning of the titles: `Reboot`.
    pub(super) verb: &'static str,
    pub(super) drains_pods: bool,
    /// Whether the node has to start pods again, including static ones.
    pub(super) restarts_pods: bool,
}

/// Whether the node's etcd member votes together with others.
pub(super) fn votes(spec: &Spec, node: &NodeName) -> bool {
    spec.control_plane.contains_key(node) && spec.control_plane.len() > 1
}

/// The chosen nodes in the groups that are out of service together: each control-plane node alone, then the workers.
pub(super) fn groups(
    spec: &Spec,
    parallel: NonZeroUsize,
    chosen: impl Fn(&NodeName) -> bool,
) -> Vec<Vec<&NodeName>> {
    let workers: Vec<&NodeName> = spec.workers.keys().filter(|node| chosen(node)).collect();
    let control_plane = spec.control_plane.keys().filter(|node| chosen(node));
    control_plane
        .map(|node| vec![node])
        .chain(workers.chunks(parallel.get()).map(<[_]>::to_vec))
        .collect()
}

pub(super) fn asked(on: &NodeName, state: impl Into<HostState>) -> Step {
    let state = state.into();
    let of = match &state {
        HostState::EncryptionPass(pass) => pass.of.clone(),
        _ => None,
    };
    Step {
        secret_transfer: of.map(|from| SecretTransfer::EncryptionKeys { from }),
        ..Step::on_host(on, state, Reason::Asked)
    }
}

fn unless_accepted(intent: &Intent, refusal: Refusal) -> Result<(), Refusal> {
    match refusal.accepted(&intent.accepted) {
        true => Ok(()),
        false => Err(refusal),
    }
}

impl Roll<'_> {
    /// Adds the stages of one of the [`groups`].
    pub(super) fn add(&self, draft: &mut Draft, visits: &[Visit<'_>]) -> Result<(), Refusal> {
        let (seen, spec) = (self.convergence.seen, self.convergence.spec);
        let names: Vec<&str> = visits.iter().map(|visit| visit.node.as_str()).collect();
        let title = format!("{} {}", self.verb, names.join(", "));
        let first = visits[0].node;
        // The node that moves the pods: always the same one, so that the plan stays the same while it runs.
        let helper = spec
            .control_plane
            .keys()
            .find(|other| *other != first)
            .unwrap_or(first);
        let change = votes(spec, first).then(|| Change::Interrupt {
            node: first.clone(),
        });
        let (mut drains, mut steps, mut returns) = (Vec::new(), Vec::new(), Vec::new());
        let mut imports = Vec::new();
        for Visit {
            node,
            states,
            old_boot,
        } in visits
        {
            let own = states.iter().map(|state| asked(node, state.clone()));
            let open: Vec<Step> = own.filter(|step| !self.is_reached(step)).collect();
            let returned = asked(
                helper,
                state::Uncordoned {
                    node: (*node).clone(),
                    not_boot: old_boot.unwrap_or_default().to_owned(),
                },
            );
            if self.drains_pods && !open.is_empty() {
                if draft.planning_stages.is_empty() {
                    self.pods_could_move(node)?;
                }
                drains.push(asked(
                    helper,
                    state::Drained {
                        node: (*node).clone(),
                    },
                ));
            }
            if self.drains_pods && !(open.is_empty() && self.is_reached(&returned)) {
                returns.push(returned);
            }
            if self.restarts_pods && !open.is_empty() {
                self.would_come_back(node)?;
                imports.extend(self.imports(draft, node)?);
            }
            steps.extend(open);
        }
        // A node that may not be interrupted keeps its pods and clients.
        if let Some(change) = &change
            && !steps.is_empty()
            && draft.planning_stages.is_empty()
            && seen.host(first).is_ok()
        {
            guard::foresee(seen, change, &self.convergence.intent.accepted)?;
        }
        draft.add(
            &format!("{title}: restore the sandbox image"),
            None,
            imports,
        );
        let whose = if visits.len() == 1 { "its" } else { "their" };
        draft.stage(
            seen,
            &format!("{title}: move {whose} pods away"),
            None,
            drains,
        );
        match spec.control_plane.contains_key(first) {
            true => self.interrupt(draft, &title, (first, helper), change, steps)?,
            false => draft.add(&title, None, steps),
        }
        draft.add(&format!("{title}: let pods return"), None, returns);
        Ok(())
    }

    /// Refuses a node that lacks something which it needs to start again.
    fn would_come_back(&self, node: &NodeName) -> Result<(), Refusal> {
        let Convergence { intent, seen, .. } = self.convergence;
        let Ok(facts) = seen.host(node) else {
            return Ok(());
        };
        // An operation that has begun to change the node has to be able to finish that.
        let state = facts.maintenance.get()?;
        if state.restarts_pods || state.upgrade.as_ref().is_some_and(UpgradeRecord::has_begun) {
            return Ok(());
        }
        let reboots = matches!(
            intent.goal,
            crate::Goal::Reboot { .. } | crate::Goal::Maintain { reboot: true, .. }
        );
        let faults = next_boot::obstacles(facts, reboots)?;
        if faults.is_empty() || !next_boot::has_joined(&intent.spec, seen, node) {
            return Ok(());
        }
        unless_accepted(
            intent,
            Refusal::WouldNotStart {
                node: node.clone(),
                faults,
            },
        )
    }

    /// Refuses to evict pods while a webhook may reject their replacements. An upgrade checks that when it is staged.
    fn pods_could_move(&self, node: &NodeName) -> Result<(), Refusal> {
        let Convergence { intent, seen, .. } = self.convergence;
        let Ok(Some(api)) = seen.api() else {
            return Ok(());
        };
        // The drain itself may have evicted the webhook's pod.
        if matches!(intent.goal, Goal::Upgrade { .. })
            || api.cluster_dns.get()?.is_cordoned_by_quorate(node)
        {
            return Ok(());
        }
        let Some((webhook, why)) = api.unreachable_webhooks.get()?.clone().pop_first() else {
            return Ok(());
        };
        unless_accepted(
            intent,
            Refusal::WebhookUnreachable {
                node: node.clone(),
                webhook,
                why,
            },
        )
    }

    /// The steps that restore a lost sandbox image, without which the node would not come back.
    fn imports(&self, draft: &Draft, node: &NodeName) -> Result<Vec<Step>, Refusal> {
        let Ok(facts) = self.convergence.seen.host(node) else {
            return Ok(Vec::new());
        };
        let states = sandbox_image::restored(self.convergence.intent, node, facts)?;
        let step = |state| Step::on_host(node, state, Reason::Prerequisite);
        let is_open = |step: &Step| !self.is_reached(step) && !draft.plans(step);
        Ok(states.into_iter().map(step).filter(is_open).collect())
    }

    pub(super) fn is_reached(&self, step: &Step) -> bool {
        matches!(step.status(self.convergence.seen), Status::Reached(_))
    }

    /// Moves clients and etcd's leadership away from a control-plane node, runs the steps, and brings the clients back.
    fn interrupt(
        &self,
        draft: &mut Draft,
        title: &str,
        (node, helper): (&NodeName, &NodeName),
        change: Option<Change>,
        mut steps: Vec<Step>,
    ) -> Result<(), Refusal> {
        let convergence = self.convergence;
        let peer = convergence.peer(node);
        // Clients of the only control-plane node have nowhere to go.
        let moves = change.is_some() && !steps.is_empty();
        if moves {
            let leaving_node = LeavingNode::left(Some(node.clone()), [peer.address].into());
            let mut removals = convergence.backend_removed(&leaving_node, Reason::Asked);
            // With a shared address, its own load balancer keeps running and may have all clients.
            if convergence.spec.shared_address().is_some() {
                removals.push(asked(
                    node,
                    state::BackendRemoved {
                        backend: node.clone(),
                    },
                ));
            }
            // An earlier pass of this plan may bring clients back that are away now.
            let comes_back = convergence
                .backend_steps(helper, node)
                .iter()
                .any(|step| draft.plans(step));
            removals.retain(|step| comes_back || !self.is_reached(step));
            draft.add(&format!("{title}: move its clients away"), None, removals);
            if let Some((member, _)) = convergence.quorum()?.by_peer_url(&peer.peer_url()) {
                let to = convergence
                    .spec
                    .peers()
                    .into_iter()
                    .filter(|other| other.name != *node)
                    .collect();
                steps.insert(0, asked(node, state::LeaderMoved { member, to }));
            }
        }
        let serves = asked(node, state::Serving { node: peer });
        if !steps.is_empty() || !(self.is_reached(&serves) || draft.plans(&serves)) {
            steps.push(serves);
        }
        draft.add(title, change, steps);
        let mut backends = convergence.backend_steps(helper, node);
        backends.retain(|step| moves || !(self.is_reached(step) || draft.plans(step)));
        draft.add(&format!("{title}: let clients return"), None, backends);
        Ok(())
    }
}
