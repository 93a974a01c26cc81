//! Executes requests: a request passes [`quorate_plan::admit()`] with a new observation by the host itself, then its effect follows the
//! rules of etcd and kubeadm. Start at [`World::apply`].

use quorate_plan::{
    Admitted, HostState, NodeName, Observation, Refusal, Request, admit,
    guard::may_restart_runtime, observation::Fencing, protocol::wire::Outcome, state::Difference,
};

use super::{World, gate::Contents};

/// The check that admits requests: [`gate`], or a variant with a seeded bug.
pub type Gate = fn(Request, &Fencing, &Observation) -> Result<Admitted, ActError>;

/// A host's check of a request: the fencing token has to be that of the current operation, and [`admit`] has to pass.
///
/// # Errors
/// The error that the host returns.
pub fn gate(request: Request, fencing: &Fencing, seen: &Observation) -> Result<Admitted, ActError> {
    let in_force = fencing.claim.as_ref().map(|claim| claim.fence);
    if request.fence >= fencing.highest && in_force != Some(request.fence) {
        return Err(failed(format!(
            "expected token {} to be granted on this host",
            request.fence
        )));
    }
    Ok(admit(request, fencing, seen)?)
}

/// A request that passed the check of its host.
#[derive(Debug)]
pub struct Accepted {
    admitted: Admitted,
    changed: Vec<Difference>,
}

impl Accepted {
    /// The end state to reach.
    pub fn ensure(&self) -> &HostState {
        &self.admitted.ensure
    }

    /// The differences from the end state. Empty: there is nothing to do.
    pub fn changed(&self) -> &[Difference] {
        &self.changed
    }
}

/// Why a host did not execute a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActError {
    /// The fencing token or a guard does not allow it.
    Refused(Box<Refusal>),
    /// The host acted, but what it waits for is not there yet. Send the request again.
    NotYet(String),
    /// The action failed.
    Failed(String),
    /// The machine does not run or does not respond.
    Gone,
}

impl From<Refusal> for ActError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(Box::new(refusal))
    }
}

pub(super) fn failed(what: impl Into<String>) -> ActError {
    ActError::Failed(what.into())
}

pub(super) fn not_yet(what: impl Into<String>) -> ActError {
    ActError::NotYet(what.into())
}

/// Whether an end state was reached.
pub(super) type Applied = Result<(), ActError>;

/// How reaching an end state changes the simulated cluster.
pub(super) trait Effect {
    /// Changes the cluster as far as that is possible now.
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied;
}

impl World {
    /// Handles one request like the host that it is for: checks it, then executes it as far as that is possible now.
    ///
    /// # Errors
    /// The error that the host returns. After [`ActError::NotYet`] and [`ActError::Failed`], part of the effect may remain.
    pub fn apply(&mut self, node: &NodeName, request: &Request) -> Result<Outcome, ActError> {
        let accepted = self.accept(node, request)?;
        self.execute(node, &accepted)
    }

    /// Checks a request. Its operation has to be the current one on this host, the host has to belong to the cluster, and [`admit`] has to
    /// pass with the observations in the request, to which the host adds a new one of itself. The check happens once: a higher fencing
    /// token stops the next action, never the running one.
    ///
    /// # Errors
    /// The error that the host returns.
    pub fn accept(&self, node: &NodeName, request: &Request) -> Result<Accepted, ActError> {
        self.accept_by(node, request.clone(), gate)
    }

    /// Like [`World::accept`], but with another check in place of [`gate`]: one with a seeded bug.
    ///
    /// # Errors
    /// Like [`World::accept`].
    pub fn accept_by(
        &self,
        node: &NodeName,
        mut request: Request,
        gate: Gate,
    ) -> Result<Accepted, ActError> {
        let machine = self.machine(node);
        if !machine.answers() {
            return Err(ActError::Gone);
        }
        // A reset removes the ownership marker last. If it is requested again, nothing is left to do.
        let marked = machine.disk.mark.is_some()
            || matches!(request.ensure, HostState::Prepared(_) | HostState::Reset(_));
        // `admit` judges the observations in the request, with the host's own new observation among them.
        let mut seen = std::mem::take(&mut request.peer_observations);
        seen.record(node, quorate_plan::Seen::now(self.host_report(node)));
        let admitted = gate(request, &self.fencing(node), &seen)?;
        if !marked {
            return Err(failed("expected a host with an ownership marker"));
        }
        // An unknown difference is no reason not to act: actions are idempotent.
        let changed = admitted
            .ensure
            .differences(node, &seen)
            .unwrap_or_else(|missing| vec![Difference(missing.to_string())]);
        if let HostState::Components(_) = admitted.ensure
            && !changed.is_empty()
        {
            let action = admitted.ensure.to_string();
            may_restart_runtime(&seen, node, admitted.permit.as_ref(), &action)?;
        }
        Ok(Accepted { admitted, changed })
    }

    /// Continues an accepted request. After [`ActError::NotYet`], call it again.
    ///
    /// # Errors
    /// Like [`World::apply`].
    pub fn execute(&mut self, node: &NodeName, accepted: &Accepted) -> Result<Outcome, ActError> {
        if !self.machine(node).on() {
            return Err(ActError::Gone);
        }
        if !accepted.changed.is_empty() {
            self.act(node, &accepted.admitted)?;
        }
        Ok(Outcome {
            changed: accepted.changed.clone(),
            report: self.host_report(node),
        })
    }

    fn act(&mut self, node: &NodeName, admitted: &Admitted) -> Result<(), ActError> {
        let given = self.open(node, &admitted.sealed)?;
        self.restore_lost(node, &admitted.ensure);
        macro_rules! dispatch {
            ($($file:ident::$State:ident = $name:literal,)*) => {
                match admitted.ensure.clone() {
                    $(HostState::$State(state) => state.apply(self, node, given),)*
                }
            };
        }
        quorate_plan::host_states!(dispatch)
    }
}
