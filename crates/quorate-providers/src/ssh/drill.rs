//! The requests of a drill.

use std::time::Duration;

use quorate_base::timeouts::scaled;
use quorate_exec::DrillHosts;
use quorate_plan::{
    NodeName,
    drill::{DrillCall, DrillReply},
    protocol::wire::{Answer, Call},
};

use super::{Handled, HostError, Purpose, SshHosts, failed};

/// Time limit for a reply. Before an injection, the host observes itself.
const REPLY_MAX: Duration = Duration::from_secs(90);

impl DrillHosts for SshHosts {
    async fn drill(&self, on: &NodeName, call: DrillCall) -> Result<DrillReply, HostError> {
        // Questions may be cancelled, which closes their channel. The other one holds the lock.
        let purpose = match call {
            DrillCall::Inject(_) | DrillCall::Revert(_) => Purpose::Act,
            DrillCall::Leader | DrillCall::Dns(_) | DrillCall::Certificate => Purpose::Look,
        };
        let mut on_answer = |answer| match answer {
            Answer::Drill(reply) => Handled::End(Ok(reply)),
            Answer::Refused(refusal) => Handled::End(Err(HostError::Refused {
                node: on.clone(),
                refusal,
            })),
            Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
            _ => Handled::Strange("a reply in a drill"),
        };
        self.request(
            on,
            purpose,
            &Call::Drill(call),
            scaled(REPLY_MAX),
            &mut on_answer,
        )
        .await
    }

    async fn disconnect(&self, on: &NodeName) {
        self.forget(on).await;
    }
}
