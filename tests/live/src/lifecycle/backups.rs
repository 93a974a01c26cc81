//! Backups under load, a restore, and a recovery from a lost quorum. The last two are the commands of the guide.

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;
use serde_json::Value;

use super::cluster::{Cluster, NAME};
use crate::{
    backup::{
        archives::no_secret_outside,
        continuity::{self, Continuity, History},
        copies,
        restore::{CANARY, create, exists, restored, write},
    },
    convert::conversion::pinned,
    harness::{
        judge::ETCDCTL,
        pages::{self, Reading},
        stage::Stage,
    },
};

/// A manual and a scheduled backup.
pub fn take(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let file = &cluster.file;
    let load = cluster.load(stage, "quorate-live-backup")?;
    let mut parts = vec![("a manual backup", load.now())];
    let backup = create(stage, file)?;
    stage.succeed(&["backup", "verify", &backup])?;
    parts.push(("a scheduled backup", load.now()));
    copies::copied(stage, &cluster.hosts, file, cluster.nodes())?;
    load.finish(stage, &parts)?;
    cluster.check(stage)
}

/// Restores a backup that was taken while clients wrote.
pub fn restore(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    const NAMESPACE: &str = "quorate-live-restore";
    let load = cluster.load(stage, NAMESPACE)?;
    let part = ("a backup", load.now());
    let output = stage.succeed(&["backup", "create", "-o", "json", "-f", &cluster.file])?;
    let seen = load.finish_recorded(stage, part)?;
    let saved: Value = serde_json::from_slice(&output.stdout)?;
    let (backup, revision) = saved["file"]
        .as_str()
        .zip(saved["backup"]["revision"].as_u64())
        .context("the backup has no file or no revision")?;

    cluster.api.kubectl(stage, &["delete", "secret", "saved"])?;
    let newer = write(stage, "newer")?;
    continuity::detects_a_missing_bump(stage, backup, newer)?;
    let file = format!("{} --yes", cluster.file);
    let words = [("cluster.yaml", file.as_str()), ("FILE", backup)];
    rebuild(stage, cluster, "restore", &words, newer)?;
    History::until(revision, seen).check(stage, &config_maps(stage, cluster, NAMESPACE)?);
    restored(stage, &cluster.token, newer, 2)?;
    stage.check(
        "an object from after the backup is gone",
        !exists(stage, "newer")?,
    );
    for node in cluster.nodes() {
        let kept = "ls /var/lib/etcd/member.before-restore-*/snap/db";
        let what = format!("{node} keeps its previous data");
        stage.check(&what, cluster.hosts.holds(node, kept));
    }
    cluster.check(stage)
}

/// Two nodes are lost for good, one of them with the shared address. New hosts take their places.
pub fn recover(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    const NAMESPACE: &str = "quorate-live-recover";
    let holder = cluster.holder()?;
    let mut others = cluster.nodes().iter().filter(|node| **node != holder);
    let (survivor, other) = others.next().zip(others.next()).context("three nodes")?;
    let (survivor, lost) = (*survivor, [holder, *other]);

    let load = cluster.load(stage, NAMESPACE)?.keeping_its_writes();
    let part = ("before the loss", load.now());
    let last = write(stage, "before-the-loss")?;
    let seen = load.finish_recorded(stage, part)?;
    // A survivor may lack the last writes. After a linearizable read it has them all.
    cluster.hosts.run(survivor, &format!("{ETCDCTL} get /"))?;
    let mut file = format!("{} --yes", cluster.file);
    for node in lost {
        cluster.hosts.power_off(node)?;
        file += &format!(" --accept not-proven-off={node}");
    }
    let status = stage.quorate(&["status", "-f", &cluster.file])?;
    stage.check("`status` does not say healthy", !status.status.success());
    let new = [
        cluster.substitute(stage, lost[0])?,
        cluster.substitute(stage, lost[1])?,
    ];
    pinned(stage, &cluster.hosts, &cluster.file, &new)?;

    rebuild(stage, cluster, "recover", &[("cluster.yaml", &file)], last)?;
    History::until(u64::MAX, seen).check(stage, &config_maps(stage, cluster, NAMESPACE)?);
    restored(stage, &cluster.token, last, 3)?;
    stage.check(
        "a write from before the loss is there",
        exists(stage, "before-the-loss")?,
    );
    cluster.check(stage)?;
    no_secret_outside(stage, &cluster.hosts, cluster.nodes(), CANARY)
}

/// Runs the guide's block for a scenario, while a client watches from the revision `seen`.
fn rebuild(
    stage: &mut Stage,
    cluster: &Cluster,
    scenario: &str,
    words: &[(&str, &str)],
    seen: u64,
) -> Result<()> {
    let directory = stage.directory.clone();
    let reading = Reading {
        words,
        directory: &directory,
        after: &|_, _| Ok(()),
    };
    continuity::watched(stage, &cluster.api.kubeconfig, seen, |stage| {
        pages::run(stage, scenario, &reading)
    })?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    let node = cluster.nodes()[0];
    let etcdctl = |words: &str| cluster.hosts.run(node, &format!("{ETCDCTL} {words}"));
    Continuity::of_etcd(seen, etcdctl)?.check(stage, "etcd");
    Ok(())
}

fn config_maps(stage: &Stage, cluster: &Cluster, namespace: &str) -> Result<Value> {
    let list = ["get", "configmaps", "-n", namespace, "-o", "json"];
    Ok(serde_json::from_str(&cluster.api.kubectl(stage, &list)?)?)
}
