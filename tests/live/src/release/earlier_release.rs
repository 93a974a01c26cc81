//! Tests an upgrade of Quorate. An earlier release creates a cluster, and this release continues with the same cluster file and state.

use std::{fs, mem, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;
use serde_json::Value;

use crate::{
    create::bring_up::{healthy, nothing_to_do},
    harness::{bare::Bare, judge::has_nothing_to_do, stage::Stage},
    upgrade::minor::KUBECTL,
};

const NAME: &str = "live-earlier";

/// The binary of the earlier release. `cargo xtask test` builds it.
const EARLIER: &str = "QUORATE_EARLIER_BINARY";

/// With a load balancer host.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = take_over(stage, "on: hosts, count: 1")?;
    add_worker(stage, &file)
}

/// With a shared address.
pub fn shared(stage: &mut Stage) -> Result<()> {
    let file = take_over(stage, "on: masters")?;
    let hosts = Bare::open(NAME)?;
    let pods = format!("{KUBECTL} -n kube-flannel get pods -o json");
    let told = || anyhow::Ok(hosts.run("cp-1", &pods)?.matches("FLANNELD_IFACE").count());
    stage.check_eq("`apply` has not restarted Flannel", &told()?, &0);
    // The model only knows the Flannel of this release.
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["tune", "--yes", "-f", &file])?;
    stage.check_eq("`tune` gives Flannel each node's address", &told()?, &4);
    healthy(stage, &file, Duration::from_secs(60))?;
    for node in ["cp-1", "cp-2", "cp-3"] {
        let updated = format!(
            "systemctl is-active quorate-shared-address-watchdog && grep /{}/ /etc/quorate/balancer-serves",
            hosts.address(node)?
        );
        stage.check(
            &format!("{node} has the watchdog, and checks its own address"),
            hosts.holds(node, &updated),
        );
    }
    Ok(())
}

/// The earlier release creates a cluster with this load balancer, and this one applies its file once. Returns the file.
fn take_over(stage: &mut Stage, balancer: &str) -> Result<String> {
    let earlier = std::env::var_os(EARLIER)
        .with_context(|| format!("{EARLIER} is not set: `cargo xtask test` sets it"))?;
    let current = mem::replace(&mut stage.quorate, earlier.into());
    let file = stage.local_cluster(NAME, "172.31.83.0/24", 3, 1)?;
    fs::write(
        &file,
        fs::read_to_string(&file)?.replace("on: hosts, count: 1", balancer),
    )?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    stage.quorate = current;

    // This release may report that a component is missing which only it installs.
    let status = stage.quorate(&["status", "-f", &file])?;
    stage.check(
        "`quorate status` shows a cluster that works",
        matches!(status.status.code(), Some(0 | 10)),
    );
    let runs = stage.json(&["journal", "list", "-f", &file, "-o", "json"])?;
    stage.check_eq(
        "the journal of the earlier release is read",
        &runs["items"][0]["ended"],
        &Value::from("done"),
    );
    // The model follows only plans of this release, and has no hosts that another release has prepared.
    let state = stage.directory.join("state/quorate/clusters").join(NAME);
    fs::rename(state.join("runs"), stage.directory.join("earlier-runs"))?;
    stage.tell(NAME, Happened::ByHand);
    no_member_changes(stage, &file)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    healthy(stage, &file, Duration::from_secs(60))?;
    has_nothing_to_do(stage, &["apply", "--yes", "-f", &file])?;
    Ok(file)
}

fn add_worker(stage: &mut Stage, file: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    let larger = text.replace("workers: { count: 1 }", "workers: { count: 2 }");
    stage.check("the file names one more worker", larger != text);
    fs::write(file, larger)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(60))?;
    nothing_to_do(stage, file)
}

/// Checks that the plan adds and removes no etcd member. A new release may only update what it installs on hosts.
fn no_member_changes(stage: &mut Stage, file: &str) -> Result<()> {
    let plan = stage.json(&["plan", "-f", file, "-o", "json"])?;
    let stages = plan["planning"]["plan"]["stages"].as_array();
    let stages = stages.context("`quorate plan` prints stages")?;
    for one in stages {
        stage.say(&format!("planned: {}", one["title"]));
    }
    let changes = stages
        .iter()
        .map(|one| &one["change"])
        .filter(|change| !change.is_null() && change.get("interrupt").is_none());
    stage.check_eq(
        "the plan adds and removes no etcd member",
        &changes.collect::<Vec<_>>(),
        &Vec::new(),
    );
    Ok(())
}
