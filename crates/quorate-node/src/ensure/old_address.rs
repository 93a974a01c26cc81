//! Ensures that the rule for clients of this control-plane node's old address is active, now and after every boot, or that it is removed. Clients
//! used that address before the endpoint existed.

use quorate_plan::{Permit, state};

use super::{Act, Work};
use crate::{error::ActionError, network::old_address};

impl Act for state::OldAddress {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let rule = self.rule.as_ref();
        match rule {
            Some(rule) => old_address::set(work.paths, work.tools, rule).await,
            None => old_address::lift(work.paths, work.tools).await,
        }
    }
}
