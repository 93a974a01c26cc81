//! Lists and changes the cluster's members. Each method documents the rules that etcd applies. `docs/contributing/design/etcd-rules.md` has the error texts.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::wire;
use crate::{Client, EtcdError, MemberId};

/// One member, as recorded by the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its ID.
    pub id: MemberId,
    /// Its name. Empty until the member has started for the first time and published it.
    pub name: String,
    /// The URLs that other members connect to.
    pub peer_urls: Vec<String>,
    /// The URLs that clients connect to. Empty until the member has started for the first time.
    pub client_urls: Vec<String>,
    /// Whether it is a learner: it receives the log but has no vote.
    pub is_learner: bool,
}

impl Member {
    /// Whether the member has ever started and published its name. Does not show whether it runs now.
    pub fn has_started(&self) -> bool {
        !self.name.is_empty()
    }
}

impl From<wire::Member> for Member {
    fn from(m: wire::Member) -> Self {
        Member {
            id: MemberId(m.id),
            name: m.name,
            peer_urls: m.peer_urls,
            client_urls: m.client_urls,
            is_learner: m.is_learner,
        }
    }
}

fn members(list: Vec<wire::Member>) -> Vec<Member> {
    let mut list: Vec<Member> = list.into_iter().map(Member::from).collect();
    list.sort_by_key(|m| m.id);
    list
}

impl Client {
    /// Lists all members, sorted by ID.
    ///
    /// With `linearizable`, returns the list that a quorum agrees on. Without a quorum the call fails with [`EtcdError::Deadline`] or
    /// [`EtcdError::NoLeader`]. Otherwise returns this member's own list, which may be outdated. A learner supports neither.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn members(
        &self,
        linearizable: bool,
        within: Duration,
    ) -> Result<Vec<Member>, EtcdError> {
        let answer: wire::MembersResponse = self
            .unary(
                "/etcdserverpb.Cluster/MemberList",
                wire::MemberListRequest { linearizable },
                within,
            )
            .await?;
        Ok(members(answer.members))
    }

    /// Adds a learner that will be reachable at `peer_url`, and returns the member as recorded.
    ///
    /// etcd 3.6.16 checks in this order and returns: [`EtcdError::UnhealthyCluster`] unless the member that handles the call is the only voter or has
    /// been connected for 5 s to a majority of the voters plus the new member, which counts as down; [`EtcdError::MemberNotFound`] if the same URL
    /// was added and removed within the current second; [`EtcdError::PeerUrlExists`]; [`EtcdError::TooManyLearners`] if there is already a learner.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn member_add_learner(
        &self,
        peer_url: &str,
        within: Duration,
    ) -> Result<Member, EtcdError> {
        const CALL: &str = "/etcdserverpb.Cluster/MemberAdd";
        let request = wire::MemberAddRequest {
            peer_urls: vec![peer_url.to_owned()],
            is_learner: true,
        };
        let answer: wire::MemberAddResponse = self.unary(CALL, request, within).await?;
        answer
            .member
            .map(Member::from)
            .ok_or_else(|| self.malformed(CALL, "it names no member"))
    }

    /// Promotes a learner to a voter and returns the new member list. The only way to undo this is to remove the member.
    ///
    /// etcd 3.6.16 refuses with [`EtcdError::MemberNotFound`], with [`EtcdError::LearnerNotReady`] if the learner has less than 90 % of the leader's
    /// log, with [`EtcdError::NotEnoughStarted`], and with [`EtcdError::NotALearner`]. It does **not** check that the learner is running. Check the
    /// learner's own [`Client::status`] first: if a dead learner becomes the second voter, the cluster loses its quorum.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn member_promote(
        &self,
        id: MemberId,
        within: Duration,
    ) -> Result<Vec<Member>, EtcdError> {
        let answer: wire::MembersResponse = self
            .unary(
                "/etcdserverpb.Cluster/MemberPromote",
                wire::MemberIdRequest { id: id.0 },
                within,
            )
            .await?;
        Ok(members(answer.members))
    }

    /// Removes a member permanently and returns the new member list. The member's process exits with status 1, immediately or at its next start.
    ///
    /// etcd 3.6.16 removes learners and disconnected voters without a check, as long as a quorum can commit the change. It refuses to remove a
    /// connected voter with [`EtcdError::UnhealthyCluster`] if too few of the others have been connected for 5 s. It refuses the last voter with
    /// [`EtcdError::NotEnoughStarted`], and an unknown ID with [`EtcdError::MemberNotFound`].
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn member_remove(
        &self,
        id: MemberId,
        within: Duration,
    ) -> Result<Vec<Member>, EtcdError> {
        let answer: wire::MembersResponse = self
            .unary(
                "/etcdserverpb.Cluster/MemberRemove",
                wire::MemberIdRequest { id: id.0 },
                within,
            )
            .await?;
        Ok(members(answer.members))
    }
}
