//! Control-plane nodes are replaced under load. kubectl and etcdctl check the cluster, and the removed hosts are checked, too.

use std::{fs, path::Path, process::Child};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use super::{
    cluster::{Cluster, NAME},
    control_plane_nodes::{SHOWS_MAX, await_verdict},
};
use crate::harness::stage::{Stage, tail};

/// Two operators replace the healthy node that leads etcd, at the same time.
pub fn leader(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let load = cluster.load("quorate-live-leader")?;
    let old = cluster.leader()?;
    let parts = [("the healthy leader is replaced", load.now())];
    cluster.substitute(stage, old)?;
    two_operators(stage, cluster.file())?;
    cluster.check(stage)?;
    cluster.control_plane.judge_leaving_node(stage, old)?;
    cluster.finish(stage, load, &parts)
}

/// Replaces a follower that is cut off and comes back later.
pub fn isolated(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let load = cluster.load("quorate-live-isolated")?;
    let leader = cluster.leader()?;
    let follower = cluster.nodes().iter().find(|node| **node != leader);
    let old = *follower.context("there is no follower")?;

    let mut parts = vec![("an isolated node is replaced", load.now())];
    cluster.control_plane.hosts().cut_off(old)?;
    stage.tell(NAME, Happened::CutOff(old.parse()?));
    let new = cluster.substitute(stage, old)?;
    await_verdict(stage, cluster.file(), old, new);
    cluster.control_plane.replace(stage, old, new)?;
    cluster.check(stage)?;

    parts.push(("it comes back", load.now()));
    let hosts = cluster.control_plane.hosts();
    hosts.heal()?;
    stage.tell(NAME, Happened::Healed);
    stage.wait(
        &format!("{old} is back, and its etcd has ended"),
        SHOWS_MAX,
        |_| hosts.holds(old, "! pgrep -x etcd"),
    );
    cluster.check(stage)?;
    stage.succeed(&["repair", "--yes", "-f", cluster.file()])?;
    cluster.check(stage)?;
    cluster.control_plane.judge_leaving_node(stage, old)?;
    cluster.finish(stage, load, &parts)
}

/// Two operators apply the same file at the same moment. One succeeds, the other is refused.
fn two_operators(stage: &mut Stage, file: &str) -> Result<()> {
    let logs = ["apply-one.log", "apply-two.log"].map(|name| stage.directory.join(name));
    let mut both = [apply(stage, file, &logs[0])?, apply(stage, file, &logs[1])?];
    let mut codes = Vec::new();
    for child in &mut both {
        codes.push(child.wait()?.code());
    }
    codes.sort_unstable();
    let outputs = logs.map(|log| fs::read_to_string(log).unwrap_or_default());
    stage.check(
        &format!("of two operators at once one succeeds and one is refused (seen {codes:?})"),
        codes == [Some(0), Some(3)],
    );
    // `lock-lost` is returned if both request the lock at the same moment.
    let explained = ["operation-in-progress", "lock-lost"]
        .iter()
        .any(|code| outputs.iter().any(|text| text.contains(code)));
    stage.check("the refusal names the other operation", explained);
    if codes != [Some(0), Some(3)] || !explained {
        for text in outputs {
            stage.say(&tail(&text, 20));
        }
    }
    Ok(())
}

fn apply(stage: &Stage, file: &str, log: &Path) -> Result<Child> {
    let log = fs::File::create(log)?;
    Ok(stage
        .command(&["apply", "--yes", "-f", file])
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?)
}
