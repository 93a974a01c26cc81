//! The network lets the host take the shared address.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer};

/// This host has held the shared address for a moment, and another one has answered it there. Most clouds only deliver the addresses that they assigned.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AddressTested {
    /// This host.
    pub node: Peer,
    /// The shared address.
    pub address: IpAddr,
    /// The addresses of the other control-plane nodes.
    pub peers: BTreeSet<IpAddr>,
}

impl EndState for AddressTested {
    fn sentence(&self) -> String {
        format!("the network delivers {} to this host", self.address)
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::Prepare,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if seen
            .host(on)?
            .system()?
            .is_some_and(|system| system.tested_address != Some(self.address))
        {
            found.note(self.address, "tested", "not tested");
        }
        Ok(())
    }
}
