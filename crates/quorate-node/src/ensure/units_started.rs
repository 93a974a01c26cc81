//! Starts the units of a node, and makes them start at boot. The drop-ins of the empty-data guard and of a restore still apply.

use quorate_plan::{Permit, derived::next_boot, state};

use super::{Act, Work};
use crate::error::ActionError;

impl Act for state::UnitsStarted {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let facts = work.seen.host(work.node)?;
        for unit in next_boot::disabled_units(facts)? {
            work.systemctl(&["enable", unit]).await?;
        }
        for unit in next_boot::stopped_units(facts) {
            work.systemctl(&["start", unit]).await?;
        }
        Ok(())
    }
}
