//! The cluster's only worker is removed.

use std::fs;

use anyhow::{Context as _, Result};

use super::cluster::Cluster;
use crate::harness::stage::{Stage, said};

/// Runs this scenario.
pub fn run(stage: &mut Stage, Cluster { file, api }: &mut Cluster) -> Result<()> {
    let text = fs::read_to_string(&file)?;
    let (before, workers) = text
        .split_once("\nworkers:")
        .context("the file has workers")?;
    let workers = workers.replacen("count: 1", "count: 0", 1);
    fs::write(&file, format!("{before}\nworkers:{workers}"))?;
    let removed = said(&stage.succeed(&["remove", "w-1", "--yes", "-f", file])?);
    let nodes = api.kubectl(stage, &["get", "nodes", "--no-headers"])?;
    stage.check(
        "the worker was reset, and its Node is gone",
        removed.contains("ok w-1: host is reset") && !nodes.contains("w-1"),
    );
    Ok(())
}
