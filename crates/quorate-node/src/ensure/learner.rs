//! Ensures that etcd has a learner for the joining host. This host's voter adds it.

use quorate_etcd::Client;
use quorate_plan::{MemberId, Permit, Refusal, state};

use super::{
    ANSWER_WITHIN, Act, Attempt, Work,
    members::{agreed, by_peer_url, judge},
    required,
};
use crate::{error::ActionError, kubernetes::clients};

impl Act for state::Learner {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        required(self, permit)?;
        let joining_node = &self.joining_node;
        let client = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        let url = joining_node.peer_url();
        work.retry("etcd to accept a learner", || add(&client, &url))
            .await
    }
}

async fn add(client: &Client, url: &str) -> Result<(), Attempt> {
    let members = agreed(client).await?;
    if by_peer_url(&members, url).is_some() {
        return Ok(());
    }
    if let Some(other) = members.iter().find(|member| member.is_learner) {
        let refusal = Refusal::LearnerPresent {
            member: MemberId(other.id.0),
            peer_urls: other.peer_urls.iter().cloned().collect(),
            command: None,
        };
        return Err(Attempt::Final(refusal.into()));
    }
    match client.member_add_learner(url, ANSWER_WITHIN).await {
        Ok(_) => Ok(()),
        Err(err) => Err(judge("adding a learner", err)),
    }
}
