//! Ensures that keepalived is installed, if necessary from the distribution's package. Quorate does not hold or configure it yet, and the package's
//! own unit does nothing without a configuration.

use super::{Act, Work, packages};
use crate::{error::ActionError, system::command::installed};
use quorate_plan::{Permit, state};

impl Act for state::Keepalived {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        if installed(work.paths, "keepalived") {
            return Ok(());
        }
        if packages::Format::of(work.paths).is_none() {
            return Err(ActionError::new(
                "this host has no keepalived, and neither `apt-get` nor `dnf` to install it",
                "install keepalived there, or use separate load balancer hosts: `balancer: { on: hosts }`",
            ));
        }
        packages::of_the_distribution(work, "keepalived").await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn one_that_is_there_is_enough_and_where_none_can_be_had_it_is_said() {
        let machine = testing::machine();
        let ensure = async || {
            testing::with_work_async(&machine, "cp-1", async |work| {
                state::Keepalived {}.act(work, None).await
            })
            .await
        };
        let err = ensure().await.unwrap_err().to_string();
        assert!(
            err.contains("keepalived") && err.contains("neither"),
            "{err}"
        );
        machine.write("/usr/sbin/keepalived", "");
        ensure().await.unwrap();
    }
}
