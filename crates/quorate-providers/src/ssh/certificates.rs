//! Asks a host about its certificates.

use std::time::Duration;

use quorate_plan::{
    NodeName,
    control_plane::certificates::{Question, Reply},
    protocol::wire::{Answer, Call},
};

use super::{Handled, HostError, Purpose, SshHosts, failed};

/// Time limit for the reply. This is the first call to the host, so it may include the upload of the binary.
const REPLY_MAX: Duration = Duration::from_secs(600);

impl SshHosts {
    pub(super) async fn ask_about_certificates(
        &self,
        on: &NodeName,
        question: &Question,
    ) -> Result<Reply, HostError> {
        let call = Call::Certificates(question.clone());
        let mut on_answer = |answer| match answer {
            Answer::Certificates(reply) => Handled::End(Ok(reply)),
            Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
            _ => Handled::Strange("a reply about certificates"),
        };
        self.request(on, Purpose::Look, &call, REPLY_MAX, &mut on_answer)
            .await
    }
}
