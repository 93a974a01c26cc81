//! A running cluster is hardened, and stays so through replacements and an upgrade.

use std::fs;

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use super::{
    cluster::{Cluster, WITHIN},
    controls::{self, SERVING},
    keys,
};
use crate::{
    backup::restore,
    harness::{judge::has_nothing_to_do, stage::Stage},
    membership::control_plane_nodes::want,
    upgrade::{
        minor::name_version,
        patch::{NEW, check_version},
    },
};

/// Three control-plane nodes and a worker, not yet hardened.
pub fn create(stage: &mut Stage) -> Result<Cluster> {
    create_with(stage, "")
}

/// The same hosts, hardened from the start.
pub fn create_hardened(stage: &mut Stage) -> Result<Cluster> {
    let cluster = create_with(stage, "\nhardening: true\n")?;
    is_hardened(stage, &cluster)?;
    Ok(cluster)
}

fn create_with(stage: &mut Stage, lines: &str) -> Result<Cluster> {
    Cluster::create(stage, "live-hardened", "172.31.172.0/24", (3, 1), 20, lines)
}

/// Runs the scenario `hardening`.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let file = &cluster.file;
    controls::have_no_effect(stage, cluster, "cp-1")?;
    cluster.turn_on(stage, "hardening")?;
    is_hardened(stage, cluster)?;
    stage.succeed(&["check", "-f", file])?;
    let backup = restore::create(stage, file)?;
    stage.succeed(&["backup", "verify", &backup]).map(drop)
}

/// Runs the scenario `hardened-replace`. The hosts are new, so nothing is left over from `tune`.
pub fn replace(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let file = &cluster.file;
    cluster.control_plane[2] = "cp-4";
    want(stage, file, &cluster.control_plane)?;
    stage.succeed(&["replace", "cp-3", "--with", "cp-4", "--yes", "-f", file])?;

    cluster.workers[0] = "w-2";
    let text = fs::read_to_string(file)?;
    let line = text.lines().find(|line| line.starts_with("workers:"));
    let line = line.context("the file has workers")?;
    let workers = "workers: { hosts: [{ name: w-2 }] }";
    fs::write(file, text.replace(line, workers))?;
    stage.succeed(&["replace", "w-1", "--with", "w-2", "--yes", "-f", file])?;
    is_hardened(stage, cluster)
}

/// Runs the scenario `hardened-upgrade`.
pub fn upgrade(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, hosts) = (&cluster.file, &cluster.hosts);
    let key = keys::first(hosts, "cp-1")?;
    name_version(stage, file, NEW)?;
    stage.succeed(&["upgrade", "--to", NEW, "--yes", "-f", file])?;
    let nodes = cluster.nodes().len();
    check_version(stage, hosts, &cluster.control_plane, nodes, NEW)?;
    stage.check("the key is the same", keys::first(hosts, "cp-1")? == key);
    is_hardened(stage, cluster)
}

fn is_hardened(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    cluster.check(stage)?;
    controls::hold(stage, cluster)?;
    keys::only(stage, cluster)?;
    has_nothing_to_do(stage, &["tune", "--yes", "-f", &cluster.file])
}

/// Runs the scenario `serving-certificate`. The worker's certificate has 60 days left. `certs renew` replaces it, and no other.
pub fn renew(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (hosts, worker) = (&cluster.hosts, cluster.workers[0]);
    let request = format!(
        "openssl x509 -x509toreq -in {SERVING}.crt -signkey {SERVING}.key -copy_extensions copy"
    );
    let sign = format!(
        "cd /etc/kubernetes/pki; echo '{}' | openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 7 -days 60 -copy_extensions copy",
        hosts.run(worker, &request)?
    );
    let short = hosts.run("cp-1", &sign)?;
    // Both names are links to one file.
    let install = format!(
        "key=$(openssl pkey -in {SERVING}.key); printf '%s%s\\n' '{short}' \"$key\" >{SERVING}.crt"
    );
    hosts.run(worker, &install)?;
    stage.tell(cluster.name, Happened::ByHand);

    let others = || {
        let read = |node: &&str| hosts.run(node, &format!("sha256sum {SERVING}.crt"));
        let each = cluster.control_plane.iter().map(read);
        each.collect::<Result<Vec<_>>>()
    };
    let before = others()?;
    let renew = |days| {
        [
            "certs",
            "renew",
            "--expiring-within",
            days,
            "--yes",
            "-f",
            &cluster.file,
        ]
    };
    has_nothing_to_do(stage, &renew("20"))?;
    stage.succeed(&renew("364"))?;
    stage.check_eq("the other kubelets keep theirs", &others()?, &before);
    let address = hosts.address(worker)?;
    let is_new = format!(
        "served=$(openssl s_client -connect {address}:10250 </dev/null 2>/dev/null | openssl x509)
         test \"$served\" = \"$(openssl x509 -in {SERVING}.crt)\"
         echo \"$served\" | openssl x509 -noout -checkend $((364 * 86400))
         echo \"$served\" | openssl verify -CAfile /etc/kubernetes/pki/ca.crt -verify_ip {address}"
    );
    let what = format!("the kubelet of {worker} serves a new certificate for a year");
    stage.wait(&what, WITHIN, |_| hosts.holds(worker, &is_new));
    Ok(())
}
