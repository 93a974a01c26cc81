//! Guard for a removal that leaves two voters. Two voters tolerate no failure, so the cluster must not stay in that state.

use crate::{
    MemberId, NodeName, Observation, control_plane::change::Change, derived::quorum::Quorum,
    primitives::seen::Missing, refusal::Refusal, step::PlanChange,
};

/// The number of voters that a cluster must not stay with.
const NO_RESTING_PLACE: usize = 2;

/// Refuses to leave two voters if no other change follows immediately, if the next host is not ready for it, or if that host could join first.
pub(super) fn judge(
    seen: &Observation,
    change: &Change,
    leaving: MemberId,
    next: Option<&NodeName>,
    quorum: &Quorum,
) -> Result<(), Refusal> {
    let was_voter = quorum
        .members
        .get(&leaving)
        .is_some_and(|member| !member.learner);
    if !was_voter || quorum.voter_count() != NO_RESTING_PLACE + 1 {
        return Ok(());
    }
    let refuse = |lacks: String| {
        Err(Refusal::NoSuccessor {
            change: change.to_string(),
            lacks,
        })
    };
    let Some(next) = next else {
        return refuse("no host joins or leaves after this change".into());
    };
    if is_voter(seen, quorum, next, leaving) || leaves_itself(seen, quorum, next, leaving) {
        return Ok(());
    }
    // The plan removes this member first because it was unhealthy or dead. Now it is healthy again, so its replacement has to join before it is
    // removed.
    if quorum.healthy.contains(&leaving) {
        return Err(Refusal::PlanChanged {
            plan_change: Box::new(PlanChange {
                stage: format!("Join {next} before the healthy member {leaving} leaves"),
                step: None,
            }),
        });
    }
    match readiness(seen, next) {
        Ok(None) => Ok(()),
        Ok(Some(lacks)) => refuse(format!("{next} {lacks}")),
        Err(missing) => Err(missing.into()),
    }
}

/// Whether `next` is another voter. Then it is removed next, which leaves one voter.
fn is_voter(seen: &Observation, quorum: &Quorum, next: &NodeName, leaving: MemberId) -> bool {
    quorum.voters().any(|(id, member)| {
        *id != leaving && crate::derived::health::host_of(seen, *id, member).as_ref() == Some(next)
    })
}

/// Whether `next` is the host of the member that leaves. Then the host joins again. Its current data is not needed, and if it does not respond,
/// nothing is lost, because its member did not count.
fn leaves_itself(seen: &Observation, quorum: &Quorum, next: &NodeName, leaving: MemberId) -> bool {
    quorum.members.get(&leaving).is_some_and(|member| {
        crate::derived::health::host_of(seen, leaving, member).as_ref() == Some(next)
    })
}

/// What a host still lacks to join within seconds. `None`: nothing.
fn readiness(seen: &Observation, next: &NodeName) -> Result<Option<&'static str>, Missing> {
    let facts = seen.host(next)?;
    Ok(if facts.mark.get()?.is_none() {
        Some("is not prepared")
    } else if facts.components.get()?.is_none() {
        Some("has no components")
    } else if facts.images.get()?.is_empty() {
        Some("has no images")
    } else if facts.rendered.get()?.is_none() {
        Some("was not compared with the control-plane nodes")
    } else if facts.pki.get()?.certificates.is_empty() {
        Some("has no certificates")
    } else {
        None
    })
}
