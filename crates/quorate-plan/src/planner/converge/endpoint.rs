//! Holds back steps that need the endpoint until it forwards to an API server. Start at [`Convergence::endpoint_responds`].

use std::collections::BTreeSet;

use super::Convergence;
use crate::{
    NodeName, Refusal, Spec,
    observation::{EndpointAnswer, EndpointView},
    planner::draft::Draft,
    state::HostState,
    state::Status,
    step::{Ensure, Place, Step},
};

impl Convergence<'_> {
    /// Refuses steps that need the endpoint if it does not respond although API servers are ready. Such a step would wait in vain, with a less
    /// helpful error. This is only checked when these steps are next: until then the load balancer may have no backend.
    pub(super) fn endpoint_responds(&self, draft: &mut Draft, steps: &[Step]) {
        if !draft.planning_stages.is_empty() || !matches!(self.seen.api(), Ok(Some(_))) {
            return;
        }
        let control_plane_nodes = || self.spec.control_plane.keys();
        // Some load balancers do not forward a control-plane node's connections back to the same node. So it is enough if one control-plane node gets
        // a response.
        let led = control_plane_nodes().any(|node| {
            let view = self.endpoint_view(node);
            matches!(
                view.map(|view| &view.answer),
                Some(EndpointAnswer::Apiserver(_))
            )
        });
        let from_control_plane =
            || control_plane_nodes().filter(|node| !led && self.hears_nobody(node));
        let mut silent: BTreeSet<&NodeName> = BTreeSet::new();
        for step in steps {
            let (Place::Host(node), Status::Differs(_)) = (&step.on, step.status(self.seen)) else {
                continue;
            };
            match &step.ensure {
                // kube-proxy connects to the API servers through the endpoint, and pod networks connect to them through kube-proxy.
                Ensure::Host(HostState::Network(_)) => silent.extend(from_control_plane()),
                Ensure::Host(HostState::Worker(_)) => {
                    match self.endpoint_view(node).map(|view| &view.answer) {
                        Some(EndpointAnswer::Nobody) => {
                            silent.insert(node);
                        }
                        // The worker cannot verify who responds, but the control-plane nodes can.
                        Some(EndpointAnswer::Unverified) => silent.extend(from_control_plane()),
                        Some(EndpointAnswer::Apiserver(_)) | None => {}
                    }
                }
                Ensure::Host(_) | Ensure::Infra(_) => {}
            }
        }
        if silent.is_empty() {
            return;
        }
        let resolves = silent.iter().filter_map(|node| self.endpoint_view(node));
        draft.refuse(Refusal::EndpointSilent {
            endpoint: self.spec.endpoint.to_string(),
            resolves: resolves.flat_map(|view| &view.resolves).copied().collect(),
            backends: self
                .spec
                .control_plane
                .iter()
                .map(|(node, machine)| (node.clone(), Spec::apiserver(machine)))
                .collect(),
            nodes: silent.into_iter().cloned().collect(),
        });
    }

    fn hears_nobody(&self, node: &NodeName) -> bool {
        let view = self.endpoint_view(node);
        matches!(view.map(|view| &view.answer), Some(EndpointAnswer::Nobody))
    }

    /// The endpoint as that host sees it. `None`: the host did not check it.
    fn endpoint_view(&self, node: &NodeName) -> Option<&EndpointView> {
        self.seen.host(node).ok()?.endpoint.get().ok()?.as_ref()
    }
}
