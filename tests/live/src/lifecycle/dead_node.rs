//! Under load, the node that holds the shared address loses power, and a new host replaces it.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::cluster::Cluster;
use crate::{
    convert::conversion::pinned,
    harness::{judge::has_nothing_to_do, stage::Stage},
    membership::control_plane_nodes::await_verdict,
};

/// Runs this scenario.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let load = cluster.load(stage, "quorate-live-dead-node")?;
    let dead = cluster.holder()?;
    let mut parts = vec![("power loss", load.now())];
    cluster.hosts.power_off(dead)?;
    let lost = Instant::now();
    let write = "--request-timeout=2s label --overwrite namespace default survived=yes";
    let write: Vec<&str> = write.split(' ').collect();
    stage.wait(
        &format!("the endpoint accepts a write without {dead}, which held its address"),
        Duration::from_secs(30),
        |stage| cluster.api.kubectl(stage, &write).is_ok(),
    );
    stage.say(&format!("that took {} ms", lost.elapsed().as_millis()));
    let status = stage.quorate(&["status", "-f", &cluster.file])?;
    stage.check_eq("`status` says degraded", &status.status.code(), &Some(10));

    parts.push(("replacement", load.now()));
    let new = cluster.substitute(stage, dead)?;
    let file = &cluster.file;
    pinned(stage, &cluster.hosts, file, &[new])?;
    await_verdict(stage, file, dead, new);
    stage.succeed(&["replace", dead, "--with", new, "--yes", "-f", file])?;
    load.finish(stage, &parts)?;
    cluster.check(stage)?;
    cluster.api.no_join_secrets(stage)?;
    has_nothing_to_do(stage, &["apply", "--yes", "-f", file])
}

/// Runs the scenario `drill`.
pub fn drill(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    crate::drill::passes_loosely(
        stage,
        &cluster.file,
        &[
            "one-way-partition",
            "--target",
            "holder",
            "--cluster",
            super::cluster::NAME,
        ],
    )?;
    cluster.check(stage)
}
