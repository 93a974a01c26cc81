//! Holds back the writes of all API servers while etcd's leadership moves, because etcd would drop them. The leader's host calls [`around`], and the
//! operator's machine lets each follower's host call [`stand_by`]. `docs/contributing/design/etcd-rules.md` has the reasons.
//!
//! The hosts agree on the moment through keys in etcd. A follower writes its key to show that it stands by. The leader writes its own as the signal.
//! Each follower then holds requests back, and writes its key again. No safety depends on this: the leadership also moves if a host does not take part.

use std::time::Duration;

use quorate_etcd::{Client, EtcdError, Member, MemberId};
use tokio::time::{sleep, timeout};

use super::{ANSWER_WITHIN, Work, api_server};
use crate::{
    error::ActionError,
    kubernetes::clients,
    system::{command::Tools, paths::Paths, shown},
};

/// Each member has a key below this prefix.
const PREFIX: &str = "/quorate/leader-transfer/";

/// How long a follower waits for the signal. The leader's host first observes itself and asks the guard.
const SIGNAL_WITHIN: Duration = Duration::from_secs(6);

/// How long the leader waits for followers to stand by. In a play, none does.
const STANDBY_WITHIN: Duration = Duration::from_secs(2);

/// How long the leader waits for their holds, while others may hold already.
const HOLDS_WITHIN: Duration = Duration::from_millis(700);

/// How long a follower holds requests back if the leadership does not move.
const MOVE_WITHIN: Duration = Duration::from_millis(1500);

/// TCP repeats a held request after 0.2 s, and then only after 0.6 s. So the whole exchange should end before the first of them. Asking more often
/// would slow the members down.
const POLL: Duration = Duration::from_millis(8);

/// How often a follower that stands by checks whether the leadership has moved without a signal.
const STANDBY_POLL: Duration = Duration::from_millis(100);

/// Runs `transfer` on the leader's host, while this host and the followers that stand by hold requests back. `direct` is from [`past_the_hold`].
pub(super) async fn around(
    work: &Work<'_>,
    direct: &Client,
    leader: MemberId,
    followers: &[&Member],
    transfer: impl Future<Output = Result<(), EtcdError>>,
) -> Result<(), EtcdError> {
    let ids: Vec<MemberId> = followers.iter().map(|member| member.id).collect();
    let ready = standing_by(direct, &ids).await;
    let (held, holding) = tokio::join!(
        api_server::hold_etcd_requests(work.tools),
        signal(direct, leader, &ready)
    );
    // etcd only responds at its next tick.
    let result = tokio::select! {
        result = transfer => result,
        () = has_moved(direct, leader, POLL) => Ok(()),
    };
    match held {
        Ok(()) => api_server::release(work.tools).await,
        Err(error) => work.progress.say(format!(
            "some writes may have failed, because nft cannot hold them back: {error}"
        )),
    }
    for follower in followers.iter().filter(|one| !holding.contains(&one.id)) {
        let name = &follower.name;
        (work.progress).say(format!("{name} did not hold its writes back"));
    }
    let _ = direct.delete_prefix(PREFIX.as_bytes(), ANSWER_WITHIN).await;
    result
}

/// Waits on a follower's host for the signal of this leader, and holds requests back until another member leads.
///
/// # Errors
/// If this host cannot take part.
pub(crate) async fn stand_by(
    paths: &Paths,
    leader: quorate_plan::MemberId,
) -> Result<(), ActionError> {
    let leader = MemberId(leader.0);
    let cannot = |why: String| {
        ActionError::because(
            "cannot hold writes back",
            why,
            "clients repeat failed writes",
        )
    };
    let of_etcd = |error: EtcdError| cannot(shown::chain(&error));
    let local = clients::etcd(paths, clients::LOCAL_ETCD)?;
    let status = local.status(ANSWER_WITHIN).await.map_err(of_etcd)?;
    let members = local.members(false, ANSWER_WITHIN).await.map_err(of_etcd)?;
    let own = members.iter().find(|one| one.id == status.member_id);
    let direct = past_the_hold(paths, own).await;
    let direct = direct.ok_or_else(|| cannot("etcd only serves clients on loopback".into()))?;
    let (own, tools) = (status.member_id, Tools::default());
    let mut result = Ok(());
    if is_signalled(&direct, own, leader).await.map_err(of_etcd)? {
        result = api_server::hold_etcd_requests(&tools).await.map_err(cannot);
        if result.is_ok() {
            confirm(&direct, own, leader).await;
            api_server::release(&tools).await;
        }
    }
    let _ = direct.delete(&key(own), ANSWER_WITHIN).await;
    result
}

/// A connected client for this host's member, at another address than the API server uses. `None`: there is none, so nothing can be held back.
pub(super) async fn past_the_hold(paths: &Paths, own: Option<&Member>) -> Option<Client> {
    let own = own?;
    let is_loopback = |url: &str| url.contains("//127.") || url.contains("//localhost:");
    let url = own.client_urls.iter().find(|url| !is_loopback(url))?;
    let client = clients::etcd(paths, url).ok()?;
    let status = client.status(ANSWER_WITHIN).await.ok()?;
    (status.member_id == own.id).then_some(client)
}

fn key(member: MemberId) -> Vec<u8> {
    format!("{PREFIX}{member}").into_bytes()
}

/// The members whose keys are newer than `revision`, once that is all of them or the time is up.
async fn have_written(
    etcd: &Client,
    members: &[MemberId],
    revision: i64,
    within: Duration,
) -> Vec<MemberId> {
    let mut found = Vec::new();
    let all = async {
        while found.len() < members.len() {
            sleep(POLL).await;
            for member in members {
                if !found.contains(member) && has_written(etcd, *member, revision).await {
                    found.push(*member);
                }
            }
        }
    };
    let _ = timeout(within, all).await;
    found
}

async fn has_written(etcd: &Client, member: MemberId, revision: i64) -> bool {
    let entry = etcd.get_local(&key(member), ANSWER_WITHIN).await;
    matches!(entry, Ok(Some(entry)) if entry.mod_revision > revision)
}

/// The followers that stand by.
async fn standing_by(etcd: &Client, followers: &[MemberId]) -> Vec<MemberId> {
    have_written(etcd, followers, 0, STANDBY_WITHIN).await
}

/// Gives the signal, and returns the followers that hold requests back. Each has proposed its earlier writes before its key, so they are committed.
async fn signal(etcd: &Client, leader: MemberId, ready: &[MemberId]) -> Vec<MemberId> {
    match etcd.put(&key(leader), b"", HOLDS_WITHIN).await {
        Ok(revision) => have_written(etcd, ready, revision, HOLDS_WITHIN).await,
        Err(_) => Vec::new(),
    }
}

/// Shows that this follower stands by, and waits for the signal. `false`: it has not come, or another member leads already.
async fn is_signalled(etcd: &Client, own: MemberId, leader: MemberId) -> Result<bool, EtcdError> {
    let revision = etcd.put(&key(own), b"", ANSWER_WITHIN).await?;
    let signal = [leader];
    Ok(tokio::select! {
        found = have_written(etcd, &signal, revision, SIGNAL_WITHIN) => !found.is_empty(),
        () = has_moved(etcd, leader, STANDBY_POLL) => false,
    })
}

/// Shows that this follower holds requests back, and waits for another leader.
async fn confirm(etcd: &Client, own: MemberId, leader: MemberId) {
    // If the leader no longer waits for this write, it may be lost itself.
    let written = async {
        let _ = etcd.put(&key(own), b"", MOVE_WITHIN).await;
        std::future::pending().await
    };
    tokio::select! {
        () = written => {}
        _ = timeout(MOVE_WITHIN, has_moved(etcd, leader, POLL)) => {}
    }
}

/// Waits until this member knows another leader.
async fn has_moved(etcd: &Client, old: MemberId, pause: Duration) {
    loop {
        let status = etcd.status(ANSWER_WITHIN).await;
        if status.is_ok_and(|status| status.leader.is_some_and(|leader| leader != old)) {
            return;
        }
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::Mutex;

    use super::*;
    use crate::lab::{Lab, SOON};

    /// Each follower has a client that writes without a pause. A lock takes the place of nftables.
    #[tokio::test(flavor = "multi_thread")]
    async fn followers_lose_no_write_while_the_leadership_moves() {
        let Some(mut lab) = Lab::new() else { return };
        let all = [1, 2, 3];
        lab.bootstrap(&all, &[]).await;
        for (from, to, other) in [(1, 2, 3), (2, 3, 1), (3, 1, 2)] {
            lab.lead(from, &all).await;
            let id = async |n| lab.client(n).status(SOON).await.unwrap().member_id;
            let (leader, followers) = (id(from).await, [id(to).await, id(other).await]);
            let follow = async |n, own| {
                let (etcd, hold, is_over) = (lab.client(n), Mutex::new(()), Cell::new(false));
                let writes = async {
                    while !is_over.get() {
                        let _passes = hold.lock().await;
                        etcd.put(b"load", b"", SOON).await.expect("it is written");
                    }
                };
                let holds = async {
                    assert!(is_signalled(&etcd, own, leader).await.unwrap());
                    let _held = hold.lock().await;
                    confirm(&etcd, own, leader).await;
                    is_over.set(true);
                };
                tokio::join!(writes, holds);
            };
            let leads = async {
                let etcd = lab.client(from);
                let ready = standing_by(&etcd, &followers).await;
                assert_eq!(signal(&etcd, leader, &ready).await.len(), 2);
                etcd.move_leader(followers[0], SOON).await.unwrap();
                etcd.delete_prefix(PREFIX.as_bytes(), SOON).await.unwrap();
            };
            tokio::join!(follow(to, followers[0]), follow(other, followers[1]), leads);
            assert_eq!(lab.leader(&all).await, to);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn keys_of_a_killed_transfer_are_no_signal_and_no_hold() {
        let Some(mut lab) = Lab::new() else { return };
        let all = [1, 2, 3];
        lab.bootstrap(&all, &[]).await;
        lab.lead(1, &all).await;
        let (one, two) = (lab.client(1), lab.client(2));
        let leader = one.status(SOON).await.unwrap().member_id;
        let follower = two.status(SOON).await.unwrap().member_id;
        two.put(&key(follower), b"", SOON).await.unwrap();
        assert_eq!(signal(&one, leader, &[follower]).await, []);

        one.move_leader(follower, SOON).await.unwrap();
        assert!(!is_signalled(&two, follower, leader).await.unwrap());
    }
}
