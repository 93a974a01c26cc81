//! Guards for changes to a running etcd cluster. They calculate the members after the change, and judge those.

use std::collections::BTreeSet;

use super::{EVIDENCE_AGE_MAX, remaining, versions::Doing};
use crate::{
    MemberId, NodeName, Observation,
    control_plane::change::Change,
    derived::{
        dry_run,
        health::{Condition, host_of},
        peer_links::votes_without,
        quorum::{Quorum, needed},
    },
    intent::Acceptance,
    kubeadm::Peer,
    primitives::{address::peer_url, seen::Missing},
    refusal::Refusal,
};

/// Judges the addition of a voter. The quorum does not change until the learner is promoted. From then on it counts as a voter that may fail at any
/// moment.
pub(super) fn judge_add(
    seen: &Observation,
    node: &NodeName,
    quorum: &Quorum,
    accepted: &BTreeSet<Acceptance>,
) -> Result<(), Refusal> {
    let own = joining_member(seen, node, quorum)?;
    judge_adding(seen, node, own, quorum, accepted)?;
    // A second voter with a full disk would hold back the third, and two voters tolerate no failure.
    if own.is_none()
        && quorum.voter_count() == 1
        && let Some(full) = remaining::disk_full(node, seen.host(node)?)
        && !full.accepted(accepted)
    {
        return Err(full);
    }
    like_the_control_plane_nodes(seen, node, accepted)
}

/// Refuses a joining node that would run with other settings than the control-plane nodes.
pub(crate) fn like_the_control_plane_nodes(
    seen: &Observation,
    node: &NodeName,
    accepted: &BTreeSet<Acceptance>,
) -> Result<(), Refusal> {
    let differences = dry_run::compare(seen, node)?;
    if differences.is_empty() {
        return Ok(());
    }
    let differs = Refusal::JoiningNodeDiffers {
        node: node.clone(),
        differences,
    };
    if differs.accepted(accepted) {
        Ok(())
    } else {
        Err(differs)
    }
}

/// Judges the addition of a voter by the existing members only.
pub(super) fn judge_adding(
    seen: &Observation,
    node: &NodeName,
    own: Option<MemberId>,
    quorum: &Quorum,
    accepted: &BTreeSet<Acceptance>,
) -> Result<(), Refusal> {
    in_flight(quorum, own)?;
    let doing = if is_third(quorum, own) {
        Doing::AddingThird
    } else {
        Doing::Adding
    };
    remaining::judge(seen, quorum, None, doing, accepted)?;
    let counted_already = own.is_some_and(|id| {
        quorum
            .members
            .get(&id)
            .is_some_and(|member| !member.learner)
    });
    let voters = quorum.voter_count() + usize::from(!counted_already);
    let healthy = quorum.healthy.iter().filter(|id| Some(**id) != own).count();
    // If all other voters are healthy, one more may be added, even the second one: the learner is promoted only after it has caught up. If another
    // voter is down, the quorum would depend on the new member immediately.
    let all_others_healthy = healthy == voters - 1;
    if !all_others_healthy && healthy < needed(voters) {
        return Err(Refusal::WouldLoseQuorum {
            change: Change::AddVoter { node: node.clone() }.to_string(),
            voters,
            healthy,
            needed: needed(voters),
        });
    }
    Ok(())
}

/// Whether exactly two other members vote, which tolerate no failure.
fn is_third(quorum: &Quorum, own: Option<MemberId>) -> bool {
    quorum.voters().filter(|(id, _)| Some(**id) != own).count() == 2
}

/// Findings that do not hold back this voter because it is the third one. They would hold back any other.
pub(super) fn passed_over(
    seen: &Observation,
    node: &NodeName,
    quorum: &Quorum,
) -> Result<Vec<Refusal>, Refusal> {
    let own = joining_member(seen, node, quorum)?;
    Ok(if is_third(quorum, own) {
        remaining::passed_over(seen, quorum)
    } else {
        Vec::new()
    })
}

/// Judges the promotion of a learner. etcd only checks what the learner confirmed some time ago, so it also promotes a dead learner. With two voters
/// the quorum would then be lost. So the learner must respond itself, and follow the same leader as the quorum.
pub(super) fn judge_promotion(
    seen: &Observation,
    joining_node: &Peer,
    quorum: &Quorum,
) -> Result<(), Refusal> {
    let waits = quorum
        .by_peer_url(&joining_node.peer_url())
        .is_some_and(|(_, member)| member.learner);
    if !waits {
        return Ok(());
    }
    let what = || format!("the learner on {}", joining_node.name);
    let view = match seen.etcd.get(&joining_node.name) {
        Some(view) => view.within(EVIDENCE_AGE_MAX)?,
        None => return Err(Missing::not_looked(what()).into()),
    };
    match view {
        Some(view) if view.leader.is_some() && view.leader == quorum.leader => Ok(()),
        Some(_) => Err(Missing::no_answer(what(), "it does not follow the leader").into()),
        None => Err(Missing::no_answer(what(), "no etcd runs there").into()),
    }
}

/// Judges the addition of a voter in advance. A host that does not exist yet is no member.
pub(super) fn foresee_add(
    seen: &Observation,
    node: &NodeName,
    quorum: &Quorum,
    accepted: &BTreeSet<Acceptance>,
) -> Result<(), Refusal> {
    let own = joining_member(seen, node, quorum).ok().flatten();
    judge_adding(seen, node, own, quorum, accepted)
}

/// The etcd member of the joining host, matched by the peer URL that results from the host's own address.
fn joining_member(
    seen: &Observation,
    node: &NodeName,
    quorum: &Quorum,
) -> Result<Option<MemberId>, Refusal> {
    let machine = seen.host(node)?.machine.get()?;
    Ok(machine.addresses.iter().find_map(|address| {
        let url = peer_url(*address);
        quorum.by_peer_url(&url).map(|(id, _)| id)
    }))
}

/// Only one membership change may be in progress. The learner of another node, or a member that never started, must be dealt with first.
fn in_flight(quorum: &Quorum, own: Option<MemberId>) -> Result<(), Refusal> {
    for (id, member) in &quorum.members {
        if Some(*id) == own {
            continue;
        }
        if !member.started() {
            return Err(Refusal::MemberUnstarted {
                member: *id,
                peer_urls: member.peer_urls.clone(),
                command: None,
            });
        }
        if member.learner {
            return Err(Refusal::LearnerPresent {
                member: *id,
                peer_urls: member.peer_urls.clone(),
                command: None,
            });
        }
    }
    Ok(())
}

/// Judges the removal of a member: whether the remaining members are healthy enough, and whether the member that leaves is certainly dead or can
/// leave properly.
pub(super) fn judge_remove(
    seen: &Observation,
    change: &Change,
    id: MemberId,
    quorum: &Quorum,
    accepted: &BTreeSet<Acceptance>,
) -> Result<(), Refusal> {
    let Some(member) = quorum.members.get(&id) else {
        // The member is no longer in the list. Only its alarms are left, and disarming them is always safe.
        return Ok(());
    };
    in_flight(quorum, Some(id))?;
    let voters = quorum.voters().filter(|(voter, _)| **voter != id).count();
    let healthy = quorum.healthy.iter().filter(|voter| **voter != id).count();
    if member.learner {
        // A learner never voted, so its removal does not change the quorum. But etcd needs a quorum to remove it.
        return judge(change, voters, healthy);
    }
    let condition = Condition::of(seen, quorum, id, member);
    if condition.may_still_run() && healthy < needed(voters) {
        return Err(Refusal::MayStillRun {
            member: id,
            seen: condition.to_string(),
            voters,
            healthy,
            needed: needed(voters),
        });
    }
    judge(change, voters, votes_without(seen, quorum, Some(id)))?;
    if let Some(node) = host_of(seen, id, member) {
        can_be_reset(seen, &node)?;
    }
    match condition {
        Condition::Healthy
        | Condition::Unstarted
        | Condition::Emptied
        | Condition::Mute { .. }
        | Condition::Sick { .. }
        | Condition::Unreached(_)
        | Condition::Dead(_) => {}
        Condition::Doubtful(accounts) => {
            let node = host_of(seen, id, member)
                .ok_or_else(|| Missing::not_looked(format!("the host of member {id}")))?;
            let doubt = Refusal::NotProvenDead {
                node,
                member: id,
                accounts: Box::new(accounts),
            };
            if !doubt.accepted(accepted) {
                return Err(doubt);
            }
        }
    }
    remaining::judge(seen, quorum, Some(id), Doing::Removing, accepted)
}

/// Checks before the removal of a voter that its host can be reset afterwards. Often the host joins again right after the reset, and if the reset
/// failed, the cluster would stay with one voter less. A host that does not respond is not reset.
pub(crate) fn can_be_reset(seen: &Observation, node: &NodeName) -> Result<(), Refusal> {
    let Ok(facts) = seen.host(node) else {
        return Ok(());
    };
    let mounts = facts.held_mounts.get()?;
    if mounts.is_empty() {
        return Ok(());
    }
    Err(Refusal::ResetBlocked {
        node: node.clone(),
        mounts: mounts.clone(),
    })
}

/// Judges a short interruption of a voter. It still counts as a voter meanwhile.
pub(super) fn judge_interrupt(
    seen: &Observation,
    change: &Change,
    node: &NodeName,
    quorum: &Quorum,
) -> Result<(), Refusal> {
    in_flight(quorum, None)?;
    let own = match seen.etcd_at(node) {
        Ok(view) => view.map(|view| view.member),
        // Its etcd member does not respond, perhaps because of the fault that this change will fix. Then the host's address identifies the member.
        Err(missing) => Some(joining_member(seen, node, quorum)?.ok_or(missing)?),
    };
    judge(
        change,
        quorum.voter_count(),
        votes_without(seen, quorum, own),
    )
}

fn judge(change: &Change, voters: usize, healthy: usize) -> Result<(), Refusal> {
    let needed = needed(voters);
    if voters > 0 && healthy >= needed {
        Ok(())
    } else {
        Err(Refusal::WouldLoseQuorum {
            change: change.to_string(),
            voters,
            healthy,
            needed,
        })
    }
}
