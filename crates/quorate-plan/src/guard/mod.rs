//! Guards, with one file for each kind of change. A guard calculates the state of the cluster after the change and judges that. It refuses the change
//! if a fact that it needs was not observed. Start at [`permit`].
//!
//! # Invariants
//! - A voter's container runtime restarts only with a permit for that interruption (`runtime.rs`), which the host itself asks for.
//! - Members from before and after a restore never run at the same time, and none starts from the snapshot twice. A recovery starts its survivor
//!   alone, and a second plan joins the others (`restore.rs`).
//! - A load balancer host adds a control-plane node only if its API server was ready within the last minute, whatever the runner believes. For cloud
//!   load balancers the runner asks the same guard (`permit_infra`), and confirms its lock directly before the call.
//! - Every API server that serves can read every stored object: a host begins a pass only after all have completed the one before (`encryption.rs`).
//! - No member is removed if its host could not be reset because of a mount in use.

pub mod admit;
mod bootstrap;
mod encryption;
mod member;
pub(crate) mod peer_observations;
mod remaining;
pub(crate) mod restore;
mod runtime;
pub(crate) mod sandbox_image;
mod successor;
mod target;
mod versions;

pub(crate) use bootstrap::restartable;
pub(crate) use member::{can_be_reset, like_the_control_plane_nodes};
pub use remaining::{
    DISK_FREE_MIN, FSYNC_P99_MS_MAX, FSYNCS_MIN, QUOTA_PERCENT_MAX, RAFT_LAG_MAX,
    needed_for_snapshot, snapshot_reserve,
};
pub(crate) use remaining::{free_for_etcd, near_quota};
pub(crate) use runtime::hosts_a_voter;
pub use runtime::may_restart_runtime;
pub use target::permit_infra;

use std::{collections::BTreeSet, time::Duration};

use crate::{
    NodeName, Observation,
    control_plane::change::{Change, Permit},
    derived::quorum::Quorum,
    intent::Acceptance,
    kubeadm::Peer,
    observation::{EtcdVolume, VolumeContent},
    primitives::seen::Missing,
    refusal::Refusal,
};

/// Maximum age of an observation that a guard accepts. A run observes the cluster again before every stage, which takes seconds. One minute is enough
/// for a slow host, but not for a plan that was made a while ago.
pub const EVIDENCE_AGE_MAX: Duration = Duration::from_secs(60);

/// Permits one change according to the observation, or refuses it with numbers. `accepted` applies to refusals that an operator can accept, see
/// [`crate::refusal::RefusalCode::acceptable`]. Refusals about the quorum can never be accepted.
///
/// # Errors
/// The first refusal.
pub fn permit(
    seen: &Observation,
    change: &Change,
    accepted: &BTreeSet<Acceptance>,
) -> Result<Permit, Refusal> {
    match change {
        Change::Bootstrap { nodes } => bootstrap::judge(seen, nodes)?,
        Change::Restore { restore, phase } => restore::judge(seen, restore, *phase, accepted)?,
        Change::AddVoter { node } => member::judge_add(seen, node, &quorum(seen)?, accepted)?,
        Change::RemoveMember { id, next } => {
            let quorum = quorum(seen)?;
            member::judge_remove(seen, change, *id, &quorum, accepted)?;
            successor::judge(seen, change, *id, next.as_ref(), &quorum)?;
        }
        Change::Interrupt { node } => member::judge_interrupt(seen, change, node, &quorum(seen)?)?,
    }
    Ok(Permit::new(change.clone()))
}

/// Problems of the remaining members that do not hold back the change, but that operators should know. Two voters tolerate no failure, so only a risk
/// of data loss holds back the third.
pub fn passed_over(seen: &Observation, change: &Change) -> Vec<Refusal> {
    let found = match change {
        Change::AddVoter { node } => quorum(seen)
            .map_err(Refusal::from)
            .and_then(|quorum| member::passed_over(seen, node, &quorum)),
        Change::Bootstrap { .. }
        | Change::RemoveMember { .. }
        | Change::Interrupt { .. }
        | Change::Restore { .. } => {
            return Vec::new();
        }
    };
    found.unwrap_or_default()
}

/// Whether a planned change would be refused with the current members. What its host still lacks does not matter yet. Quorate checks this before it
/// prepares the first host.
///
/// # Errors
/// Like [`permit`], except for requirements that earlier steps of the plan fulfil.
pub(crate) fn foresee(
    seen: &Observation,
    change: &Change,
    accepted: &BTreeSet<Acceptance>,
) -> Result<(), Refusal> {
    match change {
        Change::Bootstrap { nodes } => bootstrap::judge(seen, nodes),
        Change::Restore { restore, phase } => restore::judge(seen, restore, *phase, accepted),
        Change::AddVoter { node } => member::foresee_add(seen, node, &quorum(seen)?, accepted),
        Change::RemoveMember { id, .. } => {
            member::judge_remove(seen, change, *id, &quorum(seen)?, accepted)
        }
        Change::Interrupt { node } => member::judge_interrupt(seen, change, node, &quorum(seen)?),
    }
}

/// Whether the learner of `joining_node` may be promoted. Besides the permit for adding it, this requires an observation that the learner is alive.
///
/// # Errors
/// [`Refusal::Missing`] if it was not observed alive.
pub(crate) fn promotable(seen: &Observation, joining_node: &Peer) -> Result<(), Refusal> {
    member::judge_promotion(seen, joining_node, &quorum(seen)?)
}

/// Whether the host of `node` may be reset: a quorum must report that it is no member.
///
/// # Errors
/// [`Refusal::StillMember`]; [`Refusal::Missing`] if there is no quorum.
pub(crate) fn resettable(seen: &Observation, node: &Peer) -> Result<(), Refusal> {
    match quorum(seen)?.by_peer_url(&node.peer_url()) {
        Some((member, _)) => Err(Refusal::StillMember {
            node: node.name.clone(),
            member,
        }),
        None => Ok(()),
    }
}

/// Whether the etcd disk from an earlier installation of a host may be reused. The member whose data may be on it must have been removed, because
/// Quorate archives the data. That must not happen to the data of a current member, or to the last copy of a cluster that does not run.
///
/// # Errors
/// [`Refusal::StillMember`]; [`Refusal::HostNotEmpty`] if no etcd runs that could report its members; [`Refusal::Missing`] if the disk was not observed.
pub(crate) fn volume_of_nobody(seen: &Observation, node: &Peer) -> Result<(), Refusal> {
    match seen.host(&node.name)?.etcd_volume.get()? {
        Some(EtcdVolume {
            content: VolumeContent::Earlier,
            ..
        }) => {}
        Some(_) | None => return Ok(()),
    }
    let quorum = match quorum(seen) {
        Ok(quorum) => quorum,
        Err(_) => {
            return Err(Refusal::HostNotEmpty {
                node: node.name.clone(),
                found: EARLIER_VOLUME.into(),
            });
        }
    };
    // The name is compared too, because a reinstalled machine may have another address.
    let listed = quorum.members.iter().find(|(_, member)| {
        member.peer_urls.contains(&node.peer_url()) || member.name == node.name.as_str()
    });
    match listed {
        Some((member, _)) => Err(Refusal::StillMember {
            node: node.name.clone(),
            member: *member,
        }),
        None => Ok(()),
    }
}

/// Describes an etcd disk from an earlier installation of a host, for messages.
pub(crate) const EARLIER_VOLUME: &str =
    "the etcd disk of an earlier machine, which may contain a member's data";

/// Whether clients may be sent to a control-plane node: its API server must have been observed as ready. The load balancer checks this itself, but if
/// it has no other backend, it also forwards to one that is not ready.
///
/// # Errors
/// [`Refusal::Missing`] if the API server was not observed as ready, or too long ago.
pub(crate) fn serves(seen: &Observation, backend: &Peer) -> Result<(), Refusal> {
    serves_at(seen, &backend.name)
}

fn serves_at(seen: &Observation, node: &NodeName) -> Result<(), Refusal> {
    let what = || format!("the apiserver of {node}");
    let view = match seen.api.get(node) {
        Some(view) => view.within(EVIDENCE_AGE_MAX)?,
        None => return Err(Missing::not_looked(what()).into()),
    };
    match view {
        Some(api) if api.readyz.ready => Ok(()),
        Some(_) => Err(Missing::no_answer(what(), "it is not ready").into()),
        None => Err(Missing::no_answer(what(), "none runs there").into()),
    }
}

/// The quorum according to observations that are not older than [`EVIDENCE_AGE_MAX`].
fn quorum(seen: &Observation) -> Result<Quorum, Missing> {
    let mut fresh = Observation::default();
    for (node, view) in &seen.etcd {
        let view = match view.within(EVIDENCE_AGE_MAX) {
            Ok(_) => view.clone(),
            Err(missing) => crate::Seen::Unknown(missing),
        };
        fresh.etcd.insert(node.clone(), view);
    }
    Quorum::of(&fresh)?.ok_or_else(|| Missing::not_looked("a running etcd"))
}
