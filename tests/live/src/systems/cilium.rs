//! Clusters whose pod network is Cilium, from its own chart: [`create`] has a new cluster, and [`convert`] one of kubeadm.

use std::{fs, thread, time::Duration};

use anyhow::{Result, ensure};
use quorate_local::System;

use super::{
    cilium_build::Cilium,
    hosts::{has_traits, use_sudo},
};
use crate::{
    convert::conversion::{
        self, ACCEPT_OLD_ADDRESS, CONTROL_PLANE, balancer_hosts, endpoint, file_of, pinned,
    },
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{EMPTY_HOSTS, FIRST_NODE, Foreign, Names, PodNetwork, Shape, link},
        images::IMPORT,
        judge::{Api, has_nothing_to_do, reach_services},
        kill::{Ended, Place, run_until},
        stage::{Stage, said},
    },
    upgrade::minor::KUBECTL,
};

const WORKER: &str = "w-1";

const NODES: [(&str, u8); 4] = [("cp-1", 11), ("cp-2", 12), ("cp-3", 13), (WORKER, 101)];

/// How long agents may take to start. Each compiles its BPF programs first.
const START_MAX: Duration = Duration::from_secs(240);

/// Prints the links, packet rules and BPF pins of Cilium on a host.
const TRACES: &str =
    "{ ip -brief link; nft list chains; find /sys/fs/bpf; } | grep -i cilium || true";

/// What implements Services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxy {
    Cilium,
    KubeProxy,
}

/// Creates a cluster without kube-proxy behind a shared address. A control-plane node loses power, another is replaced, and the worker is removed.
pub fn create(stage: &mut Stage, system: System) -> Result<()> {
    const NAME: &str = "live-cilium";
    const SHARED: &str = "172.31.85.9";
    let proxy = Proxy::Cilium;
    stage.system = system;
    let hosts = Bare::make(stage, NAME, "172.31.85.0/24", &[])?;
    let cilium = Cilium::build(stage)?;
    for (host, number) in NODES {
        hosts.create(host, number)?;
        link(&cilium.images(), &hosts.disk(host)?.join("root/cilium.tar"))?;
        hosts.power_on(host)?;
        hosts.ready(host)?;
    }
    has_own_cgroups(&hosts, FIRST_NODE)?;
    let chart = manifest(stage, &cilium, proxy, &endpoint(NAME))?;
    fs::write(stage.directory.join("cilium.yaml"), chart)?;
    let write_file = |stage: &Stage, workers: &[&str]| {
        let balancer = format!("on: controlPlane, address: {SHARED}");
        let file = file_of(stage, &hosts, NAME, &balancer, &CONTROL_PLANE, workers)?;
        let network = "cni: { manifest: cilium.yaml }, kubeProxy: false";
        let text = fs::read_to_string(&file)?.replace("cni: none", network);
        fs::write(&file, text + "backups: false\n")?;
        anyhow::Ok(file)
    };
    let file = &write_file(stage, &[WORKER])?;
    let nodes = NODES.map(|(host, _)| host);
    pinned(stage, &hosts, file, &nodes)?;

    // No registry can be reached, so the hosts import Cilium's images as soon as they have containerd.
    let apply = ["apply", "--yes", "-f", file];
    let prepared = Place::at_lines(&["stepStands", r#"{"host":{"images""#], NODES.len());
    let ended = run_until(stage, &apply, &prepared)?;
    stage.check_eq("the hosts are prepared", &ended, &Ended::Killed);
    thread::scope(|scope| {
        let hosts = &hosts;
        let import = |host| hosts.run(host, &format!("{IMPORT} /root/cilium.tar"));
        let imports = nodes.map(|host| scope.spawn(move || import(host).map(drop)));
        let mut imports = imports.into_iter();
        imports.try_for_each(|one| one.join().expect("it does not panic"))
    })?;
    stage.succeed(&apply)?;
    works(stage, &hosts, file, proxy, &nodes)?;
    has_traits(stage, &hosts, WORKER, system);
    has_nothing_to_do(stage, &apply)?;

    let api = Api::of(stage, file, Some((&endpoint(NAME), SHARED)))?;
    hosts.power_off(FIRST_NODE)?;
    api.misses(stage, FIRST_NODE);
    reach_services(stage, &hosts, &nodes[1..]);
    hosts.power_on(FIRST_NODE)?;
    works(stage, &hosts, file, proxy, &nodes)?;

    stage.succeed(&["replace", "cp-2", "--yes", "-f", file])?;
    works(stage, &hosts, file, proxy, &nodes)?;
    api.whole(stage, &hosts, &CONTROL_PLANE, &[WORKER])?;
    has_traits(stage, &hosts, "cp-2", system);

    let traces = hosts.run(WORKER, TRACES)?;
    let kinds = ["cilium_vxlan", "chain CILIUM_", "/sys/fs/bpf/cilium/"];
    stage.check(
        "the worker has links, rules and programs of Cilium",
        kinds.iter().all(|kind| traces.contains(kind)),
    );
    write_file(stage, &[])?;
    stage.succeed(&apply)?;
    let traces = hosts.run(WORKER, TRACES)?;
    stage.check_eq("and none after its removal", &traces.as_str(), &"");
    Ok(())
}

/// Converts a cluster with one node, as a user with sudo. Then a new node is replaced, and the first one loses power.
///
/// Without kube-proxy, the cluster's Cilium has the first node's address for the API.
pub fn convert(stage: &mut Stage, system: System, proxy: Proxy) -> Result<()> {
    const NAME: &str = "live-cilium-convert";
    stage.system = system;
    let probe = Bare::make(stage, "live-cilium-probe", "172.31.87.0/24", &NODES[..1])?;
    has_own_cgroups(&probe, FIRST_NODE)?;
    probe.power_off(FIRST_NODE)?;
    let cilium = Cilium::build(stage)?;
    let shape = Shape {
        cluster: format!("proxy: {{ disabled: {} }}\n", proxy == Proxy::Cilium),
        network: Some(PodNetwork {
            images: cilium.images(),
            manifest: manifest(stage, &cilium, proxy, "172.31.86.11")?,
        }),
        ..Shape::default()
    };
    let names = Names {
        workers: Vec::new(),
        ..Names::default()
    };
    let foreign = Foreign::make_of(stage, NAME, "172.31.86.0/24", names, &shape)?;
    let hosts = &foreign.hosts;
    let balancer = balancer_hosts(hosts)?;
    let file = &file_of(stage, hosts, NAME, &balancer, &CONTROL_PLANE, &[])?;
    let all = [&[FIRST_NODE][..], &EMPTY_HOSTS.map(|(host, _)| host)].concat();
    use_sudo(hosts, &all, file)?;
    pinned(stage, hosts, file, &all)?;

    let convert = [
        "convert",
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ];
    if proxy == Proxy::Cilium {
        let with_endpoint = manifest(stage, &cilium, proxy, &endpoint(NAME))?;
        leaves_old_address(stage, &foreign, file, &convert, &with_endpoint)?;
    }
    stage.succeed(&convert)?;
    works(stage, hosts, file, proxy, &CONTROL_PLANE)?;
    let api = conversion::api(stage, hosts, file, NAME)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &[])?;
    has_nothing_to_do(stage, &convert)?;
    has_nothing_to_do(stage, &["apply", "--yes", "-f", file])?;
    has_traits(stage, hosts, "cp-2", system);

    stage.succeed(&["replace", "cp-3", "--yes", "-f", file])?;
    works(stage, hosts, file, proxy, &CONTROL_PLANE)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &[])?;

    hosts.power_off(FIRST_NODE)?;
    api.misses(stage, FIRST_NODE);
    reach_services(stage, hosts, &CONTROL_PLANE[1..]);
    Ok(())
}

/// The conversion stops for Cilium, until that gets a manifest with the endpoint.
fn leaves_old_address(
    stage: &mut Stage,
    foreign: &Foreign,
    file: &str,
    convert: &[&str],
    with_endpoint: &str,
) -> Result<()> {
    let report = said(&stage.quorate(&["adopt", file])?);
    stage.check(
        "`adopt` knows Cilium, and names its DaemonSet for the old address",
        report.contains("DaemonSet kube-system/cilium") && !report.contains("refused["),
    );
    let refused = said(&stage.quorate(convert)?);
    stage.check(
        "the conversion stops for that DaemonSet",
        refused.contains("refused[old-address-stored]") && refused.contains("kube-system/cilium"),
    );
    conversion::alone(stage, &foreign.hosts)?;

    foreign.apply(with_endpoint)?;
    foreign.on_first_node(
        "for workload in daemonset/cilium deployment/cilium-operator; do kubectl -n kube-system rollout status $workload --timeout=240s; done",
    )?;
    // Cilium connects a pod's socket to the Service's endpoint itself, so cluster DNS looks like a client of the old address.
    let clients = conversion::refused(stage, file, &["old-address-in-use", "10.244.0."])?;
    stage.check(
        "Cilium has left the old address",
        !clients.contains("cilium-agent") && !clients.contains("old-address-stored"),
    );
    Ok(())
}

/// Cilium's chart. Without kube-proxy, it connects to the API at this host.
fn manifest(stage: &Stage, cilium: &Cilium, proxy: Proxy, api: &str) -> Result<String> {
    let host = format!("k8sServiceHost={api}");
    let mut values = vec!["operator.replicas=1"];
    if proxy == Proxy::Cilium {
        values.extend(["kubeProxyReplacement=true", &host, "k8sServicePort=6443"]);
    }
    cilium.manifest(stage, &values)
}

/// Fails if a host sees this machine's root of cgroup v2. Cilium attaches programs there, which would redirect the machine's own connections.
fn has_own_cgroups(hosts: &Bare, host: &str) -> Result<()> {
    // Only the real root lacks this file.
    let script =
        "nsenter -t 1 -C unshare -m sh -ec 'mount -t cgroup2 none /mnt; test -e /mnt/cgroup.type'";
    ensure!(
        hosts.holds(host, script),
        "{host} has no cgroup v2 of its own"
    );
    Ok(())
}

/// Checks the agents, and connections to pods and Services from each of these nodes.
fn works(stage: &mut Stage, hosts: &Bare, file: &str, proxy: Proxy, nodes: &[&str]) -> Result<()> {
    let get = |what: &str| hosts.run(FIRST_NODE, &format!("{KUBECTL} -n kube-system get {what}"));
    let count = nodes.len().to_string();
    stage.wait("each node has a ready agent", START_MAX, |_| {
        get("daemonset cilium -o jsonpath={.status.numberReady}").is_ok_and(|ready| ready == count)
    });
    healthy(stage, file, START_MAX)?;
    let has_kube_proxy = get("daemonsets -o name")?.contains("kube-proxy");
    stage.check_eq(
        "the cluster has kube-proxy only if Cilium does not replace it",
        &has_kube_proxy,
        &(proxy == Proxy::KubeProxy),
    );
    for node in nodes {
        stage.wait(
            &format!("{node} reaches both pods of cluster DNS"),
            START_MAX,
            |_| {
                let pods = get("pods -l k8s-app=kube-dns -o 'jsonpath={.items[*].status.podIP}'")
                    .unwrap_or_default();
                let reaches =
                    |pod| hosts.holds(node, &format!("curl -sf -m 3 http://{pod}:8080/health"));
                pods.split_whitespace().count() == 2 && pods.split_whitespace().all(reaches)
            },
        );
    }
    reach_services(stage, hosts, nodes);
    Ok(())
}
