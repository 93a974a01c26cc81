//! Backups under load, a restore, and the loss of two and of all three control-plane nodes. kubectl and etcdctl check the results.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;
use serde_json::json;

use crate::{
    bring_up::nothing_to_do,
    killed::{Ended, Place, run_until},
    load::Load,
    masters::Masters,
    pages::{self, Reading},
    stage::{Stage, finish, said},
};

pub const NODES: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
const CANARY: &str = "canary-5f1d0c";
const WITHIN: Duration = Duration::from_secs(120);

/// The commands of the guide, then the loss of the quorum.
pub fn run(stage: &mut Stage) -> Result<()> {
    let cluster = Masters::begin(stage, "live-restore", "172.31.76.0/24")?;
    let file = cluster.file();
    let token = populate(stage)?;
    let load = Load::start(&stage.directory.join("kubeconfig"))?;
    let parts = [("backups", load.now())];
    let backup = create(stage, file)?;
    let directory = stage.directory.clone();
    let words = [("cluster.yaml", file), ("FILE", &backup)];
    pages::run(
        stage,
        "restore",
        &Reading {
            words: &words,
            directory: &directory,
            after: &|_, _| Ok(()),
        },
    )?;
    load.finish(stage, &parts)?;
    monitored(stage, file)?;

    kubectl(stage, "delete secret saved")?;
    let newer = write(stage, "newer")?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    restored(stage, &token, newer, 2)?;
    stage.check(
        "an object from after the backup is gone",
        !exists(stage, "newer")?,
    );
    cluster.judge(stage, &NODES)?;
    for node in NODES {
        let kept = "ls /var/lib/etcd/member.before-restore-*/snap/db";
        stage.check(
            &format!("{node} keeps its previous data"),
            cluster.hosts().holds(node, kept),
        );
        let leaks = format!(
            "! grep -rqs --exclude-dir=bundles --exclude-dir=bin {CANARY} /var/lib/quorate /run/quorate /tmp"
        );
        stage.check(
            &format!("no Secret is in Quorate's files on {node}"),
            cluster.hosts().holds(node, &leaks),
        );
    }

    // One lost host is reinstalled, and a new one takes the place of the other.
    let last = write(stage, "before-the-loss")?;
    destroy(stage, file, &["cp-1", "cp-3"])?;
    let nodes = ["cp-1", "cp-2", "cp-4"];
    cluster.want(stage, &nodes)?;
    stage.succeed(&["recover", "--yes", "-f", file])?;
    restored(stage, &token, last, 3)?;
    stage.check(
        "the last write before the loss is there",
        exists(stage, "before-the-loss")?,
    );
    cluster.judge(stage, &nodes)?;
    let timer = "systemctl is-active quorate-backup.timer";
    stage.check(
        "the new node has the backup schedule",
        cluster.hosts().holds("cp-4", timer),
    );
    Ok(())
}

/// A restore is killed in each phase, and a node loses power meanwhile. Then all control-plane nodes are lost.
pub fn disaster(stage: &mut Stage) -> Result<()> {
    const PLACES: [Place; 6] = [
        Place::standing(&["stepStarted", "restoreStaged"], 3),
        Place::standing(&["stepStands", "restoreStopped"], 1),
        Place::standing(&["stepStarted", "restoreInstalled"], 1),
        Place::standing(&["stepStarted", "restoreStarted"], 1),
        Place::standing(&["stepStarted", "guarded"], 1),
        Place::standing(&["stepStarted", "restoreFinished"], 1),
    ];
    let cluster = Masters::begin(stage, "live-disaster", "172.31.77.0/24")?;
    let (file, hosts) = (cluster.file(), cluster.hosts());
    let token = populate(stage)?;
    let backup = create(stage, file)?;
    let restore = ["restore", &backup, "--yes", "-f", file];
    let newer = write(stage, "newer")?;
    for (number, place) in PLACES.iter().enumerate() {
        let ended = run_until(stage, &restore, place)?;
        stage.check_eq(
            &format!("restore {number} is killed"),
            &ended,
            &Ended::Killed,
        );
        if number == 2 {
            hosts.power_off("cp-2")?;
            hosts.power_on("cp-2")?;
            hosts.booted("cp-2")?;
            stage.check(
                "a stopped node stays stopped after a boot",
                hosts.holds("cp-2", "! pgrep -x 'kubelet|etcd'"),
            );
            let apply = stage.quorate(&["apply", "--yes", "-f", file])?;
            stage.check(
                "`apply` is refused meanwhile",
                said(&apply).contains("restore-unfinished"),
            );
        }
    }
    stage.succeed(&restore)?;
    restored(stage, &token, newer, 2)?;
    stage.check(
        "an object from after the backup is gone",
        !exists(stage, "newer")?,
    );

    // The same backup once more: its revisions must not repeat those of the first restore.
    let newer = write(stage, "newer")?;
    destroy(stage, file, &NODES)?;
    stage.succeed(&restore)?;
    restored(stage, &token, newer, 3)?;
    cluster.judge(stage, &NODES)?;

    // The restored cluster is an ordinary one.
    nothing_to_do(stage, file)?;
    stage.tell("live-disaster", Happened::ByHand);
    stage.succeed(&["replace", "cp-3", "--yes", "-f", file])?;
    cluster.judge(stage, &NODES)
}

/// The timer starts a backup by itself, and promtool accepts its metrics and the alert rules.
fn monitored(stage: &mut Stage, file: &str) -> Result<()> {
    const FOLDER: &str = "/var/lib/prometheus/node-exporter";
    let soon = format!("set -e; d=/run/systemd/system/quorate-backup.timer.d; mkdir -p {FOLDER} $d
         printf '[Timer]\\nOnCalendar=%s\\nRandomizedDelaySec=0\\nAccuracySec=1\\n' \"$(date -d +10sec '+%F %T')\" >$d/soon.conf
         systemctl daemon-reload; systemctl restart quorate-backup.timer
         timeout 120 sh -c 'until cat {FOLDER}/quorate-backup.prom 2>/dev/null; do sleep 1; done'");
    let metrics = stage.on_host(file, "cp-2", &soon)?;
    stage.check(
        "the timer has taken another backup",
        metrics.contains("\nquorate_backup_last_failed 0\n")
            && !metrics.contains("\nquorate_backup_stored 1\n"),
    );
    fs::write(stage.directory.join("metrics"), metrics)?;
    let script = r#"set -e; apt-get update -q; apt-get download prometheus; dpkg-deb -x prometheus_*.deb .
        usr/bin/promtool check metrics <metrics; usr/bin/promtool test rules "$0""#;
    let mut promtool = Command::new("sh");
    promtool
        .args(["-c", script])
        .arg(fs::canonicalize("monitoring/alerts.test.yaml")?);
    let output = finish(promtool.current_dir(&stage.directory))?;
    stage.check(
        "promtool accepts the metrics and the alert rules",
        output.status.success(),
    );
    stage.say(&String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Takes a backup, and returns its path.
pub fn create(stage: &mut Stage, file: &str) -> Result<String> {
    let output = stage.succeed(&["backup", "create", "-f", file])?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn destroy(stage: &mut Stage, file: &str, hosts: &[&str]) -> Result<()> {
    for host in hosts {
        stage.succeed(&["local", "destroy", host, "--yes", "-f", file])?;
    }
    Ok(())
}

/// Runs kubectl with the kubeconfig from before all restores.
fn kubectl(stage: &Stage, words: &str) -> Result<String> {
    stage.kubectl(
        &stage.directory.join("kubeconfig"),
        &words.split(' ').collect::<Vec<_>>(),
    )
}

/// Creates a Secret and a Deployment. Returns a token of a service account.
pub fn populate(stage: &Stage) -> Result<String> {
    kubectl(
        stage,
        &format!("create secret generic saved --from-literal=key={CANARY}"),
    )?;
    kubectl(
        stage,
        &format!("create deployment app --image={}", stage.image("pause")?),
    )?;
    kubectl(stage, "create token default")
}

/// Creates a ConfigMap, and returns its revision.
pub fn write(stage: &Stage, name: &str) -> Result<u64> {
    let revision = kubectl(
        stage,
        &format!("create configmap {name} -o jsonpath={{.metadata.resourceVersion}}"),
    )?;
    revision.parse().context("a revision is a number")
}

fn exists(stage: &Stage, name: &str) -> Result<bool> {
    Ok(!kubectl(stage, &format!("get configmap {name} --ignore-not-found"))?.is_empty())
}

/// Checks that Kubernetes has survived. `seen` is a revision from before the restore. Without the revision bump, the first two checks fail.
pub fn restored(stage: &mut Stage, token: &str, seen: u64, replicas: u8) -> Result<()> {
    let revision = write(stage, &format!("after-{seen}"))?;
    stage.check(
        &format!("revisions go on: {revision} after {seen}"),
        revision > seen,
    );
    let watch = kubectl(
        stage,
        &format!("get --raw /api/v1/configmaps?watch=1&timeoutSeconds=5&resourceVersion={seen}"),
    );
    let watch = watch.unwrap_or_else(|error| error.to_string());
    stage.check(
        "a watch from before the restore fails visibly",
        watch.contains("too old resource version"),
    );
    let secret = kubectl(
        stage,
        "get secret saved -o go-template={{.data.key|base64decode}}",
    )?;
    stage.check("the Secret has its value", secret == CANARY);

    let review = stage.directory.join("review.json");
    let object = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": { "token": token.trim() } });
    fs::write(&review, object.to_string())?;
    let valid = kubectl(
        stage,
        &format!(
            "create --validate=false -f {} -o jsonpath={{.status.authenticated}}",
            review.display()
        ),
    )?;
    stage.check("a token from before the backup is valid", valid == "true");

    kubectl(
        stage,
        &format!("scale deployment app --replicas={replicas}"),
    )?;
    stage.wait(
        "controllers, scheduler and kubelet start new pods",
        WITHIN,
        |stage| {
            kubectl(
                stage,
                "get deployment app -o jsonpath={.status.readyReplicas}",
            )
            .is_ok_and(|ready| ready == replicas.to_string())
        },
    );
    Ok(())
}
