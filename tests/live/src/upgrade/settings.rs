//! A cluster with all kinds of settings is created and tuned, and keeps them through replacements, an upgrade and a restore. Start at [`run`].

use std::fs;

use anyhow::Result;
use quorate_testkit::conform::Happened;
use serde_json::{Value, json};

use super::{
    minor::{name_version, stops},
    patch::{NEW, check_version},
};
use crate::{
    backup::restore,
    harness::{
        judge::{has_nothing_to_do, reach_services},
        stage::Stage,
    },
    maintenance::settings::FILES,
    security::cluster::{Cluster, OWN_API},
};

const NAME: &str = "live-settings";

const KUBELET: &str = "\
kubelet:
  config:
    maxPods: 50
    systemReserved: { cpu: 100m, memory: 256Mi }
  controlPlaneConfig: { maxPods: 30 }
  workerConfig: { evictionHard: { memory.available: 200Mi } }
";

const NODES: &str = "\
controlPlane: { count: 3, schedulable: true }
workers:
  labels: { example.org/pool: batch }
  hosts:
  - { name: w-1, zone: rack-1, taints: [\"dedicated=batch:NoSchedule\"] }
";

const COMPONENTS: &str = "\
apiServer:
  auditPolicy: audit.yaml
  certSANs: [api.example.org]
  extraArgs: { shutdown-watch-termination-grace-period: 2s, audit-log-path: /logs/audit.log }
  extraVolumes: [{ name: logs, hostPath: /srv/audit, mountPath: /logs, pathType: DirectoryOrCreate }]
controllerManager: { extraArgs: { terminated-pod-gc-threshold: 100 } }
etcd: { extraArgs: { quota-backend-bytes: 4294967296 } }
";

/// What `tune` adds.
const SCHEDULER: &str = "scheduler: { extraVolumes: [{ name: etc, hostPath: /etc/os-release, mountPath: /etc/host, readOnly: true }] }\n";

/// Runs the scenario `upgrade-settings`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = &stage.local_cluster(NAME, "172.31.174.0/24", 3, 1)?;
    let (name, policy) = FILES[0];
    fs::write(stage.directory.join(name), policy)?;
    let text = fs::read_to_string(file)?;
    let is_kept = |line: &&str| !line.starts_with("controlPlane:") && !line.starts_with("workers:");
    let text = String::from_iter(text.split_inclusive('\n').filter(is_kept));
    let text = text.replace("network:\n", "network:\n  kubeProxyMode: nftables\n");
    fs::write(file, [&text, NODES, KUBELET, COMPONENTS].concat())?;
    let cluster = &Cluster::of_file(stage, NAME, file.clone(), (3, 1), 0)?;
    let tune = ["tune", "--yes", "-f", file];
    let edit = |changes: &[(&str, &str)]| -> Result<()> {
        let mut text = fs::read_to_string(file)?;
        for (old, new) in changes {
            anyhow::ensure!(text.contains(old), "the cluster file lacks `{old}`");
            text = text.replace(old, new);
        }
        Ok(fs::write(file, text)?)
    };
    hold(stage, cluster, false)?;

    // The kubelet only finds this out when it starts.
    let (good, bad) = (
        "{ maxPods: 30 }",
        "{ maxPods: 30, cpuManagerPolicy: none-such }",
    );
    let config = || {
        cluster
            .hosts
            .run("cp-1", "cat /var/lib/kubelet/config.yaml")
    };
    let before = config()?;
    edit(&[(good, bad)])?;
    stops(
        stage,
        &tune,
        &["none-such", "the previous settings are back"],
    )?;
    stage.check("the kubelet's file is as before", config()? == before);

    cluster
        .hosts
        .run("cp-1", &format!("{OWN_API} label node w-1 owners=label"))?;
    edit(&[
        (bad, "{ maxPods: 40, syncFrequency: 2m }"),
        ("maxPods: 50", "maxPods: 60"),
        ("    systemReserved: { cpu: 100m, memory: 256Mi }\n", ""),
        ("example.org/pool: batch", "example.org/team: data"),
        ("dedicated=batch", "dedicated=data"),
        ("kubeProxyMode: nftables", "kubeProxyMode: iptables"),
        ("etcd: {", &format!("{SCHEDULER}etcd: {{")),
    ])?;
    stage.succeed(&tune)?;
    hold(stage, cluster, true)?;
    let labels = &object(cluster, "/api/v1/nodes/w-1")?["metadata"]["labels"];
    stage.check("the owner's label stays", labels["owners"] == "label");

    for node in ["cp-3", "w-1"] {
        stage.succeed(&["replace", node, "--yes", "-f", file])?;
    }
    hold(stage, cluster, true)?;

    name_version(stage, file, NEW)?;
    stage.succeed(&["upgrade", "--to", NEW, "--yes", "-f", file])?;
    check_version(stage, &cluster.hosts, &cluster.control_plane, 4, NEW)?;
    hold(stage, cluster, true)?;

    // The Node in the backup lacks its label.
    cluster.hosts.run(
        "cp-1",
        &format!("{OWN_API} label node w-1 example.org/team-"),
    )?;
    stage.tell(NAME, Happened::ByHand);
    let backup = restore::create(stage, file)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    hold(stage, cluster, true)?;

    edit(&[("kubeProxyMode: iptables", "kubeProxyMode: nftables")])?;
    stage.succeed(&tune)?;
    has_proxy_mode(stage, cluster, "nftables");
    stage.succeed(&["check", "-f", file]).map(drop)
}

fn object(cluster: &Cluster, path: &str) -> Result<Value> {
    let read = format!("{OWN_API} get --raw {path}");
    Ok(serde_json::from_str(&cluster.hosts.run("cp-1", &read)?)?)
}

/// Checks that the settings are in effect: the first ones, or those of `tune`.
fn hold(stage: &mut Stage, cluster: &Cluster, is_tuned: bool) -> Result<()> {
    cluster.check(stage)?;
    kubelets(stage, cluster, is_tuned)?;
    nodes(stage, cluster, is_tuned)?;
    has_proxy_mode(
        stage,
        cluster,
        ["nftables", "iptables"][usize::from(is_tuned)],
    );
    for node in &cluster.control_plane {
        let pod = format!("audited-{}", stage.random(1_000_000));
        let is_logged = format!(
            "for _ in 1 2; do {OWN_API} run {pod} --image=none --dry-run=server; done; grep {pod} /srv/audit/audit.log"
        );
        cluster.check_on(stage, node, "the volume has the audit log", &is_logged);
        let runs = "grep -zx -e --terminated-pod-gc-threshold=100 /proc/$(pgrep -xn kube-controller)/cmdline
                    grep -zx -e --quota-backend-bytes=4294967296 /proc/$(pgrep -xn etcd)/cmdline
                    openssl x509 -in /etc/kubernetes/pki/apiserver.crt -noout -checkhost api.example.org | grep 'does match'";
        cluster.check_on(stage, node, "arguments and names are in effect", runs);
        if is_tuned {
            let mounts = "cmp /etc/os-release /proc/$(pgrep -xn kube-scheduler)/root/etc/host";
            cluster.check_on(stage, node, "the scheduler has its volume", mounts);
        }
    }
    for command in ["apply", "tune"] {
        has_nothing_to_do(stage, &[command, "--yes", "-f", &cluster.file])?;
    }
    Ok(())
}

/// Asks each kubelet for the configuration that it runs with.
fn kubelets(stage: &mut Stage, cluster: &Cluster, is_tuned: bool) -> Result<()> {
    let more = 10 * u8::from(is_tuned);
    let reserved = (!is_tuned).then(|| json!({ "cpu": "100m", "memory": "256Mi" }));
    for node in cluster.nodes() {
        let own =
            &object(cluster, &format!("/api/v1/nodes/{node}/proxy/configz"))?["kubeletconfig"];
        let is_worker = cluster.workers.contains(&node);
        let evicts = own["evictionHard"] == json!({ "memory.available": "200Mi" });
        stage.check_eq(
            &format!("the kubelet of {node} runs with the fields of its role"),
            &json!([own["maxPods"], own["systemReserved"], evicts]),
            &json!([more + if is_worker { 50 } else { 30 }, reserved, is_worker]),
        );
    }
    let map = object(
        cluster,
        "/api/v1/namespaces/kube-system/configmaps/kubelet-config",
    )?;
    let stored = map["data"]["kubelet"].as_str().unwrap_or_default();
    let has = [
        &format!("\nmaxPods: {}\n", 50 + more),
        "systemReserved",
        "200Mi",
    ];
    stage.check_eq(
        "the ConfigMap has the common fields",
        &has.map(|text| stored.contains(text)),
        &[true, !is_tuned, false],
    );
    Ok(())
}

fn nodes(stage: &mut Stage, cluster: &Cluster, is_tuned: bool) -> Result<()> {
    for node in &cluster.control_plane {
        let taints = &object(cluster, &format!("/api/v1/nodes/{node}"))?["spec"]["taints"];
        stage.check_eq(&format!("{node} has no taint"), taints, &Value::Null);
    }
    let worker = object(cluster, "/api/v1/nodes/w-1")?;
    let keys = [
        "example.org/pool",
        "example.org/team",
        "topology.kubernetes.io/zone",
    ];
    let (labels, value) = match is_tuned {
        false => (json!(["batch", null, "rack-1"]), "batch"),
        true => (json!([null, "data", "rack-1"]), "data"),
    };
    stage.check_eq(
        "the worker has its labels and its taint",
        &json!([
            keys.map(|key| &worker["metadata"]["labels"][key]),
            worker["spec"]["taints"]
        ]),
        &json!([labels, [{ "key": "dedicated", "value": value, "effect": "NoSchedule" }]]),
    );
    Ok(())
}

/// Checks that each node has the rules of this mode and none of the other, and that its Services work.
fn has_proxy_mode(stage: &mut Stage, cluster: &Cluster, mode: &str) {
    // The hosts need not have these programs.
    let script = format!(
        "in_pod() {{ nsenter -t $(pgrep -xn kube-proxy) -m -n -r \"$@\"; }}
         found=$(in_pod nft list tables | grep -q 'ip kube-proxy' && echo nftables; in_pod iptables-save | grep -q KUBE-SVC- && echo iptables; true)
         echo \"$found\"; test \"$found\" = {mode}"
    );
    for node in cluster.nodes() {
        cluster.check_on(
            stage,
            node,
            &format!("only {mode} has rules for Services"),
            &script,
        );
    }
    reach_services(stage, &cluster.hosts, &cluster.nodes());
}
