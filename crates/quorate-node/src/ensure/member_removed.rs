//! Ensures that etcd does not list a member, and has no alarm for it. This host's voter, which stays, removes it. The member must match by ID and by
//! peer URLs: if an ID was misread or the list has changed, no member is removed.
//!
//! etcd keeps the alarms of a removed member, and continues to refuse writes because of them. So they are disarmed right after the removal.

use std::collections::BTreeSet;

use quorate_etcd::{Alarm, Client, Member};
use quorate_plan::{MemberId, Permit, state};

use super::{
    ANSWER_WITHIN, Act, Attempt, Work,
    members::{agreed, judge},
    required,
};
use crate::{error::ActionError, kubernetes::clients};

impl Act for state::MemberRemoved {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        let client = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        remove(work, &client, permit, self).await
    }
}

pub(super) async fn remove(
    work: &Work<'_>,
    client: &Client,
    permit: Option<Permit>,
    state: &state::MemberRemoved,
) -> Result<(), ActionError> {
    required(state, permit)?;
    work.retry("etcd to agree to the removal", || async {
        attempt(client, state.member, &state.peer_urls).await
    })
    .await
}

async fn attempt(
    client: &Client,
    member: MemberId,
    peer_urls: &BTreeSet<String>,
) -> Result<(), Attempt> {
    let status = client
        .status(ANSWER_WITHIN)
        .await
        .map_err(|err| judge("this member's status", err))?;
    if status.member_id.0 == member.0 {
        // The member would end while it sends its response, and the caller could not know whether it was removed.
        return Err(Attempt::Final(ActionError::new(
            format!("etcd member {member} cannot remove itself"),
            "plan again: a remaining member has to remove it",
        )));
    }
    // Read the alarms before the members: an alarm of a member that is not in the list then belongs to a removed one.
    let alarms = client
        .alarms(ANSWER_WITHIN)
        .await
        .map_err(|err| judge("the alarms", err))?;
    let members = agreed(client).await?;
    let Some(there) = members.iter().find(|there| there.id.0 == member.0) else {
        return disarm(client, &alarms, &members).await;
    };
    if !matches(there, peer_urls) {
        return Err(Attempt::Final(ActionError::new(
            format!(
                "etcd member {member} is at {}, not at {}",
                there.peer_urls.join(", "),
                list(peer_urls)
            ),
            "plan again, and look at `quorate status` first: the members have changed",
        )));
    }
    match client.member_remove(there.id, ANSWER_WITHIN).await {
        // Read the list again: it shows the result, even if the response was lost.
        Ok(_) => Err(Attempt::Again("removed, still listed".into())),
        Err(err) => Err(judge("removing a member", err)),
    }
}

/// Disarms the alarms of members that are not in the list. An alarm of member 0 belongs to the cluster.
async fn disarm(client: &Client, alarms: &[Alarm], members: &[Member]) -> Result<(), Attempt> {
    let has_left = |alarm: &&Alarm| {
        let there = members.iter().any(|member| member.id == alarm.member);
        alarm.member.0 != 0 && !there
    };
    let mut left = alarms.iter().filter(has_left).peekable();
    if left.peek().is_none() {
        return Ok(());
    }
    for alarm in left {
        client
            .alarm_disarm(*alarm, ANSWER_WITHIN)
            .await
            .map_err(|err| judge("disarming the alarms of a removed member", err))?;
    }
    // Read the alarms again, like the members.
    Err(Attempt::Again("disarmed, still raised".into()))
}

fn matches(member: &Member, peer_urls: &BTreeSet<String>) -> bool {
    member.peer_urls.iter().collect::<BTreeSet<_>>() == peer_urls.iter().collect()
}

fn list(urls: &BTreeSet<String>) -> String {
    urls.iter().cloned().collect::<Vec<_>>().join(", ")
}
