//! Interrupted restores and recoveries, and the loss of all control-plane nodes. kubectl and etcdctl check the results.

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;
use serde_json::json;

use super::{
    archives,
    continuity::{Continuity, TOO_OLD},
    copies,
};
use crate::{
    create::bring_up::nothing_to_do,
    harness::{
        bare::Bare,
        judge::ETCDCTL,
        kill::{self, Ended, Place, run_until},
        pages::{self, Reading},
        stage::{Stage, said},
    },
    membership::control_plane_nodes::ControlPlaneNodes,
};

pub const NODES: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
pub const CANARY: &str = "canary-5f1d0c";
const WITHIN: Duration = Duration::from_secs(120);

/// The commands of the guide to backups, and full disks. Then a restore is killed in each phase, and a node loses power meanwhile. So is a
/// recovery. At last all control-plane nodes and the worker are lost.
pub fn disaster(stage: &mut Stage) -> Result<()> {
    const PLACES: [Place; 6] = [
        Place::at_lines(&["stepStarted", "restoreStaged"], 3),
        Place::at_lines(&["stepStands", "restoreStopped"], 1),
        Place::at_lines(&["stepStarted", "restoreInstalled"], 1),
        Place::at_lines(&["stepStarted", "restoreStarted"], 1),
        Place::at_lines(&["stepStarted", "guarded"], 1),
        Place::at_lines(&["stepStarted", "restoreFinished"], 1),
    ];
    let cluster = ControlPlaneNodes::begin(stage, "live-disaster", "172.31.77.0/24")?;
    let (file, hosts) = (cluster.file(), cluster.hosts());
    let token = populate(stage)?;
    let (first, directory) = (create(stage, file)?, stage.directory.clone());
    let reading = Reading {
        words: &[("cluster.yaml", file), ("FILE", &first)],
        directory: &directory,
        after: &|_, _| Ok(()),
    };
    pages::run(stage, "disaster", &reading)?;
    archives::open_with_stock_tools(stage, &first)?;
    archives::without_ctr(stage, hosts, file)?;
    archives::monitored(stage, file)?;
    copies::in_turns(stage, hosts, &NODES)?;
    archives::full_disks(stage, hosts, file)?;

    // This one contains the schedule.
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

    let restored_id = cluster_id(hosts)?;
    let last = write(stage, "before-the-loss")?;
    destroy(stage, file, &["cp-1", "cp-3"])?;
    let recover = ["recover", "--yes", "-f", file];
    for (number, place) in PLACES.iter().enumerate() {
        let ended = run_until(stage, &recover, place)?;
        let what = format!("recovery {number} is killed");
        stage.check_eq(&what, &ended, &Ended::Killed);
    }
    stage.succeed(&recover)?;
    stage.check(
        "the same members have another cluster ID, so the previous ones cannot join",
        cluster_id(hosts)? != restored_id,
    );
    restored(stage, &token, last, 1)?;
    stage.check(
        "the last write before the loss is there",
        exists(stage, "before-the-loss")?,
    );

    // The same backup once more: its revisions must not repeat those of the first restore.
    let newer = write(stage, "newer")?;
    destroy(stage, file, &NODES)?;
    without_the_worker(stage, file, &restore)?;
    restored(stage, &token, newer, 3)?;
    cluster.judge(stage, &NODES)?;
    let timer = "systemctl is-active quorate-backup.timer";
    stage.check(
        "the new nodes have the schedule of the backup",
        NODES.iter().all(|node| hosts.holds(node, timer)),
    );
    archives::no_secret_outside(stage, hosts, &NODES, CANARY)?;

    // The restored cluster is an ordinary one.
    nothing_to_do(stage, file)?;
    stage.tell("live-disaster", Happened::ByHand);
    stage.succeed(&["replace", "cp-3", "--yes", "-f", file])?;
    cluster.judge(stage, &NODES)
}

/// The ID of the cluster of cp-2. etcd rejects peers with another one.
fn cluster_id(hosts: &Bare) -> Result<u64> {
    let status = hosts.run("cp-2", &format!("{ETCDCTL} endpoint status -w json"))?;
    let status: serde_json::Value = serde_json::from_str(&status)?;
    let id = status[0]["Status"]["header"]["cluster_id"].as_u64();
    id.context("etcdctl prints no cluster ID")
}

/// Destroys the worker, and confirms that to the restore. Afterwards a new host joins under its name.
fn without_the_worker(stage: &mut Stage, file: &str, restore: &[&str]) -> Result<()> {
    destroy(stage, file, &["w-1"])?;
    stage.tell("live-disaster", Happened::ByHand);
    let text = fs::read_to_string(file)?;
    fs::write(
        file,
        text.replace("workers: { count: 1 }", "workers: { count: 0 }"),
    )?;
    stage.succeed(&[restore, &["--accept", "worker-may-run=w-1"][..]].concat())?;
    let node = kubectl(stage, "get node w-1 --ignore-not-found -o name")?;
    stage.check_eq("the lost worker has no Node", &node.as_str(), &"");
    let pods = kubectl(stage, "get pods --field-selector spec.nodeName=w-1 -o name")?;
    stage.check_eq(
        "no pod of the Deployment is bound to it",
        &pods.as_str(),
        &"",
    );
    fs::write(file, text)?;
    stage.tell("live-disaster", Happened::ByHand);
    stage.succeed(&["apply", "--yes", "-f", file])?;
    Ok(())
}

/// A restore and a recovery are killed at each step on each host, and continued.
pub fn killed(stage: &mut Stage) -> Result<()> {
    let cluster = ControlPlaneNodes::begin(stage, "live-restore-kill", "172.31.121.0/24")?;
    let file = cluster.file();
    let token = populate(stage)?;
    let backup = create(stage, file)?;
    let interrupted = |stage: &mut Stage, verb: &[&str]| -> Result<()> {
        let steps = kill::at_every_step(stage, verb)?;
        stage.say(&format!("{} was killed at {steps:?}", verb[0]));
        let lock = stage.succeed(&["lock", "show", "-o", "json", "-f", file])?;
        stage.check(
            &format!("{} leaves no lock", verb[0]),
            !said(&lock).contains("\"operator\""),
        );
        for phase in ["Staged", "Stopped", "Installed", "Started", "Finished"] {
            let state = format!("restore{phase}");
            stage.check(
                &format!("{} was killed at {state}", verb[0]),
                steps.iter().any(|(_, killed)| *killed == state),
            );
        }
        Ok(())
    };

    let newer = write(stage, "newer")?;
    interrupted(stage, &["restore", &backup, "--yes", "-f", file])?;
    restored(stage, &token, newer, 2)?;
    stage.check(
        "an object from after the backup is gone",
        !exists(stage, "newer")?,
    );

    let last = write(stage, "before-the-loss")?;
    destroy(stage, file, &["cp-1", "cp-3"])?;
    let nodes = ["cp-1", "cp-2", "cp-4"];
    cluster.want(stage, &nodes)?;
    interrupted(stage, &["recover", "--yes", "-f", file])?;
    restored(stage, &token, last, 3)?;
    stage.check(
        "the last write before the loss is there",
        exists(stage, "before-the-loss")?,
    );
    cluster.judge(stage, &nodes)
}

/// Takes a backup, and returns its path.
pub fn create(stage: &mut Stage, file: &str) -> Result<String> {
    let output = stage.succeed(&["backup", "create", "-f", file])?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Deletes these hosts with their disks.
pub fn destroy(stage: &mut Stage, file: &str, hosts: &[&str]) -> Result<()> {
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
    populate_with(stage, stage.image("pause")?)
}

/// Like [`populate`], with this image.
pub fn populate_with(stage: &Stage, image: &str) -> Result<String> {
    kubectl(
        stage,
        &format!("create secret generic saved --from-literal=key={CANARY}"),
    )?;
    kubectl(stage, &format!("create deployment app --image={image}"))?;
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

/// Whether there is a ConfigMap with this name.
pub fn exists(stage: &Stage, name: &str) -> Result<bool> {
    Ok(!kubectl(stage, &format!("get configmap {name} --ignore-not-found"))?.is_empty())
}

/// Checks that Kubernetes has survived. `seen` is a revision from before the restore.
pub fn restored(stage: &mut Stage, token: &str, seen: u64, replicas: u8) -> Result<()> {
    let written = write(stage, &format!("after-{seen}"))?;
    let watch = kubectl(
        stage,
        &format!("get --raw /api/v1/configmaps?watch=1&timeoutSeconds=5&resourceVersion={seen}"),
    );
    let watch = watch.unwrap_or_else(|error| error.to_string());
    let observed = Continuity {
        seen,
        written,
        is_expired: watch.contains(TOO_OLD),
    };
    observed.check(stage, "the API");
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
