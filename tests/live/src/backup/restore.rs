//! Objects that a restore has to keep, and the checks of a restored cluster with kubectl. Start at [`populate`] and [`restored`].

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::continuity::{Continuity, TOO_OLD};
use crate::harness::stage::{Stage, said};

pub const NODES: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
pub const CANARY: &str = "canary-5f1d0c";
const WITHIN: Duration = Duration::from_secs(120);

/// Takes a backup, and returns its path.
pub fn create(stage: &mut Stage, file: &str) -> Result<String> {
    let output = stage.succeed(&["backup", "create", "-f", file])?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Runs a command that has to end with this exit code and print these words. Returns all that it printed.
pub fn ends_with(stage: &mut Stage, command: &[&str], code: i32, words: &str) -> Result<String> {
    let output = stage.quorate(command)?;
    let text = said(&output);
    let holds = output.status.code() == Some(code) && text.contains(words);
    stage.check(&format!("it ends with {code}, and says: {words}"), holds);
    ensure!(holds, "{text}");
    Ok(text)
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
    // The default of one hour may end before a chain does.
    kubectl(stage, "create token default --duration=24h")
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
    wait_for_replicas(
        stage,
        "controllers, scheduler and kubelet start new pods",
        replicas,
    );
    Ok(())
}

/// Waits until the Deployment of [`populate`] has this number of ready pods.
pub fn wait_for_replicas(stage: &mut Stage, what: &str, replicas: u8) {
    stage.wait(what, WITHIN, |stage| {
        kubectl(
            stage,
            "get deployment app -o jsonpath={.status.readyReplicas}",
        )
        .is_ok_and(|ready| ready == replicas.to_string())
    });
}
