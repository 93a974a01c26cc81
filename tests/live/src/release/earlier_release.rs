//! Tests an upgrade of Quorate. An earlier release creates a cluster, and this release continues with the same cluster file and state.

use std::{fs, mem, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;
use serde_json::Value;

use crate::{
    backup::restore,
    create::bring_up::{healthy, nothing_to_do},
    harness::{
        bare::Bare,
        judge::{Api, has_nothing_to_do},
        stage::{Stage, said},
    },
    upgrade::{
        minor::{KUBECTL, name_version},
        patch::check_version,
    },
};

const NAME: &str = "live-earlier";
const SUBNET: &str = "172.31.83.0/24";
const CONTROL_PLANE: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
const WITHIN: Duration = Duration::from_secs(120);

/// The binary of the release that the chain needs. `cargo xtask test` builds it.
const EARLIER: &str = "QUORATE_EARLIER_BINARY";

/// How the earlier release installs Flannel.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flannel {
    /// Without the addresses of the nodes.
    NeedsTune,
    /// As this release does.
    Current,
}

/// With a load balancer host.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = create(stage, "on: hosts, count: 1")?;
    take_over(stage, &file, Flannel::NeedsTune)?;
    add_worker(stage, &file)
}

/// With a shared address.
pub fn shared(stage: &mut Stage) -> Result<()> {
    let file = create(stage, "on: masters")?;
    take_over(stage, &file, Flannel::NeedsTune)?;
    let hosts = Bare::open(NAME)?;
    for node in CONTROL_PLANE {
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

/// The cluster has the defaults of the earlier release's `init`: a shared address and scheduled backups.
pub fn backup(stage: &mut Stage, newer: &str, flannel: Flannel) -> Result<()> {
    let file = stage.cluster(&format!("{NAME}.yaml")).display().to_string();
    let bundle = stage.bundle.display().to_string();
    let kubernetes = stage.kubernetes().to_owned();
    let (token, backup) = as_earlier(stage, |stage| {
        let components = ["--kubernetes", &kubernetes, "--bundle", &bundle];
        stage.succeed(&[&["init", "--name", NAME, &file][..], &components].concat())?;
        stage.settle_in(SUBNET, &file)?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        Api::of(stage, &file, None)?;
        Ok((restore::populate(stage)?, restore::create(stage, &file)?))
    })?;
    stage.succeed(&["backup", "fetch", "--dir", "scheduled", "-f", &file])?;
    let fetched = fs::read_dir(stage.directory.join("scheduled"))?.flatten();
    let archives = fetched.filter(|file| file.path().extension() == Some("age".as_ref()));
    stage.check_eq(
        "a scheduled backup of the earlier release is fetched and verified",
        &archives.count(),
        &1,
    );
    take_over(stage, &file, flannel)?;

    let seen = restore::write(stage, "after-the-backup")?;
    stage.succeed(&["restore", &backup, "--yes", "-f", &file])?;
    restore::restored(stage, &token, seen, 2)?;
    stage.check(
        "what was written after the backup is gone",
        !restore::exists(stage, "after-the-backup")?,
    );

    // The model can derive the starting state neither of `upgrade`, nor of the `tune` for the backup's earlier Flannel.
    stage.tell(NAME, Happened::ByHand);
    if flannel == Flannel::NeedsTune {
        stage.tell(NAME, Happened::ByHand);
    }
    name_version(stage, &file, newer)?;
    stage.succeed(&["apply", "--all", "--yes", "-f", &file])?;
    check_version(stage, &Bare::open(NAME)?, &CONTROL_PLANE, 4, newer)?;
    restore::wait_for_replicas(stage, "the restored Deployment still runs", 2);
    healthy(stage, &file, WITHIN)?;
    has_nothing_to_do(stage, &["apply", "--yes", "-f", &file])
}

/// Calls `work` with the earlier release in place of this one.
pub fn as_earlier<T>(stage: &mut Stage, work: impl FnOnce(&mut Stage) -> Result<T>) -> Result<T> {
    let earlier = std::env::var_os(EARLIER)
        .with_context(|| format!("{EARLIER} is not set: `cargo xtask test` sets it"))?;
    let current = mem::replace(&mut stage.quorate, earlier.into());
    let result = work(stage);
    stage.quorate = current;
    result
}

/// The earlier release creates a cluster with this load balancer. Returns the file.
fn create(stage: &mut Stage, balancer: &str) -> Result<String> {
    as_earlier(stage, |stage| {
        let file = stage.local_cluster(NAME, SUBNET, 3, 1)?;
        let text = fs::read_to_string(&file)?.replace("on: hosts, count: 1", balancer);
        fs::write(&file, text)?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        Ok(file)
    })
}

/// Does what the changelog asks for: `apply` and `tune`, once each.
fn take_over(stage: &mut Stage, file: &str, flannel: Flannel) -> Result<()> {
    // This release may report that a component is missing which only it installs.
    let status = stage.quorate(&["status", "-f", file])?;
    stage.check(
        "`quorate status` shows a cluster that works",
        matches!(status.status.code(), Some(0 | 10)),
    );
    let runs = stage.json(&["journal", "list", "-f", file, "-o", "json"])?;
    stage.check_eq(
        "the journal of the earlier release is read",
        &runs["items"][0]["ended"],
        &Value::from("done"),
    );
    // The model follows only plans of this release, and has no hosts that another release has prepared.
    let state = stage.directory.join("state/quorate/clusters").join(NAME);
    fs::rename(state.join("runs"), stage.directory.join("earlier-runs"))?;
    stage.tell(NAME, Happened::ByHand);
    no_member_changes(stage, file)?;
    let applied = said(&stage.succeed(&["apply", "--yes", "-f", file])?);
    stage.say(&applied);
    healthy(stage, file, WITHIN)?;
    if flannel == Flannel::NeedsTune {
        tune_flannel(stage, file)?;
    }
    has_nothing_to_do(stage, &["apply", "--yes", "-f", file])
}

fn tune_flannel(stage: &mut Stage, file: &str) -> Result<()> {
    let hosts = Bare::open(NAME)?;
    let pods = format!("{KUBECTL} -n kube-flannel get pods -o json");
    let told = || anyhow::Ok(hosts.run("cp-1", &pods)?.matches("FLANNELD_IFACE").count());
    stage.check_eq("`apply` has not restarted Flannel", &told()?, &0);
    let plan = said(&stage.succeed(&["plan", "-f", file])?);
    stage.check("`plan` names `tune`", plan.contains("`quorate tune`"));
    // The model only knows the Flannel of this release.
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["tune", "--yes", "-f", file])?;
    stage.check_eq("`tune` gives Flannel each node's address", &told()?, &4);
    healthy(stage, file, WITHIN)
}

fn add_worker(stage: &mut Stage, file: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    let larger = text.replace("workers: { count: 1 }", "workers: { count: 2 }");
    stage.check("the file names one more worker", larger != text);
    fs::write(file, larger)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    healthy(stage, file, WITHIN)?;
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
