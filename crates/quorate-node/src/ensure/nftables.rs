//! Installs `nft`. The package's own unit, which would delete all rules, stays disabled.

use quorate_plan::{Permit, state};

use super::{Act, Work, packages};
use crate::{
    error::ActionError,
    facts::system::NFT_UNAVAILABLE,
    system::{durable, shown},
};

impl Act for state::Nftables {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        match packages::of_the_distribution(work, "nftables").await {
            Err(error) if !self.required => {
                work.progress.say(format!(
                    "without nftables, requests can fail during maintenance: {}",
                    shown::chain(&error)
                ));
                Ok(durable::write(
                    &work.paths.run(NFT_UNAVAILABLE),
                    b"",
                    0o600,
                )?)
            }
            result => result,
        }
    }
}
