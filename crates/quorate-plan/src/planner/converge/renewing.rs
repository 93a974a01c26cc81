//! Updates the components of hosts that already run the cluster, which restarts their container runtime. Control-plane nodes are updated one after
//! the other, and each must serve again before the next one. Workers are updated a few at a time. Start at [`Convergence::renew`].

use super::Convergence;
use crate::{
    NodeName, Observation, Spec,
    control_plane::change::Change,
    planner::draft::Draft,
    state::{self, HostState, Status},
    step::{Reason, Step},
};

/// Maximum number of workers that are updated in parallel. It is also at most one in [`WORKERS_PART`].
const WORKERS_AT_ONCE: usize = 16;

/// See [`WORKERS_AT_ONCE`]. The other workers need room for the pods of those that are updated.
const WORKERS_PART: usize = 10;

impl Convergence<'_> {
    /// Whether that host runs a node of a serving cluster, on a container runtime that Quorate installed for it. Starting a container runtime that
    /// does not run interrupts nothing.
    pub(super) fn serves_with_others(&self, node: &NodeName) -> bool {
        let is_control_plane = self.spec.control_plane.contains_key(node);
        if self.bootstrap.is_some() || (is_control_plane && !self.voters.contains(node)) {
            return false;
        }
        let Ok(facts) = self.seen.host(node) else {
            return false;
        };
        let runs = matches!(facts.units.get(), Ok(units) if units.get("containerd").is_some_and(|unit| unit.active));
        let joined =
            matches!(facts.kubeconfigs.get(), Ok(files) if files.contains_key("kubelet.conf"));
        runs && joined && matches!(facts.components.get(), Ok(Some(_)) | Err(_))
    }

    /// Updates the components of hosts that serve. This comes last: all joins and removals are done, so all voters are there.
    pub(super) fn renew(&self, draft: &mut Draft) {
        let serving = |node: &&NodeName| {
            !draft.to_be_removed.contains(*node) && self.serves_with_others(node)
        };
        let control_plane_nodes: Vec<&NodeName> =
            self.spec.control_plane.keys().filter(serving).collect();
        let workers: Vec<Option<&NodeName>> = self
            .spec
            .workers
            .keys()
            .map(|node| Some(node).filter(serving))
            .collect();
        let outdated =
            |node: &&NodeName| !matches!(self.renewal(node).status(self.seen), Status::Reached(_));
        // The nodes before the last outdated one may still be restarting, and the next one waits for them.
        let last = control_plane_nodes.iter().rposition(outdated);
        for node in control_plane_nodes
            .iter()
            .take(last.map_or(0, |last| last + 1))
        {
            let serves = HostState::Serving(state::Serving {
                node: self.peer(node),
            });
            // With a single control-plane node no other voter could continue meanwhile, so no permit is needed.
            let change = (self.spec.control_plane.len() > 1).then(|| Change::Interrupt {
                node: (*node).clone(),
            });
            draft.interruption(
                self.seen,
                &format!("Update the components of {node}"),
                change,
                vec![self.renewal(node)],
                self.host(node, serves, Reason::Ready),
            );
        }
        // The groups are made from the whole list, so that they stay the same while part of the workers is already updated.
        let at_once = (workers.len() / WORKERS_PART).clamp(1, WORKERS_AT_ONCE);
        let parts = workers.len().div_ceil(at_once);
        for (number, part) in (1..).zip(workers.chunks(at_once)) {
            let steps = part.iter().flatten().map(|node| self.renewal(node));
            let title = format!("Update the components of workers, part {number} of {parts}");
            draft.stage(self.seen, &title, None, steps.collect());
        }
    }

    fn renewal(&self, node: &NodeName) -> Step {
        let wanted = self.installed(node);
        let own = self
            .seen
            .host(node)
            .and_then(|facts| facts.components.get());
        let is_the_same = matches!(own, Ok(Some(own))
            if own.bundle == wanted.bundle && own.configuration == wanted.runtime.digest(wanted.packages.as_ref()));
        let because = match (is_the_same, wanted.replaces.is_empty()) {
            (false, _) => Reason::Outdated,
            (true, true) => Reason::Altered,
            (true, false) => Reason::Asked,
        };
        self.host(node, wanted.into(), because)
    }
}

/// Deletes what an abandoned upgrade has staged, so that the next one checks everything again.
pub(super) fn clean_up(seen: &Observation, spec: &Spec, draft: &mut Draft) {
    let is_staged = |node: &&NodeName| {
        matches!(
            seen.host(node).and_then(|facts| facts.upgrade()),
            Ok(Some(_))
        )
    };
    let staged = spec
        .control_plane
        .keys()
        .chain(spec.workers.keys())
        .filter(is_staged);
    let steps = staged
        .map(|node| Step::on_host(node, state::UpgradeFinished {}.into(), Reason::LeftBehind));
    draft.add("Clean up after an upgrade", None, steps.collect());
}
