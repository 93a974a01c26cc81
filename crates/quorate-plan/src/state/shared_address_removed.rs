//! The host cannot hold the shared address.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, observation::HostFacts, primitives::seen::Missing};

/// This host can no longer take over the shared address: another host holds it. This host has no redirection for the address, and runs no load
/// balancer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SharedAddressRemoved {}

impl EndState for SharedAddressRemoved {
    fn sentence(&self) -> String {
        "host no longer shares the address and runs no load balancer".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::LoadBalancer,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        still_shares(found, seen.host(on)?)
    }
}

/// Adds everything that the host still has for a shared address.
pub(super) fn still_shares(found: &mut Differences, facts: &HostFacts) -> Result<(), Missing> {
    if let Some(share) = &facts.sharing.get()?.share {
        found.note(format_args!("share of {}", share.address), "none", "there");
    }
    if let Some(balancer) = facts.balancer.get()? {
        found.note(
            "load balancer",
            "none",
            format_args!("on {}", balancer.listen),
        );
    }
    Ok(())
}
