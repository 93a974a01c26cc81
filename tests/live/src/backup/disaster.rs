//! All control-plane nodes and the worker are lost. One archive restores the cluster on new hosts, with its encryption key, settings and schedule.
//! Then a new node replaces one of them.

use std::fs;

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use super::{
    archives::no_secret_outside,
    cluster::{Cluster, NAME, SETTINGS, WORKER},
    encrypted,
    restore::{CANARY, NODES, destroy, restored, write},
};
use crate::{
    create::bring_up::nothing_to_do,
    harness::{bare::Bare, judge::ETCDCTL, stage::Stage},
};

/// In its chain, this is the second restore of the backup. Its revisions and its cluster ID must not repeat those of the first.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, hosts) = (cluster.file.as_str(), &cluster.hosts);
    encrypted::settings_are_saved(stage, &cluster.backup)?;
    // From here on only the archive has the settings.
    fs::write(file, fs::read_to_string(file)?.replace(SETTINGS, ""))?;

    let (newer, previous_id) = (write(stage, "newer")?, cluster_id(hosts)?);
    destroy(stage, file, &NODES)?;
    restore_without_the_worker(stage, cluster)?;
    restored(stage, &cluster.token, newer, 3)?;
    stage.check(
        "the same members have another cluster ID, so the previous ones cannot join",
        cluster_id(hosts)? != previous_id,
    );
    encrypted::is_in_effect(stage, hosts);
    encrypted::settings_are_in_effect(stage, hosts);
    let timer = "systemctl is-active quorate-backup.timer";
    stage.check(
        "the new nodes have the schedule of the backup",
        NODES.iter().all(|node| hosts.holds(node, timer)),
    );
    cluster.check(stage)?;
    for secret in [CANARY, &cluster.key] {
        no_secret_outside(stage, hosts, &NODES, secret)?;
    }

    // The restored cluster is an ordinary one.
    nothing_to_do(stage, file)?;
    encrypted::replace_a_node(stage, cluster)?;
    cluster.check(stage)
}

/// The ID of the cluster of cp-2. etcd rejects peers with another one.
fn cluster_id(hosts: &Bare) -> Result<u64> {
    let status = hosts.run("cp-2", &format!("{ETCDCTL} endpoint status -w json"))?;
    let status: serde_json::Value = serde_json::from_str(&status)?;
    let id = status[0]["Status"]["header"]["cluster_id"].as_u64();
    id.context("etcdctl prints no cluster ID")
}

/// Destroys the worker, and confirms that to the restore. Afterwards a new host joins under its name.
fn restore_without_the_worker(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let Cluster {
        file, api, backup, ..
    } = cluster;
    destroy(stage, file, &[WORKER])?;
    stage.tell(NAME, Happened::ByHand);
    let text = fs::read_to_string(file)?;
    fs::write(
        file,
        text.replace("workers: { count: 1 }", "workers: { count: 0 }"),
    )?;
    let accept = format!("worker-may-run={WORKER}");
    stage.succeed(&["restore", backup, "--accept", &accept, "--yes", "-f", file])?;
    let node = ["get", "node", WORKER, "--ignore-not-found", "-o", "name"];
    let node = api.kubectl(stage, &node)?;
    stage.check_eq("the lost worker has no Node", &node.as_str(), &"");
    let bound = format!("--field-selector=spec.nodeName={WORKER}");
    let pods = api.kubectl(stage, &["get", "pods", &bound, "-o", "name"])?;
    stage.check_eq(
        "no pod of the Deployment is bound to it",
        &pods.as_str(),
        &"",
    );
    fs::write(file, text)?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["apply", "--yes", "-f", file])?;
    Ok(())
}
