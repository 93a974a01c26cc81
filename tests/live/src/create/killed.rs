//! `quorate apply` is killed with SIGKILL at a sample of its steps, and started again each time. The final cluster equals that of an undisturbed run.

use std::time::Duration;

use anyhow::Result;

use super::bring_up;
use crate::harness::{kill::until_done, stage::Stage};

/// The plan has about fifty steps, and a run completes at most nine of them.
const KILLS_MIN: usize = 5;

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = stage.cluster("live.yaml").display().to_string();
    let bundle = stage.bundle.display().to_string();
    stage.succeed(&[
        "init",
        "--name",
        "live-kill",
        "--masters",
        "3",
        "--workers",
        "1",
        "--bundle",
        &bundle,
        &file,
    ])?;
    stage.settle_in("172.31.61.0/24", &file)?;
    stage.without_backups(&file)?;
    stage.with_balancer_host(&file)?;
    let kills = until_done(stage, &["apply", "--yes", "-f", &file], 5)?;
    stage.check(
        &format!("there were at least {KILLS_MIN} kills (seen {kills})"),
        kills >= KILLS_MIN,
    );
    bring_up::healthy(stage, &file, Duration::from_secs(120))?;
    let kubeconfig = stage.directory.join("kubeconfig");
    stage.succeed(&[
        "kubeconfig",
        "-f",
        &file,
        "--out",
        &kubeconfig.display().to_string(),
    ])?;
    bring_up::judge(stage, &file, &kubeconfig)?;
    bring_up::nothing_to_do(stage, &file)
}
