//! Plays for a running cluster: `certs.yml`, `maintain.yml`, `upgrade.yml` and `remove.yml`, on a cluster that `quorate apply` created.

use std::{fs, process::Output};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    cluster::{CONTROL_PLANE, Cluster, HOSTS, NAME},
    site::{ANSIBLE, OLDEST, changes, play},
};
use crate::{
    harness::{
        bare::Bare,
        stage::{Stage, said},
    },
    maintenance::certificates,
    upgrade::minor::{KUBECTL, name_version},
};

const NEW: &str = crate::catalogue::PATCH_PAIR[1];

/// Runs the scenario `ansible-day2`. It upgrades the cluster and removes its worker, so it is the last of its chain.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let Cluster { hosts, file, .. } = cluster;
    // The hosts are still blank if no scenario has run on them.
    stage.succeed(&["apply", "--yes", "-f", file])?;

    renewed(stage, hosts)?;
    maintained(stage, hosts)?;
    upgraded(stage, hosts, file)?;
    removed(stage, hosts, file)?;
    let locks = stage.json(&["lock", "show", "-f", file, "-o", "json"])?;
    stage.check(
        "no host holds the lock",
        !locks.to_string().contains("\"operator\""),
    );
    Ok(())
}

/// Runs a playbook of the collection, which has to succeed.
fn succeeds(stage: &mut Stage, which: &str, book: &str, more: &[&str]) -> Result<Output> {
    // A play writes no journal, but the run that spreads cluster DNS at its end does.
    stage.tell(NAME, Happened::ByHand);
    let output = play(stage, which, &format!("quorate.cluster.{book}"), more)?;
    let what = format!("{book}.yml succeeds with {more:?}");
    stage.check(&what, output.status.success());
    Ok(output)
}

/// Runs a playbook again, which changes no host. The inventory no longer has the host `gone`.
fn changes_nothing(stage: &mut Stage, book: &str, more: &[&str], gone: Option<&str>) -> Result<()> {
    let again = succeeds(stage, ANSIBLE, book, more)?;
    let names = HOSTS.map(|(host, _)| host);
    changes(
        stage,
        &again,
        names.into_iter().filter(|host| Some(*host) != gone),
        &[],
    );
    Ok(())
}

fn nodes(hosts: &Bare) -> Result<String> {
    hosts.run("cp-1", &format!("{KUBECTL} get nodes --no-headers"))
}

fn renewed(stage: &mut Stage, hosts: &Bare) -> Result<()> {
    hosts.run("cp-2", &certificates::issuing(stage, "48h"))?;
    let lasts = "openssl x509 -checkend 8640000 -in /etc/kubernetes/pki/apiserver.crt";
    let checked = succeeds(stage, ANSIBLE, "certs", &["--check", "--diff"])?;
    stage.check(
        "check mode shows the certificates that expire, and leaves them",
        said(&checked).contains("days left") && !hosts.holds("cp-2", lasts),
    );
    succeeds(stage, ANSIBLE, "certs", &[])?;
    stage.check("the certificate lasts 100 days", hosts.holds("cp-2", lasts));
    changes_nothing(stage, "certs", &[], None)
}

fn maintained(stage: &mut Stage, hosts: &Bare) -> Result<()> {
    let command = r#"{"quorate_maintain_nodes": ["w-1"], "quorate_maintain_command": "word=ran; HOME=/there; echo $word $HOME >>/root/ran"}"#;
    succeeds(stage, OLDEST, "maintain", &["-e", command])?;
    stage.check_eq(
        "the command ran once, as it was written",
        &hosts.run("w-1", "cat /root/ran || true")?.trim(),
        &"ran /there",
    );

    let boot = |node| hosts.run(node, "cat /proc/sys/kernel/random/boot_id");
    let before = (boot("cp-1")?, boot("cp-2")?);
    let reboot = "quorate_maintain_nodes=cp-2 quorate_maintain_reboot=true";
    succeeds(stage, ANSIBLE, "maintain", &["-e", reboot])?;
    stage.check(
        "only cp-2 has booted again",
        boot("cp-1")? == before.0 && boot("cp-2")? != before.1,
    );
    let nodes = nodes(hosts)?;
    stage.check(
        &format!("all nodes are Ready and accept pods:\n{nodes}"),
        nodes.matches(" Ready ").count() == 4,
    );
    Ok(())
}

fn upgraded(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    name_version(stage, file, NEW)?;
    let safe = stage.directory.join("safe");
    let variables = format!(
        "quorate_upgrade_to={NEW} quorate_upgrade_backup={}",
        safe.display()
    );
    succeeds(stage, ANSIBLE, "upgrade", &["-e", &variables])?;
    let saved = fs::read_dir(&safe).into_iter().flatten().flatten();
    let backups = saved.filter(|file| file.path().extension().is_some_and(|it| it == "age"));
    stage.check_eq("one backup is on the controller", &backups.count(), &1);
    let nodes = nodes(hosts)?;
    let is_new = |line: &&str| line.contains(" Ready ") && line.ends_with(NEW);
    stage.check(
        &format!("all nodes accept pods with the new kubelet:\n{nodes}"),
        nodes.lines().filter(is_new).count() == 4,
    );
    let version = format!(
        "{KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes get --raw /version | grep -F v{NEW}"
    );
    for node in CONTROL_PLANE {
        stage.check(&format!("{node} serves {NEW}"), hosts.holds(node, &version));
    }
    changes_nothing(stage, "upgrade", &["-e", &variables], None)
}

fn removed(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    let kept = text
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("workers:"));
    fs::write(file, kept.collect::<String>())?;
    let node = ["-e", "quorate_remove_node=w-1"];
    succeeds(stage, OLDEST, "remove", &node)?;
    stage.check("its Node is gone", !nodes(hosts)?.contains("w-1"));
    stage.check(
        "the worker was reset",
        hosts.holds(
            "w-1",
            "test ! -e /etc/kubernetes/kubelet.conf; ! pgrep -x kubelet",
        ),
    );
    changes_nothing(stage, "remove", &node, Some("w-1"))
}
