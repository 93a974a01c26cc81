//! Guard for the restart of a host's container runtime. Containers survive the restart, but nothing starts, stops or probes them meanwhile. On the
//! host of a voter this is an interruption, and only one voter may be interrupted at a time.

use crate::{
    NodeName, Observation,
    control_plane::change::{Change, Permit},
    derived::quorum::Quorum,
    primitives::seen::Missing,
    refusal::Refusal,
};

/// Whether the container runtime of that host runs a voting etcd member. Initial members do not count before the bootstrap is finished, because the
/// cluster serves no clients yet.
///
/// # Errors
/// [`Missing`] if the host was not observed.
pub(crate) fn hosts_a_voter(seen: &Observation, node: &NodeName) -> Result<bool, Missing> {
    let facts = seen.host(node)?;
    let units = facts.units.get()?;
    let runs = units.get("containerd").is_some_and(|unit| unit.active);
    let bootstraps = matches!(facts.bootstrap.get()?, Some(bootstrap) if !bootstrap.done);
    if !runs || bootstraps {
        return Ok(false);
    }
    // If etcd does not respond at the moment, the host's member marker decides.
    let marked = facts.etcd_data.get()?.marker.is_some();
    Ok(match seen.etcd_at(node) {
        Ok(None) => false,
        Ok(Some(view)) => match Quorum::of(seen) {
            Ok(Some(quorum)) => quorum
                .members
                .get(&view.member)
                .is_some_and(|member| !member.learner),
            Ok(None) | Err(_) => marked,
        },
        Err(_) => marked,
    })
}

/// Whether the container runtime of that host may be restarted with this permit, or without one.
///
/// # Errors
/// [`Refusal::Unpermitted`] if other members vote too and the permit is not for an interruption of this host; [`Refusal::Missing`] if the host was
/// not observed.
pub fn may_restart_runtime(
    seen: &Observation,
    node: &NodeName,
    permit: Option<&Permit>,
    action: &str,
) -> Result<(), Refusal> {
    let permitted =
        matches!(permit.map(Permit::change), Some(Change::Interrupt { node: on }) if on == node);
    let alone = matches!(Quorum::of(seen), Ok(Some(quorum)) if quorum.voter_count() == 1);
    if permitted || alone || !hosts_a_voter(seen, node)? {
        return Ok(());
    }
    Err(Refusal::Unpermitted {
        action: action.to_owned(),
    })
}
