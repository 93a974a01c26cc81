//! A converted cluster is restored from the backup that its conversion took, and converted again.

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use super::{CONTROL_PLANE, Cluster, NAME, WORKERS};
use crate::{
    convert::conversion::{api, endpoint},
    create::bring_up::healthy,
    harness::{
        judge::Api,
        stage::{Stage, said},
    },
};

pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (hosts, file) = (&cluster.foreign.hosts, &cluster.file);
    if !cluster.is_converted {
        stage.succeed(&["convert", "--yes", "-f", file])?;
        cluster.is_converted = true;
    }
    healthy(stage, file, Duration::from_secs(120))?;
    let api = api(stage, hosts, file, NAME)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
    from_its_backup(stage, &api, file)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)
}

/// Restores the backup that the conversion took on all three nodes, and converts the restored cluster.
fn from_its_backup(stage: &mut Stage, api: &Api, file: &str) -> Result<()> {
    let folder = format!("state/quorate/clusters/{NAME}/backups");
    let backup = fs::read_dir(stage.directory.join(folder))?.next();
    let backup = backup.context("the conversion has saved no backup")??;
    let backup = backup.path().display().to_string();
    let uses_endpoint = |stage: &Stage| -> Result<[bool; 2]> {
        let has = |name| -> Result<bool> {
            let get = ["-n", "kube-system", "get", "configmap", name, "-o", "yaml"];
            Ok(api.kubectl(stage, &get)?.contains(&endpoint(NAME)))
        };
        Ok([has("kubeadm-config")?, has("kube-proxy")?])
    };
    let restored = stage.quorate(&["restore", &backup, "--yes", "-f", file])?;
    stage.check_eq(
        "the restored cluster is degraded: as originally, one node runs all of its DNS",
        &(
            restored.status.code(),
            said(&restored).contains("all pods of cluster DNS run on"),
        ),
        &(Some(10), true),
    );
    stage.check(
        "the restore names the next command",
        said(&restored).contains("run `quorate convert` after the restore"),
    );
    let seen = uses_endpoint(stage)?;
    stage.check_eq("the configuration is the original", &seen, &[false; 2]);
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["convert", "--yes", "-f", file])?;
    let seen = uses_endpoint(stage)?;
    stage.check_eq("it has the endpoint again", &seen, &[true; 2]);
    healthy(stage, file, Duration::from_secs(120))
}
