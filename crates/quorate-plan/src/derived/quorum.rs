//! Quorum arithmetic, and the only place that decides from several observations which etcd members are healthy. Start at [`Quorum::of`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use crate::primitives::votes::{needed, tolerance};
use crate::{
    MemberId, Observation,
    observation::{EtcdView, Member},
    primitives::seen::Missing,
};

/// etcd's members, and which voters were observed as healthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Quorum {
    /// etcd's cluster ID.
    pub cluster_id: String,
    /// Members by ID, from the most recent member list that a member with a quorum returned.
    pub members: BTreeMap<MemberId, Member>,
    /// Voters that responded themselves, follow the same leader as the majority and raise no alarm.
    pub healthy: BTreeSet<MemberId>,
    /// Raised alarms: kind and member ID. ID 0 stands for the whole cluster. An ID that is in no member list belongs to a removed member, whose alarm
    /// stays until it is disarmed.
    #[serde(default)]
    pub alarms: BTreeSet<(String, MemberId)>,
    /// The leader.
    pub leader: Option<MemberId>,
}

impl Quorum {
    /// Combines the observations of etcd on all hosts. `None`: every observed host is known to run no etcd.
    ///
    /// # Errors
    /// [`Missing`] if etcd runs somewhere but no member with a quorum responded, or if two members belong to different clusters.
    pub fn of(seen: &Observation) -> Result<Option<Self>, Missing> {
        let mut missing = None;
        let mut views: Vec<&EtcdView> = Vec::new();
        for seen in seen.etcd.values() {
            match seen.get() {
                Ok(Some(view)) => views.push(view),
                Ok(None) => {}
                Err(why) => {
                    missing.get_or_insert(why);
                }
            }
        }
        // Only the member list of a member with a quorum counts: a partitioned member keeps returning an old one.
        let observer = views
            .iter()
            .copied()
            .filter(|view| view.linearizable)
            .max_by_key(|view| (view.raft_term, view.raft_index));
        let Some(observer) = observer else {
            return match (views.first(), missing) {
                (Some(_), _) => Err(Missing::no_answer(
                    "a quorum of etcd",
                    match views.len() {
                        1 => "1 member answers and has no quorum".to_owned(),
                        count => format!("{count} members answer, none has a quorum"),
                    },
                )),
                (None, Some(why)) => Err(why),
                (None, None) => Ok(None),
            };
        };
        if let Some(other) = views
            .iter()
            .find(|view| view.cluster_id != observer.cluster_id)
        {
            return Err(Missing::unreadable(
                "etcd",
                format!(
                    "members of two clusters answer: {} and {}",
                    observer.cluster_id, other.cluster_id
                ),
            ));
        }
        let alarms = observer.raised();
        let alarmed: BTreeSet<_> = alarms.iter().map(|(_, id)| *id).collect();
        let healthy = views
            .iter()
            .filter(|view| {
                view.leader.is_some()
                    && view.leader == observer.leader
                    && view.own_errors().next().is_none()
            })
            .map(|view| view.member)
            .filter(|id| {
                observer
                    .members
                    .get(id)
                    .is_some_and(|member| !member.learner && member.started())
                    && !alarmed.contains(id)
            })
            .collect();
        Ok(Some(Self {
            cluster_id: observer.cluster_id.clone(),
            members: observer.members.clone(),
            healthy,
            alarms,
            leader: observer.leader,
        }))
    }

    /// Members that vote.
    pub fn voters(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.members.iter().filter(|(_, member)| !member.learner)
    }

    /// Number of voters.
    pub fn voter_count(&self) -> usize {
        self.voters().count()
    }

    /// Members that do not vote yet.
    pub fn learners(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.members.iter().filter(|(_, member)| member.learner)
    }

    /// The member with that peer URL. Members are matched by peer URL or by ID, never by a part of a name.
    pub fn by_peer_url(&self, peer_url: &str) -> Option<(MemberId, &Member)> {
        self.members
            .iter()
            .find(|(_, member)| member.peer_urls.contains(peer_url))
            .map(|(id, member)| (*id, member))
    }

    /// Removed members whose alarms are still raised.
    pub fn left_alarmed(&self) -> BTreeSet<MemberId> {
        let of = self.alarms.iter().map(|(_, of)| *of);
        of.filter(|of| self.has_left(*of)).collect()
    }

    /// Whether that member was removed. ID 0 never was a member: it stands for the whole cluster.
    pub fn has_left(&self, id: MemberId) -> bool {
        id != MemberId(0) && !self.members.contains_key(&id)
    }

    /// Number of further failures that this cluster tolerates.
    pub fn tolerance(&self) -> usize {
        tolerance(self.voter_count(), self.healthy.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majorities() {
        for (voters, majority, tolerated) in [(1, 1, 0), (2, 2, 0), (3, 2, 1), (4, 3, 1), (5, 3, 2)]
        {
            assert_eq!(needed(voters), majority, "{voters} voters");
            assert_eq!(tolerance(voters, voters), tolerated, "{voters} voters");
        }
        // With two of three left, writes continue, and the next failure stops them.
        assert_eq!(tolerance(3, 2), 0);
        // The quorum is a majority of all voters, not of the healthy ones.
        assert_eq!(tolerance(5, 3), 0);
        assert_eq!(tolerance(5, 2), 0);
    }
}
