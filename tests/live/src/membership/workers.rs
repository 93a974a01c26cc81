//! Workers are reinstalled, replaced and removed while a Deployment runs on them.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use anyhow::{Context as _, Result};

use super::cluster::Cluster;
use crate::harness::stage::{Stage, said};

/// Runs this scenario. It leaves no worker, so it is the last of its chain.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let file = cluster.file();
    let kubeconfig = &cluster.control_plane.api().kubeconfig;
    let image = format!("--image={}", stage.image("pause")?);
    stage.kubectl(kubeconfig, &["create", "deployment", "pause", &image])?;
    runs_on(stage, kubeconfig, "w-1");

    let uid = ["get", "node", "w-1", "-o", "jsonpath={.metadata.uid}"];
    let before = stage.kubectl(kubeconfig, &uid)?;
    resets(stage, &["replace", "w-1", "--yes", "-f", file], "w-1")?;
    let after = stage.kubectl(kubeconfig, &uid)?;
    stage.check("w-1 has a new Node", !after.is_empty() && after != before);
    runs_on(stage, kubeconfig, "w-1");

    name_workers(file, "hosts: [{ name: w-2 }]")?;
    let replace = ["replace", "w-1", "--with", "w-2", "--yes", "-f", file];
    resets(stage, &replace, "w-1")?;
    runs_on(stage, kubeconfig, "w-2");
    workers_are(stage, cluster, &["w-2"])?;

    name_workers(file, "hosts: [{ name: w-3 }]")?;
    resets(stage, &["apply", "--yes", "-f", file], "w-2")?;
    runs_on(stage, kubeconfig, "w-3");
    workers_are(stage, cluster, &["w-3"])?;
    let again = stage.succeed(&["apply", "--yes", "-f", file])?;
    stage.check(
        "`apply` has nothing to do",
        said(&again).contains("nothing to do"),
    );

    name_workers(file, "count: 0")?;
    resets(stage, &["remove", "w-3", "--yes", "-f", file], "w-3")?;
    workers_are(stage, cluster, &[])
}

fn name_workers(file: &str, workers: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    let line = text.lines().find(|line| line.starts_with("workers:"));
    let line = line.context("the file has workers")?;
    let text = text.replace(line, &format!("workers: {{ {workers} }}"));
    Ok(fs::write(file, text)?)
}

fn resets(stage: &mut Stage, command: &[&str], node: &str) -> Result<()> {
    let text = said(&stage.succeed(command)?);
    let drained = text.find(&format!("the pods of {node} run on other nodes  "));
    let reset = text.find(&format!("ok {node}: host is reset"));
    stage.check(
        &format!("{node} was drained, and then reset"),
        drained.is_some() && drained < reset,
    );
    Ok(())
}

fn runs_on(stage: &mut Stage, kubeconfig: &Path, node: &str) {
    let each = "jsonpath={range .items[*]}{.spec.nodeName} {.status.phase};{end}";
    let what = format!("the only pod runs on {node}");
    stage.wait(&what, Duration::from_secs(120), |stage| {
        let pods = stage.kubectl(kubeconfig, &["get", "pods", "-o", each]);
        pods.is_ok_and(|pods| pods.trim() == format!("{node} Running;"))
    });
}

/// Checks that the cluster has no other Nodes than these and its control-plane nodes.
fn workers_are(stage: &mut Stage, cluster: &Cluster, workers: &[&str]) -> Result<()> {
    let list = ["get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"];
    let nodes = cluster.control_plane.api().kubectl(stage, &list)?;
    let seen: BTreeSet<&str> = nodes.split_whitespace().collect();
    let expected = cluster.nodes().iter().chain(workers).copied().collect();
    stage.check_eq("the old Node is gone", &seen, &expected);
    Ok(())
}
