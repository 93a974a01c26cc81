//! An endpoint that kube-vip moves only survives on nodes that run it.

use super::{Judge, Problem, ProblemKind, names};
use crate::{NodeName, Observation, Spec, control_plane::kube_vip::KubeVip};

/// The kube-vip whose address the nodes use for the endpoint.
fn of_endpoint<'a>(spec: &Spec, seen: &'a Observation) -> Option<&'a KubeVip> {
    let pod = seen.kube_vip()?;
    let views = spec
        .control_plane
        .keys()
        .filter_map(|node| seen.host(node).ok()?.endpoint.get().ok()?.as_ref());
    (pod.address == spec.endpoint.host
        || views
            .flat_map(|view| &view.resolves)
            .any(|address| address.to_string() == pod.address))
    .then_some(pod)
}

/// Whether kube-vip has the endpoint. There is no load balancer then.
pub fn is_behind_kube_vip(spec: &Spec, seen: &Observation) -> bool {
    of_endpoint(spec, seen).is_some()
}

/// Whether kube-vip has the endpoint, and cannot move it to this node.
pub(super) fn leaves_out(spec: &Spec, seen: &Observation, node: &NodeName) -> bool {
    is_behind_kube_vip(spec, seen) && !seen.system(node).is_some_and(|system| system.runs_kube_vip)
}

impl Judge<'_> {
    pub(super) fn kube_vip(&mut self) {
        let (spec, seen) = (&self.intent.spec, self.seen);
        let Some(pod) = of_endpoint(spec, seen) else {
            return;
        };
        let serves = |node: &&NodeName| matches!(seen.api_at(node), Ok(Some(_)));
        for node in spec
            .control_plane
            .keys()
            .filter(serves)
            .filter(|node| leaves_out(spec, seen, node))
        {
            let problem = Problem::on_node(
                ProblemKind::KubeVipFails,
                node,
                format!("kube-vip does not run, so {} cannot move here", pod.address),
            );
            self.note(match seen.system(node).is_some_and(|system| system.kube_vip.is_some()) {
                true => problem,
                false => problem.by_hand(format!("copy kube-vip's file in /etc/kubernetes/manifests from another control-plane node to {node}")),
            });
        }
        let holds = |node: &&NodeName| {
            seen.host(node)
                .and_then(|facts| facts.machine.get())
                .is_ok_and(|machine| {
                    machine
                        .addresses
                        .iter()
                        .any(|own| own.to_string() == pod.address)
                })
        };
        let holders: Vec<&NodeName> = spec.control_plane.keys().filter(holds).collect();
        // With BGP, every node has the address.
        if holders.len() > 1 && pod.manifest.is_ok() {
            self.problem(
                ProblemKind::KubeVipFails,
                holders[0],
                format!("{} all hold {}", names(holders.clone()), pod.address),
            );
        }
    }
}
