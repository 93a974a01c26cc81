//! Kubernetes 1.31 with one control-plane node behind kube-vip, whose certificates have expired. The pod runs the program that
//! `QUORATE_KUBE_VIP` names, or else `tests/live/kube-vip`.

use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_testkit::conform::Happened;
use serde_json::Value;

use super::{
    cluster::{Cluster, NAME, WITHIN},
    images,
};
use crate::{
    backup::restore::ends_with,
    convert::conversion::pinned,
    create::bring_up::healthy,
    harness::{
        foreign::{FIRST_NODE, Names, Shape, official},
        judge::Api,
        load::{Load, NAMESPACE},
        stage::{Stage, said},
        workload::{SERVICE, THROUGH},
    },
    maintenance::certificates::expire,
    upgrade::{minor::name_version, patch::check_version},
};

pub(super) const VERSIONS: &[&str] = &["1.31.4", "1.32.3", "1.33.4", NEW];
const NEW: &str = "1.34.3";
const ADDRESS: &str = "172.31.161.250";
const WORKER: &str = "w-1";
const SPARE: &str = "cp-4";

/// The Lease, an election of etcd, and the timeout of a request.
const GAP_MAX: Duration = Duration::from_secs(30);

/// Two pods that a drain cannot stop together.
const SPREAD: &str = r#"
kubectl -n app patch deployment web -p '{"spec":{"template":{"spec":{"tolerations":[{"key":"node-role.kubernetes.io/control-plane","operator":"Exists"}]}}}}'
kubectl -n app create pdb web --selector app=web --min-available 1
kubectl -n app rollout status deployment web --timeout 120s"#;

pub(super) fn run(stage: &mut Stage) -> Result<()> {
    let cluster = &create(stage)?;
    let (hosts, file) = (&cluster.foreign.hosts, &cluster.file);
    renew(stage, cluster)?;
    let kubeconfig = &Api::of(stage, file, None)?.kubeconfig;

    // The only API server restarts with its etcd.
    let load = Load::start_with_outages(kubeconfig, "quorate-live-conversion", WITHIN)?;
    let parts = [("conversion", load.now())];
    ends_with(
        stage,
        &["convert", "--yes", "-f", file],
        3,
        "--upgrade-etcd",
    )?;
    let text = cluster.change(stage, &["convert", "--upgrade-etcd"])?;
    stage.check(
        "it asks for no change of a load balancer",
        !text.contains("your load balancer"),
    );
    let nodes = cluster.kubectl(FIRST_NODE, "get nodes -o yaml")?;
    stage.check_eq(
        "all nodes have the annotation that kubeadm's upgrades read",
        &nodes.matches("/cri-socket: unix://").count(),
        &4,
    );
    cluster.check_etcd(stage, FIRST_NODE, 3, "3.5.32")?;
    load.finish(stage, &parts)?;
    cluster
        .foreign
        .apply(&SERVICE.replace("WEB", &official(stage, "coredns")?))?;
    cluster.foreign.on_first_node(SPREAD)?;

    let load = Load::start_with_outages(kubeconfig, NAMESPACE, GAP_MAX)?;
    let mut parts = vec![("loss of the holder", load.now())];
    let nodes = replace_holder(stage, cluster)?;

    hosts.run(WORKER, &format!("cat >/root/through.py <<'END'{THROUGH}END\nsystemd-run -u through python3 /root/through.py"))?;
    parts.push(("upgrade", load.now()));
    name_version(stage, file, NEW)?;
    let text = cluster.change(stage, &["upgrade", "--to", NEW])?;
    stage.check_eq(
        "each step takes a backup",
        &text.matches("Saved a backup").count(),
        &3,
    );
    load.finish(stage, &parts)?;
    check_workload(stage, cluster)?;
    check_version(stage, hosts, &nodes, 4, NEW)?;
    cluster.check_etcd(stage, SPARE, 3, "3.6.")?;
    healthy(stage, file, WITHIN)
}

fn create(stage: &mut Stage) -> Result<Cluster> {
    let names = Names {
        workers: vec![(WORKER, 101)],
        empty: vec![("cp-2", 12), ("cp-3", 13), (SPARE, 14)],
        ..Names::default()
    };
    let before = format!(
        "mkdir -p /etc/kubernetes/manifests\ncat >/etc/kubernetes/manifests/kube-vip.yaml <<END\n{}\nEND",
        manifest()
    );
    let shape = Shape {
        endpoint: Some(ADDRESS),
        images: ["3.5.15-0", "stand-in"]
            .map(|tag| images::path(stage, tag))
            .into(),
        // Kubespray makes this link. `kubeadm join` writes the CA to the default folder.
        everywhere: "mkdir -p /etc/kubernetes/ssl; ln -s /etc/kubernetes/ssl /etc/kubernetes/pki"
            .into(),
        before,
        ..Shape::default()
    };
    Cluster::create(stage, VERSIONS, names, shape)
}

/// For a here-document of the shell.
fn manifest() -> String {
    format!(
        r#"apiVersion: v1
kind: Pod
metadata: {{ name: kube-vip, namespace: kube-system }}
spec:
  hostNetwork: true
  hostAliases: [{{ ip: 127.0.0.1, hostnames: [kubernetes] }}]
  volumes: [{{ name: kubeconfig, hostPath: {{ path: /etc/kubernetes/super-admin.conf }} }}]
  containers:
  - name: kube-vip
    image: {}
    args: [manager]
    securityContext: {{ capabilities: {{ add: [NET_ADMIN, NET_RAW] }} }}
    volumeMounts: [{{ name: kubeconfig, mountPath: /etc/kubernetes/admin.conf }}]
    env:
    - {{ name: address, value: {ADDRESS} }}
    - {{ name: vip_interface, value: $(ip -o route get {ADDRESS} | cut -d' ' -f3) }}
    - {{ name: port, value: "6443" }}
    - {{ name: vip_subnet, value: "32" }}
    - {{ name: cp_namespace, value: kube-system }}
    - {{ name: vip_nodename, value: {FIRST_NODE} }}
    - {{ name: cp_enable, value: "true" }}
    - {{ name: vip_arp, value: "true" }}
    - {{ name: vip_leaderelection, value: "true" }}
    - {{ name: vip_leaseduration, value: "15" }}
    - {{ name: vip_renewdeadline, value: "10" }}
    - {{ name: vip_retryperiod, value: "2" }}"#,
        images::KUBE_VIP
    )
}

fn renew(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    expire(stage, &cluster.foreign.hosts, &[WORKER, FIRST_NODE])?;
    stage.tell(NAME, Happened::ByHand);
    let hosts = [
        ("--control-plane-node", FIRST_NODE),
        ("--worker", WORKER),
        ("--join", "cp-2"),
        ("--join", "cp-3"),
    ];
    let report = cluster.adopt(stage, &hosts, &["--endpoint", ADDRESS])?;
    stage.check(
        "`adopt` asks for new certificates",
        !report.status.success() && said(&report).contains("quorate certs renew"),
    );
    cluster.change(stage, &["certs", "renew"])?;
    stage.wait("the endpoint answers, and all pods run", WITHIN, |_| {
        cluster.foreign.runs().unwrap_or(false)
    });
    Ok(())
}

/// Cuts the power of the node with the address, and replaces it. Returns the control-plane nodes.
fn replace_holder(stage: &mut Stage, cluster: &Cluster) -> Result<[&'static str; 3]> {
    let (hosts, mut nodes) = (&cluster.foreign.hosts, [FIRST_NODE, "cp-2", "cp-3"]);
    let holder = nodes
        .iter_mut()
        .find(|node| hosts.holds(node, &format!("ip address | grep -w {ADDRESS}")))
        .context("no node has the address")?;
    let lost = std::mem::replace(holder, SPARE);
    hosts.power_off(lost)?;
    stage.wait("the endpoint answers without its holder", WITHIN, |_| hosts.holds(WORKER, "kubectl --kubeconfig /etc/kubernetes/kubelet.conf --request-timeout 2s get --raw /readyz"));
    let entry = |host| anyhow::Ok(format!("name: {host}, address: {}", hosts.address(host)?));
    cluster.edit(&entry(lost)?, &entry(SPARE)?)?;
    pinned(stage, hosts, &cluster.file, &[SPARE])?;
    cluster.change(stage, &["replace", lost, "--with", SPARE])?;
    cluster.check_etcd(stage, SPARE, 3, "3.5.32")?;
    for node in nodes {
        stage.check(
            &format!("kube-vip runs on {node}, under that name"),
            hosts.holds(
                node,
                &format!("grep -zx vip_nodename={node} /proc/$(pgrep -x kube-vip)/environ"),
            ),
        );
    }
    Ok(nodes)
}

fn check_workload(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let counts = || {
        anyhow::Ok(serde_json::from_str::<Value>(
            &cluster.foreign.hosts.run(WORKER, "cat /run/through.json")?,
        )?)
    };
    let before = counts()?["new"].as_u64();
    // A gap only counts once it has ended.
    stage.wait("the Service answers", WITHIN, |_| {
        counts().is_ok_and(|now| now["new"].as_u64() > before)
    });
    let gap_ms = counts()?["longestGapMs"]
        .as_u64()
        .context("it has measured")?;
    stage.say(&format!("failed connections: {}", counts()?["newFailed"]));
    // Both requests of one round may time out at a pod that was just evicted. A drain without a controller manager costs more.
    stage.check(&format!("its longest gap is {gap_ms} ms"), gap_ms < 11_000);
    Ok(())
}
