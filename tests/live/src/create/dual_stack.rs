//! Pods and services have addresses of both families, through replacements, an upgrade and a restore ([`run`]), and behind [`firewalls`].

use std::{fs, time::Duration};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use crate::{
    backup::restore,
    convert::conversion::{balancer_hosts, file_of, pinned},
    harness::{
        bare::Bare,
        judge::has_nothing_to_do,
        stage::Stage,
        stock::{self, start_firewall},
    },
    security::cluster::{Cluster, OWN_API},
    servers::official_repository::OfficialRepositories,
    upgrade::{
        minor::{name_version, stops},
        patch::NEW,
    },
};

const NAME: &str = "live-dual-stack";

pub const PODS: &str = "10.244.0.0/16,fd00:10:244::/56";
pub const SERVICES: &str = "10.96.0.0/12,fd00:10:96::/112";

/// Runs the scenario `dual-stack`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = &stage.local_cluster(NAME, "172.31.175.0/24", 3, 1)?;
    let networks = format!("network:\n  pods: {PODS}\n  services: {SERVICES}\n");
    let is_kept = |line: &&str| !line.starts_with("  pods:") && !line.starts_with("  services:");
    let text = fs::read_to_string(file)?;
    let text = String::from_iter(text.split_inclusive('\n').filter(is_kept));
    let text = text.replace("network:\n", &networks);
    fs::write(file, &text)?;
    let cluster = &Cluster::of_file(stage, NAME, file.clone(), (3, 1), 0)?;
    let holds = |stage: &mut Stage| {
        cluster.check(stage)?;
        has_both_families(stage, &cluster.hosts, &cluster.nodes(), file)?;
        has_nothing_to_do(stage, &["apply", "--yes", "-f", file])
    };
    holds(stage)?;
    let keeps = "grep -x 2 /proc/sys/net/ipv6/conf/host0/accept_ra";
    cluster.check_on(
        stage,
        "w-1",
        "it still accepts router advertisements",
        keeps,
    );

    fs::write(file, text.replace(PODS, "10.244.0.0/16,fd00:99::/56"))?;
    let words = ["unchangeable", "network.pods"];
    stops(stage, &["apply", "--yes", "-f", file], &words)?;
    fs::write(file, &text)?;

    for node in ["cp-3", "w-1"] {
        stage.succeed(&["replace", node, "--yes", "-f", file])?;
    }
    holds(stage)?;

    name_version(stage, file, NEW)?;
    stage.succeed(&["upgrade", "--to", NEW, "--yes", "-f", file])?;
    let backup = restore::create(stage, file)?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    cluster.hosts.power_off("w-1")?;
    cluster.hosts.power_on("w-1")?;
    holds(stage)?;
    finds_faults(stage, cluster)
}

/// Runs the scenario `dual-stack-firewalls`.
pub fn firewalls(stage: &mut Stage) -> Result<()> {
    const NAME: &str = "live-dual-firewalls";
    let mut hosts = Bare::make(stage, NAME, "172.31.178.0/24", &[("lb-1", 201)])?;
    hosts.has_ipv6 = true;
    let repositories = OfficialRepositories::make(stage, [172, 31, 178, 1].into())?;
    repositories.mirror(stage, &stock::PACKAGES)?;
    for (host, number, firewall) in [("cp-1", 11, "ufw"), ("w-1", 101, "firewalld")] {
        hosts.grow(host, number)?;
        hosts.run(host, &repositories.distribution)?;
        start_firewall(&hosts, host, firewall)?;
    }
    let balancer = balancer_hosts(&hosts)?;
    let file = &file_of(stage, &hosts, NAME, &balancer, &["cp-1"], &["w-1"])?;
    let network = format!(
        "pods: '{PODS}', services: '{SERVICES}', openPortsFor: [172.31.178.0/24, 'fd71:756f:7261::/64']"
    );
    fs::write(
        file,
        fs::read_to_string(file)?.replace("cni: none", &network),
    )?;
    pinned(stage, &hosts, file, &["cp-1", "w-1", "lb-1"])?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    has_both_families(stage, &hosts, &["cp-1", "w-1"], file)
}

/// Breaks only IPv6 on the worker, in two ways.
fn finds_faults(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let (hosts, file) = (&cluster.hosts, &cluster.file);
    hosts.run(
        "w-1",
        "nft 'add table ip6 fault; add chain ip6 fault input { type filter hook input priority 0; }; add rule ip6 fault input udp dport 8472 drop'",
    )?;
    let words = ["w-1: a pod on", "[fd00:10:244:"];
    stops(stage, &["check", "-f", file], &words)?;
    hosts.run(
        "w-1",
        "nft delete table ip6 fault; sysctl -qw net.ipv6.conf.all.forwarding=0",
    )?;
    stage.tell(NAME, Happened::ByHand);
    let words = ["w-1: IPv6 forwarding is off", "quorate apply"];
    stops(stage, &["status", "-f", file], &words)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    stage.succeed(&["check", "-f", file]).map(drop)
}

/// Checks the addresses of the Nodes, and that each host reaches the pods of cluster DNS over IPv6. Then runs `check`.
pub fn has_both_families(
    stage: &mut Stage,
    hosts: &Bare,
    nodes: &[&str],
    file: &str,
) -> Result<()> {
    for node in nodes {
        let get = format!(
            "{OWN_API} get node {node} -o jsonpath='{{.status.addresses[?(@.type==\"InternalIP\")].address}}'"
        );
        stage.check_eq(
            &format!("the Node {node} has both addresses"),
            &hosts.run("cp-1", &get)?,
            &format!("{} {}", hosts.address(node)?, hosts.ipv6(node)?),
        );
        let get = format!(
            "{OWN_API} -n kube-system get pods -l k8s-app=kube-dns -o jsonpath='{{.items[*].status.podIPs[1].ip}}'"
        );
        let what = format!("{node} reaches both pods of cluster DNS over IPv6");
        stage.wait(&what, Duration::from_secs(120), |_| {
            let pods = hosts.run("cp-1", &get).unwrap_or_default();
            let reaches = |pod| {
                let url = format!("http://[{pod}]:9153/metrics");
                hosts.holds(node, &format!("curl -sfg -m 3 -o /dev/null '{url}'"))
            };
            pods.split_whitespace().filter(|pod| reaches(*pod)).count() == 2
        });
    }
    stage.succeed(&["check", "-f", file]).map(drop)
}
