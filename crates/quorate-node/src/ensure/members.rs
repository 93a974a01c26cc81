//! Common parts of all changes to etcd's members: first read the member list that a quorum has confirmed, and wait for conditions that are temporary.
//! Start at [`agreed`].

use quorate_etcd::{Client, EtcdError, Member};

use super::{ANSWER_WITHIN, Attempt};
use crate::{error::ActionError, system::shown};

/// The current member list, as confirmed by a quorum.
pub(super) async fn agreed(client: &Client) -> Result<Vec<Member>, Attempt> {
    client
        .members(true, ANSWER_WITHIN)
        .await
        .map_err(|err| judge("the member list", err))
}

/// The member with that peer URL.
pub(super) fn by_peer_url<'a>(members: &'a [Member], url: &str) -> Option<&'a Member> {
    members
        .iter()
        .find(|member| member.peer_urls.iter().any(|there| there == url))
}

/// Decides whether an error is temporary. Leaders are elected, learners catch up, and a member that has just started does not count as connected for
/// 5 s. The list is read again before any request is repeated, so a lost response does no harm.
pub(super) fn judge(doing: &str, err: EtcdError) -> Attempt {
    match err {
        EtcdError::LearnerNotReady
        | EtcdError::NotALearner
        | EtcdError::MemberNotFound
        | EtcdError::NotLeader
        | EtcdError::BadTransferee
        | EtcdError::LeaderChanged
        | EtcdError::UnhealthyCluster
        | EtcdError::NoLeader { .. }
        | EtcdError::Deadline { .. }
        | EtcdError::Broken { .. }
        | EtcdError::Unreachable { .. } => Attempt::Again(shown::line(&shown::chain(&err))),
        _ => Attempt::Final(ActionError::etcd(doing)(err)),
    }
}
