//! Upgrades that take etcd to its next minor version, with the mixed version proxy: from 1.36 ([`run`]), and from 1.35 ([`two_minors`]).

use std::{
    fs,
    process::{Child, Stdio},
    time::Duration,
};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    minor::{KUBECTL, name_version, stops},
    patch::{check_version, stage_only},
};
use crate::{
    backup::restore,
    harness::{
        bare::Bare,
        judge::members,
        load::Load,
        stage::{Stage, said, tail},
    },
};

const NAME: &str = "live-upgrade-etcd";
const NEW: &str = "1.37.3";
const BETWEEN: &str = "1.36.8";
const NODES: [&str; 3] = ["cp-1", "cp-2", "cp-3"];

/// The output of a command that runs in the background.
const LOG: &str = "upgrade.log";

/// Only the new version serves it.
const NEW_RESOURCE: &str = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";

/// An API server asks a restarted peer for its resources at intervals that double.
const WITHIN: Duration = Duration::from_secs(120);

/// Time for the first minor version, and for a node that is rolled back.
const LEG_WITHIN: Duration = Duration::from_secs(900);

/// Runs the case `upgrade-1.37`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = stage.local_cluster(NAME, "172.31.88.0/24", 3, 0)?;
    let text = fs::read_to_string(&file)?;
    let version = format!("kubernetes: {}\n", stage.kubernetes());
    let lines = text
        .split_inclusive('\n')
        .map(|line| match line.starts_with("kubernetes:") {
            true => version.as_str(),
            false => line,
        });
    fs::write(&file, lines.collect::<String>())?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let hosts = Bare::open(NAME)?;
    let kubeconfig = stage.directory.join("kubeconfig");
    let out = kubeconfig.display().to_string();
    stage.succeed(&["kubeconfig", "-f", &file, "--out", &out])?;
    // Each node asks its own API server.
    let own = format!("{KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes");
    let new_resource = format!("{own} get --raw {NEW_RESOURCE}");
    stage.check(
        "the old version does not serve the new resource",
        hosts.holds("cp-2", &format!("{new_resource} 2>&1 | grep NotFound")),
    );
    name_version(stage, &file, NEW)?;
    let upgrade = ["upgrade", "--to", NEW, "--yes", "-f", &file];

    stage_only(stage, &file, NODES.len())?;

    let load = Load::start(&kubeconfig)?;
    let mut parts = vec![("the proxy and the first node", load.now())];
    stage.succeed(&[&upgrade[..], &["--pause-after", "cp-1"]].concat())?;
    parts.push(("mixed versions", load.now()));
    let is_old = format!("{own} get --raw /version | grep v{}", stage.kubernetes());
    for node in ["cp-2", "cp-3"] {
        let proxies = format!("{is_old}; {new_resource} | grep StorageVersionMigrationList");
        let what = format!("the old API server of {node} proxies the new resource");
        stage.wait(&what, WITHIN, |_| hosts.holds(node, &proxies));
    }
    let logs = format!(
        "for pod in etcd-cp-1 etcd-cp-2; do {own} -n kube-system logs --tail=1 $pod | grep level; done"
    );
    for node in NODES {
        let what = format!("`kubectl logs` works through {node}");
        stage.wait(&what, WITHIN, |_| hosts.holds(node, &logs));
    }
    etcd_is(stage, &hosts, "cp-1", "3.7", "3.6");
    etcd_is(stage, &hosts, "cp-2", "3.6", "3.6");

    parts.push(("the last node fails", load.now()));
    let before = members(&hosts, "cp-1")?;
    lose_last_member(stage, &hosts, &upgrade)?;

    parts.push(("it joins again; the kubelets", load.now()));
    stage.succeed(&upgrade)?;
    let after = members(&hosts, "cp-1")?;
    let new = after.difference(&before);
    let new = new.map(|member| (member.name.as_str(), member.learner));
    stage.check_eq(
        "cp-3 is the only new one of three members, and votes",
        &(after.len(), new.collect::<Vec<_>>()),
        &(3, vec![("cp-3", false)]),
    );
    load.finish(stage, &parts)?;
    for node in NODES {
        etcd_is(stage, &hosts, node, "3.7", "3.7");
    }
    let config = format!("{KUBECTL} -n kube-system get configmap kubeadm-config -o yaml");
    stage.check(
        "kubeadm's configuration has the proxy",
        hosts.holds("cp-1", &format!("{config} | grep peer-ca-file")),
    );

    let backup = restore::create(stage, &file)?;
    let programs = stage.bundle.with_file_name(NEW).join("bin");
    let programs = programs.display().to_string();
    let verify = ["backup", "verify", &backup, "--restore"];
    stage.succeed(&[&verify[..], &["--etcd-dir", &programs]].concat())?;

    stage.check(
        "the new node has the proxy",
        hosts.holds(
            "cp-3",
            "grep peer-ca-file= /etc/kubernetes/manifests/kube-apiserver.yaml",
        ),
    );
    // Its certificate for kubelets is in no group, and needs the new ClusterRoleBinding.
    stage.wait("`kubectl logs` works through the new node", WITHIN, |_| {
        hosts.holds("cp-3", &logs)
    });
    check_version(stage, &hosts, &["cp-1", "cp-2", "cp-3"], NODES.len(), NEW)
}

/// Runs the case `upgrade-two-minors`.
pub fn two_minors(stage: &mut Stage) -> Result<()> {
    let file = stage.local_cluster(NAME, "172.31.88.0/24", 3, 0)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let hosts = Bare::open(NAME)?;
    let create = format!("{KUBECTL} create secret generic kept --from-literal=key=value");
    hosts.run("cp-1", &create)?;
    name_version(stage, &file, NEW)?;
    let upgrade = ["upgrade", "--to", NEW, "--yes", "-f", &file];
    stops(stage, &upgrade, &["upgrade to 1.36 first"])?;

    let via = stage.bundle.with_file_name(BETWEEN).display().to_string();
    let upgrade = [&upgrade[..], &["--via", &via]].concat();
    roll_back_etcd(stage, &hosts, &upgrade)?;

    let kubeconfig = stage.directory.join("kubeconfig");
    let out = kubeconfig.display().to_string();
    stage.succeed(&["kubeconfig", "-f", &file, "--out", &out])?;
    let load = Load::start(&kubeconfig)?;
    let part = ("the rest of the upgrade", load.now());
    stage.succeed(&upgrade)?;
    let [_, established @ ..] = load.finish_measured(stage, part)?;
    stage.check_eq(
        "no request failed on an established connection",
        &established.map(|summary| summary.failed),
        &[0, 0],
    );
    check_version(stage, &hosts, &["cp-1", "cp-2", "cp-3"], NODES.len(), NEW)?;
    for node in NODES {
        etcd_is(stage, &hosts, node, "3.7", "3.7");
    }
    let read = format!("{KUBECTL} get secret kept -o jsonpath={{.data.key}} | base64 -d");
    stage.check_eq(
        "a Secret is kept",
        &hosts.run("cp-3", &read)?.trim(),
        &"value",
    );
    let again = stage.succeed(&upgrade)?;
    stage.check(
        "`upgrade` has nothing to do",
        said(&again).contains("nothing to do"),
    );
    Ok(())
}

/// Runs the upgrade, and breaks the scheduler's image of the last version on cp-2 once that is staged. Its etcd has to return to 3.6, on its data.
fn roll_back_etcd(stage: &mut Stage, hosts: &Bare, upgrade: &[&str]) -> Result<()> {
    let before = members(hosts, "cp-1")?;
    let image = format!("quorate.local/kube-scheduler:v{NEW}");
    let pause = stage.with_bundle(NEW, |stage| Ok(stage.image("pause")?.to_owned()))?;
    let mut process = start(stage, upgrade)?;
    let breaks = format!("ctr -n k8s.io images tag --force {pause} {image}");
    for (what, condition) in [
        (
            "one command gets from 1.35 to the staging of 1.37",
            format!("grep -q {NEW} /var/lib/quorate/upgrade.json && {breaks}"),
        ),
        (
            "cp-2 gets etcd 3.7",
            "grep -q etcd:3.7 /etc/kubernetes/manifests/etcd.yaml".to_owned(),
        ),
    ] {
        // The pause keeps the processors free for the upgrade.
        let script = format!("{{ {condition}; }} || {{ sleep 2; false; }}");
        stage.wait(what, LEG_WITHIN, |_| {
            hosts.holds("cp-2", &script) || !matches!(process.try_wait(), Ok(None))
        });
    }
    etcd_is(stage, hosts, "cp-2", "3.7", "3.6");
    fails_with(stage, process, "the previous version is healthy")?;
    etcd_is(stage, hosts, "cp-1", "3.7", "3.6");
    etcd_is(stage, hosts, "cp-2", "3.6", "3.6");
    let after = members(hosts, "cp-2")?;
    stage.check_eq("etcd has the same members", &after, &before);
    hosts.run("cp-2", &format!("ctr -n k8s.io images rm {image}"))?;
    Ok(())
}

/// Runs the upgrade, and breaks the scheduler's image on cp-3 and then its new etcd. The previous etcd is too old for the cluster by then.
fn lose_last_member(stage: &mut Stage, hosts: &Bare, upgrade: &[&str]) -> Result<()> {
    let image = format!("quorate.local/kube-scheduler:v{NEW}");
    let pause = stage.image("pause")?;
    hosts.run(
        "cp-3",
        &format!("ctr -n k8s.io images tag --force {pause} {image}"),
    )?;
    let process = start(stage, upgrade)?;
    let has_it = "grep -q etcd:3.7 /etc/kubernetes/manifests/etcd.yaml || { sleep 2; false; }";
    stage.wait("cp-3 gets etcd 3.7", LEG_WITHIN, |_| {
        hosts.holds("cp-3", has_it)
    });
    etcd_is(stage, hosts, "cp-3", "3.7", "3.7");
    hosts.run("cp-3", "sed 's/^    - etcd$/&\\n    - --unknown/' /etc/kubernetes/manifests/etcd.yaml >/etc/kubernetes/edited; mv /etc/kubernetes/edited /etc/kubernetes/manifests/etcd.yaml")?;
    let refused = r#"version "3.7.0" is not supported): the next run removes the etcd member"#;
    fails_with(stage, process, refused)?;
    stage.tell(NAME, Happened::RollbackFailed("cp-3".parse()?));
    hosts.run("cp-3", &format!("ctr -n k8s.io images rm {image}"))?;
    Ok(())
}

/// Starts a command in the background.
fn start(stage: &mut Stage, command: &[&str]) -> Result<Child> {
    let log = fs::File::create(stage.directory.join(LOG))?;
    let mut command = stage.command(command);
    Ok(command.stdout(Stdio::null()).stderr(log).spawn()?)
}

/// Waits for a command of [`start`], which has to fail with these words.
fn fails_with(stage: &mut Stage, mut process: Child, words: &str) -> Result<()> {
    if !stage.wait("the command ends", LEG_WITHIN, |_| {
        !matches!(process.try_wait(), Ok(None))
    }) {
        process.kill()?;
    }
    let status = process.wait()?;
    let text = tail(&fs::read_to_string(stage.directory.join(LOG))?, 14);
    stage.say(&text);
    let what = format!("it stops with `{words}`");
    stage.check(&what, !status.success() && text.contains(words));
    Ok(())
}

/// Waits until a member reports these minor versions for itself and for its cluster.
fn etcd_is(stage: &mut Stage, hosts: &Bare, node: &str, server: &str, cluster: &str) {
    let metrics = format!("{KUBECTL} --server http://127.0.0.1:2381 get --raw /metrics");
    let what = format!("etcd on {node} is {server}, with cluster version {cluster}");
    stage.wait(&what, WITHIN, |_| {
        hosts.run(node, &metrics).is_ok_and(|text| {
            text.contains(&format!("etcd_server_version{{server_version=\"{server}."))
                && text.contains(&format!(
                    "etcd_cluster_version{{cluster_version=\"{cluster}\"}} 1"
                ))
        })
    });
}
