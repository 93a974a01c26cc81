//! The plan while it is being made: stages, awaited conditions and refusals. Start at [`Draft::stage`].

use std::collections::BTreeSet;

use super::urgent;
use crate::{
    NodeName, Observation,
    control_plane::change::Change,
    plan::{Plan, Planning, Stage, Waiting},
    refusal::Refusal,
    state::{self, HostState, InfraState, Status},
    step::{Ensure, Place, SecretTransfer, Step},
};

/// Collects the stages of a plan, without steps that are already reached.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) planning_stages: Vec<Stage>,
    pub(super) waiting: Vec<Waiting>,
    pub(super) refused: Vec<Refusal>,
    /// Hosts that a stage of this draft removes from the cluster. Steps that are reached on them now will not be reached when their turn comes.
    pub(super) to_be_removed: BTreeSet<NodeName>,
    /// It is not clear yet how a member leaves, so nothing may start.
    pub(super) unsettled: bool,
    /// An earlier stage replaces the cluster's data, so no step counts as reached.
    pub(super) all_may_regress: bool,
    /// Only an urgent join is planned. Steps that [can wait](urgent::can_wait) are left out, whatever their status is.
    pub(super) only_urgent: bool,
}

impl Draft {
    /// The plan that `fill` drafts, or its refusal.
    pub(super) fn of(fill: impl FnOnce(&mut Self) -> Result<(), Refusal>) -> Planning {
        let mut draft = Self::default();
        if let Err(refusal) = fill(&mut draft) {
            draft.refuse(refusal);
        }
        draft.finish()
    }

    /// Adds the steps of a stage that are not reached yet.
    ///
    /// If the status of a step is unknown, the step stays in the plan while an earlier step is not reached, because that one may make the status
    /// observable. Otherwise the missing fact becomes a refusal.
    pub(super) fn stage(
        &mut self,
        seen: &Observation,
        title: &str,
        change: Option<Change>,
        steps: Vec<Step>,
    ) {
        let kept = self.open(seen, steps);
        self.add(title, change, kept);
    }

    /// Adds a stage that interrupts a host. If the stage has anything to do, it ends with `serves`, the step that waits until the host serves again.
    /// That step is needed although the host serves now.
    pub(super) fn interruption(
        &mut self,
        seen: &Observation,
        title: &str,
        change: Option<Change>,
        steps: Vec<Step>,
        serves: Step,
    ) {
        let mut kept = self.open(seen, steps);
        if !kept.is_empty() || !matches!(serves.status(seen), Status::Reached(_)) {
            kept.push(serves);
        }
        self.add(title, change, kept);
    }

    /// The steps that are not reached yet.
    pub(super) fn open(&mut self, seen: &Observation, steps: Vec<Step>) -> Vec<Step> {
        let mut kept: Vec<Step> = Vec::new();
        for step in steps {
            if self.only_urgent && urgent::can_wait(&step) {
                continue;
            }
            if self.all_may_regress || self.may_regress(&step) {
                kept.push(step);
                continue;
            }
            match step.status(seen) {
                Status::Reached(_) => {}
                Status::Differs(_) => kept.push(step),
                Status::Unknown(_) if !self.planning_stages.is_empty() || !kept.is_empty() => {
                    kept.push(step)
                }
                Status::Unknown(missing) => self.refuse(missing.into()),
            }
        }
        kept
    }

    pub(super) fn add(&mut self, title: &str, change: Option<Change>, kept: Vec<Step>) {
        if !kept.is_empty() {
            self.planning_stages.push(Stage {
                title: title.into(),
                change,
                steps: kept,
            });
        }
    }

    /// Whether a step that is reached now may no longer be reached when its turn comes.
    pub(super) fn may_regress(&self, step: &Step) -> bool {
        let about = match (&step.ensure, &step.on) {
            // A member may become the leader again for as long as it exists. Later the step is not planned any more.
            (Ensure::Host(HostState::LeaderMoved(_)), _) => return true,
            (
                Ensure::Host(
                    HostState::Learner(state::Learner { joining_node })
                    | HostState::Voter(state::Voter { joining_node }),
                ),
                _,
            ) => &joining_node.name,
            (Ensure::Host(HostState::Backend(state::Backend { backend, .. })), Place::Host(on)) => {
                return self.to_be_removed.contains(&backend.name)
                    || self.to_be_removed.contains(on);
            }
            (
                Ensure::Host(HostState::Uncordoned(state::Uncordoned { node, .. }))
                | Ensure::Infra(InfraState::Target { node, .. }),
                _,
            ) => node,
            (
                Ensure::Host(HostState::SharedAddressPeerRemoved(
                    state::SharedAddressPeerRemoved { peer },
                )),
                on,
            ) => {
                return self.tells_of(on, peer);
            }
            (Ensure::Host(_), Place::Host(node)) => node,
            (Ensure::Host(_), Place::Operator) | (Ensure::Infra(_), _) => return false,
        };
        self.to_be_removed.contains(about)
    }

    /// Whether an earlier stage adds `peer` to the peers of keepalived on that host.
    fn tells_of(&self, on: &Place, peer: &NodeName) -> bool {
        let mut steps = self.planning_stages.iter().flat_map(|stage| &stage.steps);
        steps.any(|step| match &step.ensure {
            Ensure::Host(HostState::SharedAddress(state::SharedAddress { peers, .. })) => {
                step.on == *on && peers.iter().any(|known| known.name == *peer)
            }
            Ensure::Host(_) | Ensure::Infra(_) => false,
        })
    }

    /// Whether an earlier stage has the same step.
    pub(super) fn plans(&self, step: &Step) -> bool {
        let mut steps = self.planning_stages.iter().flat_map(|stage| &stage.steps);
        steps.any(|planned| planned.ensure == step.ensure && planned.on == step.on)
    }

    pub(super) fn wait(&mut self, on: &NodeName, what: String) {
        let waiting = Waiting {
            on: Place::Host(on.clone()),
            what,
        };
        if !self.waiting.contains(&waiting) {
            self.waiting.push(waiting);
        }
    }

    /// Adds a step that another step of this plan makes necessary, whether or not it is reached now.
    pub(super) fn follow_up(&mut self, title: &str, step: Step) {
        self.planning_stages.push(Stage {
            title: title.into(),
            change: None,
            steps: vec![step],
        });
    }

    /// Whether a stage gives this host the encryption keys.
    pub(super) fn copies_keys_to(&self, node: &NodeName) -> bool {
        let mut steps = self.planning_stages.iter().flat_map(|stage| &stage.steps);
        steps.any(|step| {
            matches!(step.ensure, Ensure::Host(HostState::EncryptionCopied(_)))
                && matches!(&step.on, Place::Host(on) if on == node)
        })
    }

    pub(super) fn hands_over_tokens(&self) -> bool {
        self.planning_stages
            .iter()
            .flat_map(|stage| &stage.steps)
            .any(|step| matches!(step.secret_transfer, Some(SecretTransfer::JoinToken { .. })))
    }

    pub(super) fn refuse(&mut self, refusal: Refusal) {
        if !self.refused.contains(&refusal) {
            self.refused.push(refusal);
        }
    }

    /// Completes the plan. It has no stages if something is refused, or if it is not clear yet how a member leaves.
    pub(super) fn finish(mut self) -> Planning {
        if !self.refused.is_empty() || self.unsettled {
            self.planning_stages.clear();
        }
        Planning {
            plan: Plan {
                stages: self.planning_stages,
            },
            waiting: self.waiting,
            refused: self.refused,
        }
    }
}
