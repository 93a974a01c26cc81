//! Runs an operator's command as a transient systemd unit, so that its output is in the host's journal and its children end with it.

use std::time::Duration;

use quorate_plan::{Goal, Permit, intent::HostCommand, state};

use super::{Act, TOOL_WITHIN, Work, required};
use crate::{
    error::ActionError,
    facts::maintenance::COMPLETED,
    system::{command::Command, durable},
};

const UNIT: &str = "quorate-maintenance";

/// Has the ID of the running command. A request is repeated after a lost connection, and a command that reboots the host must not run again then.
const BEGUN: &str = "maintenance-begun";

impl Act for state::Maintained {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        if self.votes {
            required(self, permit)?;
        }
        let (command, begun) = (&self.command, work.paths.state(BEGUN));
        // A saved plan or a lock may have a command that no command line has checked.
        HostCommand::check(&command.words).map_err(|_| {
            ActionError::new(
                "the command does not begin with a program",
                "the node stays drained: run `quorate maintain` with `sh -c` before the command",
            )
        })?;
        let rebooted = || {
            ActionError::new(
                "the host went down while the command ran",
                "check the host; use --reboot instead of a command that reboots",
            )
        };
        if durable::read_text(&begun)?.as_ref() == Some(&command.id) {
            durable::remove(&begun)?;
            return Err(rebooted());
        }
        durable::write(&begun, command.id.as_bytes(), 0o600)?;
        let run = Command::new(
            "systemd-run",
            Duration::from_secs(command.timeout_s) + TOOL_WITHIN,
        )
        .args([
            "--collect",
            "--quiet",
            "--unit",
            UNIT,
            "--service-type=oneshot",
            "--property=User=root",
            "--setenv=DEBIAN_FRONTEND=noninteractive",
        ])
        .arg(format!("--property=TimeoutStartSec={}", command.timeout_s))
        .args(["--", "env", "--"])
        // systemd would expand variables.
        .args(command.words.iter().map(|word| word.replace('$', "$$")));
        let ran = work.tools.run(run).await;
        let system = Command::new("systemctl", TOOL_WITHIN).args([
            "show",
            "--value",
            "--property=SystemState",
        ]);
        if work.tools.run(system).await?.text()?.trim() == "stopping" {
            return Err(rebooted());
        }
        if ran.is_err() {
            // Its output stays on the host, because it may contain anything.
            durable::remove(&begun)?;
            return Err(ActionError::new(
                format!(
                    "the command failed, or did not end within {} s",
                    command.timeout_s
                ),
                format!(
                    "the node stays drained, and `journalctl -u {UNIT}` on it shows the output"
                ),
            ));
        }
        let reboots = matches!(work.claim.intent.goal, Goal::Maintain { reboot: true, .. });
        if !reboots && let Err(error) = super::kubelet::reports_again(work).await {
            durable::remove(&begun)?;
            return Err(error);
        }
        Ok(durable::rename(&begun, &work.paths.state(COMPLETED))?)
    }
}
