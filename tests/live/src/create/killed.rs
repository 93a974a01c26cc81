//! `quorate apply` is killed with SIGKILL at a sample of its steps, and started again each time. The final cluster equals that of an undisturbed run.

use std::{path::Path, time::Duration};

use anyhow::Result;

use super::bring_up;
use crate::harness::{kill::until_done, stage::Stage};

const STEPS_APART: usize = 5;

/// The plan has more than fifty steps. A run is killed at its ninth step or earlier, and each of the five hosts may then complete another one.
const KILLS_MIN: usize = 3;

/// Creates the cluster of this file.
pub fn apply(stage: &mut Stage, file: &str) -> Result<()> {
    let kills = until_done(stage, &["apply", "--yes", "-f", file], STEPS_APART)?;
    stage.check(
        &format!("there were at least {KILLS_MIN} kills (seen {kills})"),
        kills >= KILLS_MIN,
    );
    bring_up::healthy(stage, file, Duration::from_secs(120))
}

/// Checks the result of [`apply`] like that of an undisturbed run.
pub fn check(stage: &mut Stage, file: &str, kubeconfig: &Path) -> Result<()> {
    bring_up::judge(stage, file, kubeconfig)?;
    bring_up::nothing_to_do(stage, file)
}
