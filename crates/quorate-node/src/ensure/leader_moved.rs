//! Ensures that another member leads etcd. The leader itself transfers leadership to a listed voter that has caught up: etcd drops writes until the
//! new leader has the complete log. So [`write_hold`] holds them back meanwhile.

use std::collections::BTreeSet;

use quorate_etcd::{Client, Member, Status};
use quorate_plan::{MemberId, NodeName, Permit, kubeadm::Peer, observation::alarm_of, state};

use super::{
    ANSWER_WITHIN, Act, Attempt, Work,
    members::{agreed, judge},
    required, write_hold,
};
use crate::{error::ActionError, kubernetes::clients, system::shown};

impl Act for state::LeaderMoved {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        let client = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        hand_over(work, &client, permit, self).await
    }
}

pub(super) async fn hand_over(
    work: &Work<'_>,
    client: &Client,
    permit: Option<Permit>,
    state: &state::LeaderMoved,
) -> Result<(), ActionError> {
    required(state, permit)?;
    let urls = ranked(&state.to, work.node);
    work.retry("another member to become etcd's leader", || async {
        attempt(work, client, state.member, &urls).await
    })
    .await
}

/// The peer URLs of the possible leaders, the best one last. Nodes are taken out of service in the order of their names. So the best is the one
/// before this node, which has had its turn, or else the one whose turn comes last.
fn ranked(to: &BTreeSet<Peer>, own: &NodeName) -> Vec<String> {
    let mut peers: Vec<&Peer> = to.iter().collect();
    peers.sort_by_key(|peer| (peer.name < *own, peer.name.clone()));
    peers.into_iter().map(Peer::peer_url).collect()
}

async fn attempt(
    work: &Work<'_>,
    client: &Client,
    member: MemberId,
    urls: &[String],
) -> Result<(), Attempt> {
    let status = client
        .status(ANSWER_WITHIN)
        .await
        .map_err(|err| judge("this member's status", err))?;
    if status.member_id.0 != member.0 {
        return Err(Attempt::Final(ActionError::new(
            format!(
                "this host runs etcd member {}, not member {member}",
                status.member_id
            ),
            "run `quorate status` to see which host is which member",
        )));
    }
    match status.leader {
        Some(leader) if leader != status.member_id => return Ok(()),
        Some(_) => {}
        None => return Err(Attempt::Again("there is no leader".into())),
    }
    let members = agreed(client).await?;
    let mut candidates = Vec::new();
    for there in members.iter().filter(|there| may_lead(there, urls)) {
        candidates.push((there, ask(work, there).await));
    }
    let target = successor(&status, &candidates, urls).ok_or_else(|| {
        let seen: Vec<String> = candidates
            .iter()
            .map(|(there, status)| match status {
                Ok(status) => format!("{} has index {}", there.name, status.raft_index),
                Err(err) => format!("{}: {err}", there.name),
            })
            .collect();
        Attempt::Again(shown::line(&format!(
            "no member can take over: {}",
            if seen.is_empty() {
                "none of those named is a voter".to_owned()
            } else {
                seen.join("; ")
            }
        )))
    })?;
    let own = members.iter().find(|there| there.id == status.member_id);
    let moved = match write_hold::past_the_hold(work.paths, own).await {
        Some(direct) => {
            let responding = candidates.iter().filter(|(_, status)| status.is_ok());
            let followers: Vec<&Member> = responding.map(|(there, _)| *there).collect();
            let transfer = direct.move_leader(target.id, ANSWER_WITHIN);
            write_hold::around(work, &direct, status.member_id, &followers, transfer).await
        }
        None => client.move_leader(target.id, ANSWER_WITHIN).await,
    };
    match moved {
        // Read the status again: it shows the result, even if the response was lost.
        Ok(()) => Err(Attempt::Again(format!("handed over to {}", target.name))),
        Err(err) => Err(judge("moving leadership", err)),
    }
}

/// Whether a member is a started voter with one of the listed peer URLs.
fn may_lead(member: &Member, urls: &[String]) -> bool {
    !member.is_learner
        && member.has_started()
        && member.peer_urls.iter().any(|url| urls.contains(url))
}

/// Reads a member's own status. It is not enough that other members have contact with it.
async fn ask(work: &Work<'_>, member: &Member) -> Result<Status, String> {
    let url = member.client_urls.first().ok_or("it serves no clients")?;
    let told = clients::etcd(work.paths, url).map_err(|err| shown::chain(&err))?;
    told.status(ANSWER_WITHIN)
        .await
        .map_err(|err| shown::line(&shown::chain(&err)))
}

/// Whether a member reports no errors except alarms of other members: each member's status contains the alarms of all.
fn is_well(status: &Status) -> bool {
    status.errors.iter().all(|error| match alarm_of(error) {
        Some((_, member)) => member.0 != status.member_id.0,
        None => false,
    })
}

/// The best of the healthy followers that have caught up with the leader's status, or else the one with the longest log. `None`: there is none.
fn successor<'a>(
    leader: &Status,
    candidates: &[(&'a Member, Result<Status, String>)],
    ranked: &[String],
) -> Option<&'a Member> {
    candidates
        .iter()
        .filter_map(|(member, status)| Some((*member, status.as_ref().ok()?)))
        .filter(|(member, status)| {
            status.member_id == member.id
                && status.cluster_id == leader.cluster_id
                && status.leader == Some(leader.member_id)
                && !status.is_learner
                && is_well(status)
        })
        // Followers are asked one after the other, so an index beyond the leader's only shows which was asked last.
        .max_by_key(|(member, status)| {
            let rank = ranked.iter().position(|url| member.peer_urls.contains(url));
            (status.raft_index.min(leader.raft_index), rank)
        })
        .map(|(member, _)| member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_leader_has_had_its_turn_or_comes_last() {
        let peer = |n: u8| Peer {
            name: format!("cp-{n}").parse().unwrap(),
            address: [10, 0, 0, n].into(),
        };
        for (own, wanted) in [(1, [2, 3, 4, 5]), (3, [4, 5, 1, 2]), (5, [1, 2, 3, 4])] {
            let to: BTreeSet<Peer> = (1..=5).filter(|n| *n != own).map(peer).collect();
            let wanted = wanted.map(|n| peer(n).peer_url());
            assert_eq!(ranked(&to, &peer(own).name), wanted, "from cp-{own}");
        }
    }
}
