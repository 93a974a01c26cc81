//! Adds the cluster's rules to firewalld or ufw.

use quorate_plan::{Permit, state};

use super::{Act, Work};
use crate::{
    error::ActionError,
    facts::system::{self, OPENED, Opened},
    system::{command::Command, durable},
};

impl Act for state::PortsOpened {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let Some(firewall) = system::firewall(work.paths)? else {
            return Ok(());
        };
        work.tools
            .run(
                Command::new("sh", work.patience)
                    .arg("-ec")
                    .arg(self.commands(firewall)),
            )
            .await?;
        let opened = Opened {
            rules: self.digest(firewall),
            saved: system::saved_rules(work.paths),
        };
        Ok(durable::write_json(&work.paths.state(OPENED), &opened)?)
    }
}
