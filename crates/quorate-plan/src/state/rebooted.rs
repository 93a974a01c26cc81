//! The host has booted again.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer};

/// The host has booted since it had this boot ID.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rebooted {
    /// This host.
    pub node: Peer,
    /// The boot ID that it had when the operator asked for the reboot.
    pub boot: String,
    /// Whether an etcd member on it votes together with others.
    pub votes: bool,
}

impl EndState for Rebooted {
    fn sentence(&self) -> String {
        "the host has booted again".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // Some servers test their memory and disks for several minutes.
            limit_s: 1200,
            change: Needed::to_interrupt(&self.node, self.votes),
            host: Some(&self.node),
            interruption: Interruption::Pods,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if seen.host(on)?.machine.get()?.boot_id == self.boot {
            found.note("boot", "a new one", "still the same");
        }
        Ok(())
    }
}
