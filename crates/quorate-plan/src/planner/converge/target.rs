//! Control-plane nodes as targets of a cloud load balancer. Start at [`Convergence::target`].

use super::Convergence;
use crate::{
    NodeName,
    planner::draft::Draft,
    primitives::seen::Missing,
    spec::BalancerSpec,
    state::InfraState,
    step::{Ensure, Place, Reason, Step},
};

impl Convergence<'_> {
    /// Refuses to begin a bootstrap or a conversion while the state of the cloud load balancer is unknown: the run would stop at its first
    /// control-plane node.
    pub(in crate::planner) fn targets_told(&self, draft: &mut Draft) {
        let control_plane_nodes = self.spec.control_plane.keys();
        for node in control_plane_nodes.filter(|node| self.spec.instance(node).is_some()) {
            if let Err(missing) = self.seen.target(node) {
                draft.refuse(missing.into());
            }
        }
    }

    /// A step for the target of a control-plane node at the cloud load balancer. `None`: there is no such load balancer, or the node's instance is
    /// unknown.
    pub(in crate::planner) fn target(
        &self,
        node: &NodeName,
        what: impl Fn(NodeName, String) -> InfraState,
        because: Reason,
    ) -> Option<Step> {
        let instance = self.spec.instance(node)?.to_owned();
        Some(Step {
            on: Place::Operator,
            ensure: Ensure::Infra(what(node.clone(), instance)),
            secret_transfer: None,
            because,
        })
    }

    /// Refuses to stop a serving control-plane node if its target at the cloud load balancer is unknown.
    pub(in crate::planner) fn target_told(&self, draft: &mut Draft, node: &NodeName) {
        match &self.spec.balancer {
            BalancerSpec::Quorate { .. }
            | BalancerSpec::Shared { .. }
            | BalancerSpec::External
            | BalancerSpec::Dns => {}
            BalancerSpec::Nlb { instances, .. } => {
                if !instances.contains_key(node) {
                    let told = "Terraform's output does not name this node: add it again with `leaving = true`";
                    draft.refuse(Missing::no_answer(format!("the target of {node}"), told).into());
                }
            }
        }
    }
}
