//! The address ranges of pods and services: they stay as they are, and hosts need IPv6 where pods have it.

use super::situation;
use crate::{
    Goal, Intent, NodeName, Observation, Refusal, Spec,
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER},
    observation::Machine,
    primitives::{families, seen::Missing},
};

/// Refuses other ranges than a cluster of Quorate runs with. Nodes keep the pod subnets that they have, and Flannel would no longer start on them.
pub(super) fn unchanged(spec: &Spec, seen: &Observation) -> Result<(), Refusal> {
    let network = &spec.network;
    for (key, wanted, pod, flag) in [
        ("pods", &network.pods, CONTROLLER_MANAGER, "cluster-cidr"),
        (
            "services",
            &network.services,
            API_SERVER,
            "service-cluster-ip-range",
        ),
    ] {
        let of = |node| {
            let manifests = seen.host(node).ok()?.manifests.get().ok()?;
            manifests.get(pod)?.flag(flag)
        };
        let running = Vec::from_iter(spec.control_plane.keys().filter_map(of));
        // An owner may be changing one node after the other.
        if let Some(is) = running.first()
            && !running.iter().any(|is| families::are_equal(is, wanted))
        {
            return Err(Refusal::Unchangeable {
                what: format!("`network.{key}`"),
                is: (*is).to_owned(),
                wanted: wanted.clone(),
            });
        }
    }
    Ok(())
}

/// Refuses a new host without the IPv6 address that the other nodes have.
pub(super) fn lacks_ipv6(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    machine: &Machine,
) -> Result<Option<Refusal>, Missing> {
    let address = intent.spec.machine(node).map(|own| own.address);
    let Some(address) = address.filter(|own| !machine.ipv6_beside.contains_key(own)) else {
        return Ok(None);
    };
    let adopted = match &intent.goal {
        Goal::Restore { backup, .. } => backup.kubeadm.adopted.as_deref().cloned(),
        _ => situation::adopted(&intent.spec, seen)?,
    };
    let is_needed = match adopted {
        Some(adopted) => adopted.nodes_have_ipv6,
        None => families::ipv6(&intent.spec.network.pods).is_some(),
    };
    Ok(is_needed.then(|| Refusal::UnfitHost {
        node: node.clone(),
        expected: format!(
            "an IPv6 address on the interface of {address}, because the cluster is dual-stack"
        ),
        seen: "none that is global or unique local, and not temporary".to_owned(),
    }))
}
