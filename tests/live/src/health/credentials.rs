//! Users get kubeconfigs of their own and lose their rights, and a CA nears its end.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use anyhow::{Context as _, Result};
use quorate_testkit::conform::Happened;

use super::cluster::{CONTROL_PLANE, Cluster, NAME};
use crate::{
    create::bring_up::healthy,
    harness::stage::{Stage, said},
};

const WITHIN: Duration = Duration::from_secs(60);

/// Runs `quorate kubeconfig`, and returns what it has printed.
fn write(stage: &mut Stage, cluster: &Cluster, options: &str) -> Result<String> {
    let command = ["kubeconfig", "--force", "-f", &cluster.file];
    let words = Vec::from_iter(command.into_iter().chain(options.split(' ')));
    let text = said(&stage.succeed(&words)?);
    stage.say(&text);
    Ok(text)
}

fn kubectl(stage: &Stage, file: &str, line: &str) -> Result<String> {
    stage.kubectl(
        &stage.directory.join(file),
        &Vec::from_iter(line.split(' ')),
    )
}

/// Waits until `get nodes` succeeds, or fails with this error.
fn await_access(stage: &mut Stage, file: &str, error: Option<&str>) {
    let what = format!("{file} is {}", error.unwrap_or("allowed"));
    stage.wait(&what, WITHIN, |stage| {
        match (kubectl(stage, file, "get nodes"), error) {
            (Err(seen), Some(error)) => seen.to_string().contains(error),
            (result, _) => result.is_ok() && error.is_none(),
        }
    });
}

/// Runs the scenario `user-kubeconfig`, with the commands of `docs/reference/kubeconfigs.md`.
pub fn users(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    const BIND: &str = "create clusterrolebinding ops --clusterrole cluster-admin --group ops";
    let text = write(
        stage,
        cluster,
        "--user alice@example.org --group ops --group dev",
    )?;
    let alice = &format!("{NAME}-alice@example.org.kubeconfig");
    let mode = fs::metadata(stage.directory.join(alice))?
        .permissions()
        .mode();
    stage.check_eq("only its owner reads the file", &(mode & 0o777), &0o600);
    let next = text.split_once(&format!("Next: `kubectl --kubeconfig {alice} "));
    let next = next.and_then(|(_, rest)| rest.split('`').next());
    let rights = kubectl(stage, alice, next.context("there is no next command")?)?;
    stage.check(
        "the next command lists few rights",
        rights.contains("selfsubjectreviews")
            && !rights.contains("*.*")
            && !text.contains("warning"),
    );
    let identity = kubectl(stage, alice, "auth whoami")?;
    stage.check(
        "the API server knows the user and the groups",
        identity.contains(" alice@example.org\n")
            && identity.contains("[ops dev system:authenticated]"),
    );
    await_access(stage, alice, Some("Forbidden"));
    let text = write(stage, cluster, "--out admin")?;
    stage.check("admin.conf gets no warning", !text.contains("warning"));
    kubectl(stage, "admin", BIND)?;
    await_access(stage, alice, None);

    write(
        stage,
        cluster,
        "--user bob --group ops --valid-for 10s --out bob",
    )?;
    await_access(stage, "bob", None);
    await_access(stage, "bob", Some("You must be logged in"));

    kubectl(
        stage,
        alice,
        "delete clusterrolebinding kubeadm:cluster-admins",
    )?;
    await_access(stage, "admin", Some("Forbidden"));
    kubectl(stage, alice, "delete --wait=false clusterrolebinding ops")?;
    await_access(stage, alice, Some("Forbidden"));
    let text = write(stage, cluster, "--out admin")?;
    stage.check(
        "a revoked one does",
        text.contains("admin.conf has no rights"),
    );
    write(
        stage,
        cluster,
        "--user carol --group system:masters --out carol",
    )?;
    kubectl(stage, "carol", BIND)?;
    await_access(stage, alice, None);

    kubectl(stage, "carol", "delete clusterrolebinding ops")?;
    stage.tell(NAME, Happened::ByHand);
    let file = &cluster.file;
    stage.succeed(&[
        "apply",
        "--yes",
        "--accept",
        "admin-revoked=cp-1",
        "-f",
        file,
    ])?;
    await_access(stage, "admin", None);
    Ok(())
}

/// Runs the scenario `ca-expiry`.
pub fn ca_expiry(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    const CA: &str = "/etc/kubernetes/pki/front-proxy-ca";
    let original = cluster.hosts.run("cp-1", &format!("cat {CA}.crt"))?;
    let install = |pem: &str| {
        let script = format!("echo '{}' >{CA}.new; mv {CA}.new {CA}.crt", pem.trim());
        CONTROL_PLANE
            .into_iter()
            .try_for_each(|node| cluster.hosts.run(node, &script).map(drop))
    };
    let status_with = |stage: &Stage, days: u32| {
        let sign = format!("openssl x509 -in {CA}.crt -signkey {CA}.key -days {days}");
        install(&cluster.hosts.run("cp-1", &sign)?)?;
        let output = stage.quorate(&["status", "-f", &cluster.file])?;
        stage.say(&said(&output));
        let sentence = "the CA in pki/front-proxy-ca.crt expires in ";
        anyhow::Ok((output.status.code(), said(&output).contains(sentence)))
    };
    let seen = [
        status_with(stage, 400)?,
        status_with(stage, 300)?,
        status_with(stage, 20)?,
    ];
    stage.check_eq(
        "`status` says nothing, has a notice, and then a problem",
        &seen,
        &[(Some(0), false), (Some(0), true), (Some(10), true)],
    );
    let lease = "systemctl start quorate-monitor.service; kubectl get leases -A -o yaml";
    stage.wait("the monitor reports it too", WITHIN, |_| {
        cluster
            .as_admin(lease)
            .is_ok_and(|text| text.contains("ca-expires"))
    });
    install(&original)?;
    healthy(stage, &cluster.file, WITHIN).map(drop)
}
