//! Hosts and nodes have fully qualified names, as on AWS. `quorate adopt` reports a worker that the cluster file leaves out. Then the cluster is
//! converted, restored from the backup of the conversion, and converted again. Its workers stay Ready after the first control-plane node is lost.

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use super::conversion::{Before, api, balancer_hosts, endpoint, file_of, pinned};
use crate::{
    create::bring_up::healthy,
    harness::{
        foreign::{Foreign, Names, Shape},
        judge::Api,
        stage::{Stage, said},
    },
};

const NAME: &str = "live-names";
const SUBNET: &str = "172.31.81.0/24";

const CONTROL_PLANE: [&str; 3] = ["cp-1.example.org", "cp-2.example.org", "cp-3.example.org"];
const WORKERS: [&str; 2] = ["w-1", "ip-172-31-81-102.eu-central-1.compute.internal"];
const LB: &str = "lb-1";

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let names = Names {
        control_plane_node: (CONTROL_PLANE[0], 11),
        workers: vec![(WORKERS[0], 101), (WORKERS[1], 102)],
        empty: vec![(CONTROL_PLANE[1], 12), (CONTROL_PLANE[2], 13), (LB, 201)],
    };
    let foreign = Foreign::make_of(stage, NAME, SUBNET, names, &Shape::default())?;
    let hosts = &foreign.hosts;
    let balancer = balancer_hosts(hosts)?;
    let file = &file_of(stage, hosts, NAME, &balancer, &CONTROL_PLANE, &WORKERS)?;
    let all = [&CONTROL_PLANE[..], &WORKERS, &[LB]].concat();
    pinned(stage, hosts, file, &all)?;
    left_out(stage, file)?;

    let before = Before::look(&foreign)?;
    stage.succeed(&["convert", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(120))?;
    let api = api(stage, hosts, file, NAME)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
    before.unharmed(stage, &foreign)?;
    from_its_backup(stage, &api, file)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;

    hosts.power_off(CONTROL_PLANE[0])?;
    api.misses(stage, CONTROL_PLANE[0]);
    stage.check(
        "both workers are Ready without the first control-plane node",
        WORKERS
            .iter()
            .all(|worker| api.ready(stage).is_ok_and(|ready| ready.contains(*worker))),
    );
    Ok(())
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

/// Checks that a worker is reported that the cluster file leaves out. It would continue to use the old address.
fn left_out(stage: &mut Stage, file: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    let lines = text.lines().filter(|line| !line.contains(WORKERS[1]));
    let short = stage.directory.join("left-out.yaml");
    fs::write(&short, lines.collect::<Vec<_>>().join("\n"))?;
    let looked = stage.quorate(&["adopt", &short.display().to_string()])?;
    let named = said(&looked).contains(&format!("node {}", WORKERS[1]));
    stage.check_eq(
        "a worker that the cluster file leaves out is named",
        &(looked.status.code(), named),
        &(Some(3), true),
    );
    Ok(())
}
