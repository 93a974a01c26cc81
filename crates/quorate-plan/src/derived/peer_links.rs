//! Which healthy voters hear each other. Followers need that only when they have to elect a leader. Start at [`stalled`].

use std::collections::BTreeSet;

use crate::{MemberId, NodeName, Observation, Quorum, primitives::address::peer_url};

/// The healthy voters, with their nodes.
fn voters<'a>(seen: &'a Observation, quorum: &Quorum) -> Vec<(&'a NodeName, MemberId)> {
    let voter = |node| Some((node, seen.etcd_at(node).ok()??.member));
    let all = seen.etcd.keys().filter_map(voter);
    all.filter(|(_, id)| quorum.healthy.contains(id)).collect()
}

fn is_stalled(seen: &Observation, quorum: &Quorum, from: &NodeName, to: MemberId) -> bool {
    let peers = seen.system(from).map(|system| &system.stalled_peers);
    peers.into_iter().flatten().any(|address| {
        let member = quorum.by_peer_url(&peer_url(*address));
        member.is_some_and(|(id, _)| id == to)
    })
}

/// Pairs of healthy voters whose second does not hear the first. They follow the same leader, but cannot vote for each other.
pub fn stalled<'a>(seen: &'a Observation, quorum: &Quorum) -> Vec<(&'a NodeName, &'a NodeName)> {
    let voters = voters(seen, quorum);
    let mut found = Vec::new();
    for (from, _) in &voters {
        let deaf = voters
            .iter()
            .filter(|to| is_stalled(seen, quorum, from, to.1));
        found.extend(deaf.map(|(to, _)| (*from, *to)));
    }
    found
}

/// The most votes that a healthy voter gets in an election without `absent`.
pub fn votes_without(seen: &Observation, quorum: &Quorum, absent: Option<MemberId>) -> usize {
    let mut voters = voters(seen, quorum);
    voters.retain(|(_, id)| Some(*id) != absent);
    let votes = |candidate: &(&NodeName, MemberId)| {
        let is_linked = |voter: &&(&NodeName, MemberId)| {
            !is_stalled(seen, quorum, candidate.0, voter.1)
                && !is_stalled(seen, quorum, voter.0, candidate.1)
        };
        let ids = voters.iter().filter(is_linked).map(|(_, id)| id);
        ids.collect::<BTreeSet<_>>().len()
    };
    voters.iter().map(votes).max().unwrap_or_default()
}
