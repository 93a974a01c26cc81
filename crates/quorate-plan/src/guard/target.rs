//! Guard for targets of the cloud load balancer. Hosts have no access to that load balancer, so the operator's machine checks the rules immediately
//! before it registers or deregisters a target.

use std::collections::BTreeSet;

use super::{EVIDENCE_AGE_MAX, serves_at};
use crate::{
    NodeName, Observation, observation::Target, primitives::seen::Missing, refusal::Refusal,
    state::InfraState,
};

/// Whether the operator's machine may call the provider for that end state now, according to the latest observation.
///
/// A target is only registered if its API server was observed as ready. It is only deregistered while another target is healthy, because without a
/// healthy target the load balancer forwards to all of them.
///
/// # Errors
/// [`Refusal::LastTarget`]; [`Refusal::Missing`] if the facts that decide it were not observed, or too long ago.
pub fn permit_infra(seen: &Observation, ensure: &InfraState) -> Result<(), Refusal> {
    match ensure {
        InfraState::Machine { .. } | InfraState::MachineOff { .. } => Ok(()),
        InfraState::Target { node, .. } => serves_at(seen, node),
        InfraState::TargetRemoved { node, .. } => another_is_healthy(seen, node),
    }
}

fn another_is_healthy(seen: &Observation, node: &NodeName) -> Result<(), Refusal> {
    let mut healthy: BTreeSet<NodeName> = BTreeSet::new();
    let mut others: BTreeSet<String> = BTreeSet::new();
    let mut unknown: Option<Missing> = None;
    for (other, target) in seen.targets.iter().filter(|(other, _)| *other != node) {
        match target.within(EVIDENCE_AGE_MAX) {
            Ok(Target::Healthy) => {
                healthy.insert(other.clone());
            }
            Ok(target @ (Target::Absent | Target::Unhealthy { .. } | Target::Draining)) => {
                others.insert(format!("{other} {target}"));
            }
            Err(missing) => {
                unknown.get_or_insert(missing);
            }
        }
    }
    match (healthy.is_empty(), unknown) {
        (false, _) => Ok(()),
        (true, Some(missing)) => Err(missing.into()),
        (true, None) => Err(Refusal::LastTarget {
            node: node.clone(),
            others,
        }),
    }
}
