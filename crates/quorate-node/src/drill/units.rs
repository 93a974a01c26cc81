//! The transient systemd units of a drill.

use std::time::Duration;

use super::{run, verify};
use crate::{
    error::ActionError,
    system::{durable, paths::Paths},
};

pub(super) const TIMER: &str = "quorate-drill-revert.timer";
pub(super) const LOAD: &str = "quorate-drill-load.service";

pub(super) async fn property(unit: &str, name: &str) -> Result<String, ActionError> {
    run("systemctl", &["show", "--value", "--property", name, unit]).await
}

pub(super) async fn is_stopped(unit: &str) -> Result<bool, ActionError> {
    Ok(matches!(
        &*property(unit, "ActiveState").await?,
        "inactive" | "failed"
    ))
}

/// Returns whether it was stopped. A unit that systemd is about to restart is not.
pub(super) async fn start_if_stopped(unit: &str) -> Result<bool, ActionError> {
    let is_stopped = is_stopped(unit).await?;
    if is_stopped {
        run("systemctl", &["start", unit]).await?;
    }
    Ok(is_stopped)
}

/// Stops a unit, which may not exist.
pub(super) async fn stop(unit: &str) -> Result<(), ActionError> {
    match run("systemctl", &["stop", unit]).await {
        Err(error) if !is_stopped(unit).await? => Err(error),
        _ => Ok(()),
    }
}

async fn transient(options: &[&str], command: &[&str]) -> Result<(), ActionError> {
    run(
        "systemd-run",
        &[&["--quiet", "--collect"], options, command].concat(),
    )
    .await
    .map(drop)
}

/// Proves that systemd can run the revert, while there is nothing to revert.
pub(super) async fn rehearse(program: &str) -> Result<(), ActionError> {
    // `--wait` would need D-Bus. The start of this type of unit ends with its program.
    transient(
        &["--property=Type=oneshot"],
        &[program, "node", "revert-fault"],
    )
    .await
}

/// Starts the timer, and confirms that it waits.
pub(super) async fn arm(program: &str, after: Duration) -> Result<(), ActionError> {
    let options = [
        "--unit",
        TIMER,
        &format!("--on-active={}ms", after.as_millis()),
        "--timer-property=AccuracySec=1s",
        "--property=Restart=on-failure",
        "--property=RestartSec=3s",
        "--description=Reverts the fault of a Quorate drill",
    ];
    transient(&options, &[program, "node", "revert-fault"]).await?;
    verify("the timer to wait", || async {
        Ok(property(TIMER, "SubState").await? == "waiting")
    })
    .await
}

/// Restarts without stopping services or unmounting, once the reply is on its way. In a container, this ends only the container.
pub(super) async fn force_reboot() -> Result<(), ActionError> {
    transient(
        &["--on-active=300ms", "--timer-property=AccuracySec=10ms"],
        &["systemctl", "reboot", "--force", "--force"],
    )
    .await
}

/// Runs two busy loops for each processor.
pub(super) async fn saturate(paths: &Paths, at_most: Duration) -> Result<(), ActionError> {
    let loops = 2 * std::thread::available_parallelism().map_or(1, usize::from);
    let script = format!("seq {loops} | xargs -n1 -P{loops} sh -c 'while :; do :; done'");
    transient(
        &[
            "--unit",
            LOAD,
            &format!("--property=RuntimeMaxSec={}", at_most.as_secs()),
        ],
        &["/bin/sh", "-c", &script],
    )
    .await?;
    // The fourth number of the first line is the idle time.
    let ticks = || -> Result<(u64, u64), ActionError> {
        let text = durable::read_text(&paths.at("/proc/stat"))?.unwrap_or_default();
        let all: Vec<u64> = text
            .split_whitespace()
            .skip(1)
            .take(8)
            .flat_map(str::parse)
            .collect();
        Ok((all.get(3).copied().unwrap_or(0), all.iter().sum()))
    };
    verify(
        "the processors to be idle for less than a tenth of the time",
        || async {
            let (idle_before, all_before) = ticks()?;
            tokio::time::sleep(Duration::from_millis(200)).await;
            let (idle, all) = ticks()?;
            Ok(
                idle.saturating_sub(idle_before) * 10 < all.saturating_sub(all_before)
                    && !is_stopped(LOAD).await?,
            )
        },
    )
    .await
}
