//! An operator's command has run on the host.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, intent::HostCommand, kubeadm::Peer};

/// The command has succeeded on this host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Maintained {
    /// This host.
    pub node: Peer,
    /// Whether an etcd member on it votes together with others.
    pub votes: bool,
    /// The command.
    pub command: HostCommand,
}

impl EndState for Maintained {
    fn sentence(&self) -> String {
        format!("the host has run `{}`", self.command)
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // The kubelet has to report afterwards.
            limit_s: self.command.timeout_s + 300,
            change: Needed::to_interrupt(&self.node, self.votes),
            host: Some(&self.node),
            interruption: Interruption::Pods,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if seen.host(on)?.maintenance.get()?.completed.as_ref() != Some(&self.command.id) {
            found.note("the command", "completed", "not completed");
        }
        Ok(())
    }
}
