//! Chooses the `quorate` binary for a host.

use super::Observation;
use crate::{Intent, NodeName};

impl Intent {
    /// The hash of the binary for a host's processor. A local host that does not exist yet has the operator's.
    pub fn binary_for(&self, node: &NodeName, seen: &Observation) -> &str {
        let machine = seen.host(node).and_then(|facts| facts.machine.get()).ok();
        machine
            .and_then(|machine| self.binaries.get(&machine.arch))
            .unwrap_or(&self.binary)
    }
}
