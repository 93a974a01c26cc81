//! The program as macOS gets it: without the parts that need Linux, and with a pinned program for each processor of hosts.

use std::fs;

use anyhow::{Context, Result};

use super::cluster::Cluster;
use crate::harness::stage::{Stage, said};

pub(super) fn create(stage: &mut Stage) -> Result<Cluster> {
    let program = std::env::var_os("QUORATE_OPERATOR");
    stage.quorate = program
        .context("QUORATE_OPERATOR is not set: run `cargo xtask test`")?
        .into();
    Cluster::with_this_program(stage)
}

pub(super) fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let file = cluster.file.as_str();
    let version = stage.json(&["version", "-o", "json"])?;
    let hash = version["hostPrograms"][std::env::consts::ARCH].as_str();
    let name = format!(
        "quorate-{}",
        hash.context("it has a program for these hosts")?
    );
    for node in cluster.nodes() {
        stage.check_eq(
            &format!("{node} has only the program for its processor"),
            &cluster.hosts.run(node, "ls /var/lib/quorate/bin")?.trim(),
            &name.as_str(),
        );
    }

    stage.succeed(&["init", "local.yaml"])?;
    for line in [
        "quickstart --no-drill",
        "local list",
        "lb status",
        "destroy --yes",
        "bundle build",
        "backup verify --restore backup.age",
        "status -f local.yaml",
    ] {
        let output = stage.quorate(&Vec::from_iter(line.split(' ')))?;
        stage.check(
            &format!("`{line}` says that it needs Linux"),
            output.status.code() == Some(2) && said(&output).contains("needs Linux"),
        );
    }

    let pending = ["plan", "--detailed-exitcode", "-f", file];
    stage.succeed(&pending)?;
    fs::write(
        file,
        fs::read_to_string(file)? + "\nscheduler: { extraArgs: { v: 2 } }\n",
    )?;
    stage.check_eq(
        "a new setting is pending",
        &stage.quorate(&pending)?.status.code(),
        &Some(7),
    );
    stage.succeed(&["apply", "--all", "--yes", "-f", file])?;
    for node in cluster.nodes() {
        stage.check(
            &format!("the scheduler of {node} runs with it"),
            cluster.hosts.holds(
                node,
                "grep -zx -e --v=2 /proc/$(pgrep -x kube-scheduler)/cmdline",
            ),
        );
    }
    stage.succeed(&pending)?;
    cluster.check(stage)
}
