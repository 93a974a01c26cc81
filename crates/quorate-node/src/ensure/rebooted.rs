//! Reboots this host. The connection to the operator's machine is lost meanwhile, and the new boot ID shows that the end state is reached.

use quorate_plan::{Permit, state};

use super::{Act, TOOL_WITHIN, Work, api_server, required};
use crate::{
    error::ActionError,
    system::{command::Command, durable, shown},
};

impl Act for state::Rebooted {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        if self.votes {
            required(self, permit)?;
        }
        let boot = work.paths.at("/proc/sys/kernel/random/boot_id");
        let now = durable::read_text(&boot)?.unwrap_or_default();
        if now.trim() != self.boot {
            return Ok(());
        }
        // systemd would stop it together with its etcd. A reboot must work without containerd, too.
        if self.votes
            && let Err(error) = api_server::stop(work).await
        {
            work.progress.say(format!(
                "the API server's clients may notice the reboot: {}",
                shown::chain(&error)
            ));
        }
        work.progress.say("rebooting");
        work.tools
            .run(Command::new("systemctl", TOOL_WITHIN).arg("reboot"))
            .await?;
        // The reboot ends this process.
        work.wait("the host to reboot", || async {
            Err("it still stops its services".to_owned())
        })
        .await
    }
}
