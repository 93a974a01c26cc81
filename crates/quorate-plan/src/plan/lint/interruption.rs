//! The rules for steps that interrupt a voter or its API server.

use super::{Reader, interrupts};
use crate::{
    NodeName,
    control_plane::change::Change,
    guard,
    plan::Stage,
    state::{self, HostState},
    step::{Ensure, Place, Step},
};

impl Reader<'_> {
    /// A stage that interrupts a voter must only act on that host, and must end when the host serves again.
    pub(super) fn interruption(&mut self, stage: &Stage) {
        let Some(Change::Interrupt { node }) = &stage.change else {
            return;
        };
        if let Some(other) = stage
            .steps
            .iter()
            .find(|step| !matches!(&step.on, Place::Host(on) if on == node))
        {
            self.find(format!("acts on {} while {node} is interrupted", other.on));
        }
        let serves = |step: &Step| matches!(&step.ensure, Ensure::Host(HostState::Serving(state::Serving { node: on })) if on.name == *node);
        if !stage.steps.last().is_some_and(serves) {
            self.find(format!("does not wait until {node} serves again"));
        }
    }

    /// Each phase of a restore is a stage of its own, in order. No member and no API server from before it is left.
    pub(super) fn restores(&mut self, stage: &Stage, ensure: &HostState) {
        let needed = ensure.profile().change;
        if !stage
            .change
            .as_ref()
            .is_some_and(|change| needed.covers(change))
        {
            self.find(format!("`{ensure}` is outside its phase of the restore"));
        }
        if let (Some(Change::Restore { phase: before, .. }), Some(Change::Restore { phase, .. })) =
            (self.previous_change, &stage.change)
            && before >= phase
        {
            self.find(format!("hosts are {phase} after others are {before}"));
        }
        self.members.clear();
        self.serving.clear();
    }

    /// The step interrupts a voter, and the clients of its API server.
    pub(super) fn stops_serving(&mut self, stage: &Stage, on: &NodeName, doing: &str) {
        if self.is_member(on) && self.voters() > 1 && !interrupts(stage, on) {
            self.find(format!("{on}, which votes, {doing} without a permit"));
        }
        if self.is_backend(on) && self.serving.contains(on) && self.serving.len() > 1 {
            self.find(format!("{on} {doing} before it was drained"));
        }
    }

    /// New components restart the container runtime, which interrupts a voter on the same host.
    pub(super) fn components(&mut self, stage: &Stage, on: &NodeName) {
        let interrupted = interrupts(stage, on);
        let votes = self.is_member(on) && self.voters() > 1;
        if votes && !interrupted && matches!(guard::hosts_a_voter(self.seen, on), Ok(true)) {
            self.find(format!(
                "the container runtime of {on}, which votes, restarts without a permit"
            ));
        }
    }
}
