//! Chooses the `quorate` binary for a host.

use super::Observation;
use crate::{Intent, NodeName};

impl Intent {
    /// The hash of the binary for a host's processor. Local hosts, which may not exist yet, have only one.
    pub fn binary_for(&self, node: &NodeName, seen: &Observation) -> &str {
        let machine = seen.host(node).and_then(|facts| facts.machine.get()).ok();
        machine
            .and_then(|machine| self.binaries.get(&machine.arch))
            .unwrap_or(&self.binary)
    }
}
