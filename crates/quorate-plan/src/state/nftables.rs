//! nftables is installed.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, observation::Nft};

/// `nft` is installed from the distribution's packages.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Nftables {
    /// A shared address needs it. Otherwise it only holds requests back during maintenance, and a host without a repository does without.
    pub required: bool,
}

impl EndState for Nftables {
    fn sentence(&self) -> String {
        match self.required {
            true => "nftables is installed",
            false => "nftables is installed, if a repository offers it",
        }
        .to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // An automatic upgrade of the system may hold the package manager's lock first.
            limit_s: 900,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::Prepare,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let nft = seen
            .host(on)?
            .system()?
            .map(|system| system.nft)
            .unwrap_or_default();
        if nft == Nft::Missing || (nft == Nft::Unavailable && self.required) {
            found.note("nftables", "installed", "not installed");
        }
        Ok(())
    }
}
