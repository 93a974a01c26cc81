//! Ensures that the joining host's learner is a voter. This host's voter promotes it.
//!
//! etcd promotes a learner that was in sync once, even if it is dead now. In a cluster with two voters, a dead one costs the quorum. So this module
//! checks the learner itself right before every promotion.

use std::time::Instant;

use quorate_etcd::{Client, Member, MemberId, Status};
use quorate_plan::{Permit, state};
use tokio::time::sleep;

use super::{
    ANSWER_WITHIN, Act, Attempt, POLL, Work,
    members::{agreed, by_peer_url, judge},
    required,
};
use crate::{
    error::ActionError,
    kubernetes::clients,
    system::{paths::Paths, shown},
};

/// A key that is never written. Deleting it adds an entry to the log without changing anything.
const NOTHING: &[u8] = b"quorate/nothing";

impl Act for state::Voter {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        required(self, permit)?;
        let joining_node = &self.joining_node;
        let client = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        let url = joining_node.peer_url();
        work.retry("the learner to catch up and be promoted", || {
            promote(work.paths, &client, &url)
        })
        .await
    }
}

async fn promote(paths: &Paths, client: &Client, url: &str) -> Result<(), Attempt> {
    let members = agreed(client).await?;
    let member = by_peer_url(&members, url).ok_or_else(|| {
        Attempt::Final(ActionError::new(
            format!("etcd has no learner for {url}"),
            "run `quorate apply` again: the learner is added first",
        ))
    })?;
    if !member.is_learner {
        return Ok(());
    }
    if !member.has_started() {
        return Err(Attempt::Again(format!(
            "member {} ({url}) has not started",
            member.id
        )));
    }
    takes_part(paths, client, member).await?;
    match client.member_promote(member.id, ANSWER_WITHIN).await {
        // Read the list again: it shows the result, even if the response was lost.
        Ok(_) => Err(Attempt::Again("promoted, not listed as a voter yet".into())),
        Err(err) => Err(judge("promoting the learner", err)),
    }
}

/// Checks that the learner takes part now: it must have an entry that did not exist a moment ago.
async fn takes_part(paths: &Paths, own: &Client, learner: &Member) -> Result<(), Attempt> {
    own.delete(NOTHING, ANSWER_WITHIN)
        .await
        .map_err(|err| judge("one more entry for the learner", err))?;
    let here = own
        .status(ANSWER_WITHIN)
        .await
        .map_err(|err| judge("this member's status", err))?;
    let mut said = Vec::new();
    for url in &learner.client_urls {
        let client = clients::etcd(paths, url).map_err(Attempt::Final)?;
        match has_it(&client, &here, learner.id).await {
            Ok(()) => return Ok(()),
            Err(seen) => said.push(format!("{url}: {seen}")),
        }
    }
    let said = if said.is_empty() {
        "it reports no address".to_owned()
    } else {
        said.join("; ")
    };
    Err(Attempt::Again(shown::line(&format!(
        "learner {}: {said}",
        learner.id
    ))))
}

/// Waits until the learner has the entry, for at most the time of one response.
async fn has_it(client: &Client, here: &Status, learner: MemberId) -> Result<(), String> {
    let asked = Instant::now();
    loop {
        let seen = match client.status(ANSWER_WITHIN).await {
            Ok(there) => match follows(here, &there, learner) {
                Ok(()) => return Ok(()),
                Err(seen) => seen,
            },
            Err(err) => return Err(shown::chain(&err)),
        };
        if asked.elapsed() >= ANSWER_WITHIN {
            return Err(seen);
        }
        sleep(POLL).await;
    }
}

/// Checks that the status `there` belongs to the learner, and that the learner has everything that was committed `here`.
///
/// It is not enough that the status contains the leader: a disconnected learner starts no election, and keeps reporting the last leader.
fn follows(here: &Status, there: &Status, learner: MemberId) -> Result<(), String> {
    let differ = |what: &str, expected: String, seen: String| {
        Err(format!("{what}: expected {expected}, found {seen}"))
    };
    let named = |leader: Option<MemberId>| leader.map_or("none".to_owned(), |id| id.to_string());
    if there.member_id != learner {
        return differ("member", learner.to_string(), there.member_id.to_string());
    }
    if there.cluster_id != here.cluster_id {
        return differ(
            "cluster",
            here.cluster_id.to_string(),
            there.cluster_id.to_string(),
        );
    }
    if here.leader.is_none() || there.leader != here.leader {
        return differ("leader", named(here.leader), named(there.leader));
    }
    if there.raft_index < here.raft_index {
        return differ(
            "log",
            format!("up to {}", here.raft_index),
            format!("up to {}", there.raft_index),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_etcd::ClusterId;

    use super::*;

    fn status(member: u64, leader: Option<u64>, index: u64) -> Status {
        Status {
            member_id: MemberId(member),
            cluster_id: ClusterId(9),
            revision: 1,
            version: "3.6.6".into(),
            storage_version: "3.6.0".into(),
            db_size: 0,
            db_size_in_use: 0,
            db_size_quota: 0,
            leader: leader.map(MemberId),
            raft_index: index,
            raft_applied_index: index,
            raft_term: 2,
            errors: Vec::new(),
            is_learner: member == 2,
        }
    }

    #[test]
    fn a_learner_takes_part_when_it_has_what_was_agreed_upon_now() {
        let here = status(1, Some(1), 100);
        let check = |there: Status| follows(&here, &there, MemberId(2));
        assert_eq!(check(status(2, Some(1), 100)), Ok(()));
        assert_eq!(
            check(status(2, Some(1), 117)),
            Ok(()),
            "the log went on meanwhile"
        );
        // A learner that is disconnected from its peers still reports its last leader.
        assert_eq!(
            check(status(2, Some(1), 99)),
            Err("log: expected up to 100, found up to 99".into())
        );
        for leader in [None, Some(3)] {
            let seen = check(status(2, leader, 100)).unwrap_err();
            assert!(seen.starts_with("leader: expected 1, found"), "{seen}");
        }
        // Another member has its address, or a member with the same ID belongs to another cluster.
        assert!(check(status(3, Some(1), 100)).is_err());
        let outsider = Status {
            cluster_id: ClusterId(8),
            ..status(2, Some(1), 100)
        };
        assert!(check(outsider).unwrap_err().starts_with("cluster"));
        // This cluster has no leader, so nothing can have been committed.
        let lost = status(1, None, 100);
        assert!(follows(&lost, &status(2, None, 100), MemberId(2)).is_err());
    }
}
