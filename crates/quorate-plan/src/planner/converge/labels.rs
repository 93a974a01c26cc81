//! Gives Node objects the labels and taints of the cluster file. Start at [`Convergence::label`].

use super::Convergence;
use crate::{
    Ensure, Goal, HostState, NodeName, Reason, control_plane::settings::node::NodeSettings,
    planner::draft::Draft, state,
};

impl Convergence<'_> {
    /// Adds one step for all these nodes, which `first` executes. A kubelet may not taint its own Node.
    pub(in crate::planner) fn label<'n>(
        &self,
        draft: &mut Draft,
        first: &NodeName,
        nodes: impl IntoIterator<Item = &'n NodeName>,
    ) {
        const TITLE: &str = "Set labels and taints";
        let of = |node: &NodeName| (node.clone(), self.spec.node_settings(node));
        let state = state::NodesLabelled {
            nodes: nodes.into_iter().map(of).collect(),
        };
        let sets = state.nodes.values().any(|own| !own.is_empty());
        // What a Node has now says nothing about one that this plan registers or restores.
        let mut steps = draft.planning_stages.iter().flat_map(|stage| &stage.steps);
        let registers = steps.any(|step| {
            matches!(
                step.ensure,
                Ensure::Host(HostState::Worker(_) | HostState::Registered(_))
            )
        });
        let objects = self.seen.api().ok().flatten();
        let objects = objects.and_then(|api| api.nodes.get().ok());
        let removes = objects.into_iter().flatten().any(|(node, object)| {
            state.nodes.contains_key(node) && !object.has(&NodeSettings::default())
        });
        let step = self.host(first, state.into(), Reason::ClusterLacks);
        // A restore cannot foresee what the Nodes in its backup have. `apply` removes that.
        let removes = removes && !matches!(self.intent.goal, Goal::Restore { .. });
        if sets && registers && !draft.only_urgent {
            draft.follow_up(TITLE, step);
        } else if sets || removes {
            draft.stage(self.seen, TITLE, None, vec![step]);
        }
    }
}
