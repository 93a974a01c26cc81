//! A cluster that is highly available already: `kubeadm init` and `kubeadm join --control-plane` behind its owner's load balancer. Quorate takes it over
//! without a restart, and gives it settings. Then its first control-plane node is lost for good, and another host replaces it.

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use quorate_testkit::conform::Happened;
use serde_json::json;

use super::{
    conversion::{Before, endpoint, pinned},
    endpoints::{LB, server},
    settings,
};
use crate::{
    backup::restore,
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, Foreign, Names, Shape},
        judge::{ETCDCTL, has_nothing_to_do, members, voters},
        stage::{Stage, said},
    },
    servers::balancer::{balancer_of_its_owner, lead},
};

const NAME: &str = "live-existing";
const SUBNET: &str = "172.31.74.0/24";
const ENDPOINT: &str = "api.live-existing.internal";
pub const NODES: [&str; 4] = [FIRST_NODE, "cp-2", "cp-3", "w-1"];

/// Builds the cluster with kubeadm, and lets `adopt` write its file.
pub fn adopted(stage: &mut Stage) -> Result<(Foreign, String)> {
    assert_eq!(endpoint(NAME), ENDPOINT);
    let names = Names {
        control_plane_node: (FIRST_NODE, 11),
        workers: vec![("cp-2", 12), ("cp-3", 13), ("w-1", 101)],
        empty: vec![("cp-4", 14), ("cp-5", 15), ("cp-6", 16), (LB, 201)],
    };
    let shape = Shape {
        endpoint: Some(ENDPOINT),
        control_plane: &["cp-2", "cp-3"],
        cluster: "apiServer: { extraArgs: [{ name: event-ttl, value: 2h }] }\n".to_owned(),
        ..Shape::default()
    };
    let foreign = Foreign::make_of(stage, NAME, SUBNET, names, &shape)?;
    let hosts = &foreign.hosts;
    let ca = hosts.run(FIRST_NODE, "cat /etc/kubernetes/pki/ca.crt")?;
    balancer_of_its_owner(stage, hosts, LB, &ca)?;
    forward_to(hosts, &[FIRST_NODE, "cp-2", "cp-3"])?;
    resolves(hosts, &NODES)?;
    // Their connections still go to the first node.
    for node in NODES {
        hosts.run(node, "systemctl restart kubelet")?;
    }
    // Its pods have copies of /etc/hosts in which the endpoint is the first node, not the load balancer.
    foreign.on_first_node("kubectl -n kube-system rollout restart ds/kube-proxy; kubectl -n kube-system rollout status ds/kube-proxy --timeout=120s")?;

    // The owner's kubeconfig names the endpoint, which this machine does not resolve.
    let kubeconfig = stage.directory.join("admin.conf");
    let own = format!("https://{}:6443", hosts.address(FIRST_NODE)?);
    let text = hosts.run(FIRST_NODE, "cat /etc/kubernetes/admin.conf")?;
    fs::write(
        &kubeconfig,
        text.replace(&format!("https://{ENDPOINT}:6443"), &own),
    )?;
    let file = stage.directory.join("existing.yaml").display().to_string();
    let via = kubeconfig.display().to_string();
    stage.quorate(&["adopt", &file, "--name", NAME, "--via", &via])?;
    let written = fs::read_to_string(&file)?;
    stage.check(
        "`adopt` writes the file of a cluster with three control-plane nodes",
        ["cp-1", "cp-2", "cp-3", "w-1", ENDPOINT, "source: hosts"]
            .iter()
            .all(|word| written.contains(word)),
    );
    let user = format!(
        "user: root, identity: {}",
        hosts.identity(FIRST_NODE)?.display()
    );
    fs::write(&file, written.replace("user: root", &user))?;
    pinned(stage, hosts, &file, &NODES)?;
    let adopted = stage.succeed(&["adopt", &file])?;
    stage.check(
        "it is ready to be managed",
        said(&adopted).contains("highly available, and ready to be managed"),
    );
    let report = said(&adopted);
    let upgrade = report
        .lines()
        .find(|line| line.trim().starts_with("upgrade "));
    stage.check(
        "an upgrade only lacks components",
        upgrade.is_some_and(|line| line.contains("ready after 1 fix: `components")),
    );
    Ok((foreign, file))
}

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let (foreign, file) = adopted(stage)?;
    let hosts = &foreign.hosts;
    let before = Before::look(&foreign)?;
    // Quorate has changed nothing on these hosts yet.
    let backup = restore::create(stage, &file)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    // Its pods may all run on one node.
    before.unharmed_but(stage, &foreign, &["coredns"])?;

    lint_knows_the_nodes(stage, hosts, &file)?;

    settings::write(&file)?;
    stage.succeed(&["tune", "--yes", "-f", &file])?;
    settings::hold(stage, hosts, [FIRST_NODE, "cp-2", "cp-3"])?;

    // The first control-plane node is gone, with its disk.
    hosts.power_off(FIRST_NODE)?;
    let written = fs::read_to_string(&file)?;
    let new = written
        .replace(
            &format!(
                "name: {FIRST_NODE}, address: {}",
                hosts.address(FIRST_NODE)?
            ),
            &format!("name: cp-4, address: {}", hosts.address("cp-4")?),
        )
        .replace(
            "source: hosts",
            &format!("source: bundle, path: {}", stage.bundle.display()),
        );
    fs::write(&file, new)?;
    pinned(stage, hosts, &file, &["cp-4"])?;
    resolves(hosts, &["cp-4"])?;
    let began = Instant::now();
    let replaced = stage.succeed(&[
        "replace", FIRST_NODE, "--with", "cp-4", "--yes", "-f", &file,
    ])?;
    stage.say(&said(&replaced));
    stage.say(&format!(
        "the replacement took {} s",
        began.elapsed().as_secs()
    ));
    forward_to(hosts, &["cp-2", "cp-3", "cp-4"])?;
    healthy(stage, &file, Duration::from_secs(120))?;
    stage.check_eq(
        "etcd has three voters, and the lost node is none of them",
        &(members(hosts, "cp-2")?.len(), voters(hosts, "cp-2")?),
        &(3, ["cp-2", "cp-3", "cp-4"].map(str::to_owned).into()),
    );
    let flag = "grep -c event-ttl=2h /etc/kubernetes/manifests/kube-apiserver.yaml";
    stage.check(
        "the new node has the settings of the others",
        hosts.holds("cp-4", flag),
    );
    settings::hold(stage, hosts, ["cp-2", "cp-3", "cp-4"])?;

    // The backup still has the first node, and none of the settings. One more host is new, and gets settings and images without a running API.
    exchange(stage, hosts, &file, "cp-3", "cp-5")?;
    forward_to(hosts, &["cp-2", "cp-4", "cp-5"])?;
    let command = ["restore", &backup, "--yes", "-f", &file];
    let refused = stage.quorate(&command)?;
    let is_named = said(&refused).contains("--accept not-proven-off=cp-3");
    stage.check_eq(
        "a member that may still run stops the restore",
        &(refused.status.code(), is_named),
        &(Some(3), true),
    );
    if !is_named {
        stage.say(&said(&refused));
    }
    stage.succeed(&[&command[..], &["--accept", "not-proven-off=cp-3"]].concat())?;
    let of_node =
        "kubectl --kubeconfig /etc/kubernetes/admin.conf get node cp-4 -o jsonpath={.spec.podCIDR}";
    let gateway = hosts.run("cp-2", of_node)?.trim().replace(".0/", ".1/");
    stage.check("the node that joined after the backup uses the pod subnet of its new Node", hosts.holds("cp-4", &format!("grep -q {gateway} /run/flannel/subnet.env; if ip link show cni0; then ip address show cni0 | grep -q {gateway}; fi")));
    stage.check_eq(
        "the restored cluster has the voters of the file",
        &voters(hosts, "cp-2")?,
        &["cp-2", "cp-4", "cp-5"].map(str::to_owned).into(),
    );
    stage.check(
        "its new node has the settings of the backup",
        hosts.holds("cp-5", flag),
    );

    // This also gives that node the settings of the file.
    settings::write_proxy_mode(&file)?;
    let tune = ["tune", "--yes", "-f", &file];
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&tune)?;
    settings::hold(stage, hosts, ["cp-2", "cp-4", "cp-5"])?;
    settings::has_proxy_mode(stage, hosts, &["cp-2", "cp-4", "cp-5", "w-1"], "ip");
    has_nothing_to_do(stage, &tune)?;

    restores_the_settings(stage, hosts, &file)?;
    repairs_and_removes(stage, hosts, &file)
}

/// A backup that has the settings gives them to a new host, without `tune`.
fn restores_the_settings(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    let backup = restore::create(stage, file)?;
    exchange(stage, hosts, file, "cp-5", "cp-6")?;
    let nodes = ["cp-2", "cp-4", "cp-6"];
    forward_to(hosts, &nodes)?;
    let accepted = ["--accept", "not-proven-off=cp-5"];
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&[&["restore", &backup, "--yes", "-f", file][..], &accepted].concat())?;
    settings::hold(stage, hosts, nodes)?;
    settings::has_proxy_mode(stage, hosts, &["cp-2", "cp-4", "cp-6", "w-1"], "ip");
    has_nothing_to_do(stage, &["tune", "--yes", "-f", file])
}

/// Powers a control-plane node off, and puts an empty host into its place in the cluster file.
fn exchange(stage: &mut Stage, hosts: &Bare, file: &str, lost: &str, new: &str) -> Result<()> {
    hosts.power_off(lost)?;
    let entry = |host: &str| -> Result<String> {
        Ok(format!("name: {host}, address: {}", hosts.address(host)?))
    };
    let text = fs::read_to_string(file)?.replace(&entry(lost)?, &entry(new)?);
    fs::write(file, text)?;
    pinned(stage, hosts, file, &[new])?;
    resolves(hosts, &[new])
}

/// `lint` finds the control-plane nodes of a Terraform plan by their addresses, although they have no tags of Quorate.
fn lint_knows_the_nodes(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    for (host, exit) in [("cp-2", 3), ("w-1", 0)] {
        let before = json!({ "id": "i-1", "private_ip": hosts.address(host)? });
        let destroy = json!({
            "address": "aws_instance.node", "mode": "managed", "type": "aws_instance", "name": "node",
            "change": { "actions": ["delete"], "before": before, "after": null },
        });
        let plan = json!({ "format_version": "1.2", "resource_changes": [destroy] });
        fs::write(stage.directory.join("plan.json"), plan.to_string())?;
        let linted = stage.quorate(&["lint", "terraform", "plan.json", "-f", file])?;
        stage.say(&said(&linted));
        stage.check_eq(
            &format!("`lint` judges a plan that destroys {host}"),
            &linted.status.code(),
            &Some(exit),
        );
    }
    Ok(())
}

/// `repair` deletes the member of a failed join, and `remove` a worker that kubeadm has joined.
fn repairs_and_removes(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    let add = "member add lost --learner --peer-urls https://172.31.74.99:2380";
    hosts.run("cp-2", &format!("{ETCDCTL} {add}"))?;
    stage.tell(NAME, Happened::ByHand);
    stage.check_eq(
        "etcd has a learner without a host",
        &members(hosts, "cp-2")?.len(),
        &4,
    );
    stage.succeed(&["repair", "--yes", "-f", file])?;
    stage.check_eq(
        "`repair` has removed it",
        &members(hosts, "cp-2")?.len(),
        &3,
    );

    let text = fs::read_to_string(file)?;
    let (start, rest) = text
        .split_once("workers:")
        .context("the file has workers")?;
    let (_, end) = rest.split_once("network:").context("the network follows")?;
    fs::write(file, format!("{start}network:{end}"))?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["remove", "w-1", "--yes", "-f", file])?;
    let nodes = "kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes -o jsonpath={.items[*].metadata.name}";
    stage.check_eq(
        "the worker's Node is gone",
        &hosts.run("cp-2", nodes)?.trim(),
        &"cp-2 cp-4 cp-6",
    );
    healthy(stage, file, Duration::from_secs(120))
}

/// Tells the owner's load balancer about these nodes.
fn forward_to(hosts: &Bare, names: &[&str]) -> Result<()> {
    let servers = names
        .iter()
        .map(|name| Ok(((*name).to_owned(), server(hosts, name)?)));
    lead(
        hosts,
        LB,
        &servers.collect::<Result<BTreeMap<String, SocketAddr>>>()?,
    )
}

/// Lets the endpoint's name resolve to the load balancer on these hosts.
fn resolves(hosts: &Bare, on: &[&str]) -> Result<()> {
    let address = hosts.address(LB)?;
    for host in on {
        let script = format!(
            "sed -i '/ {ENDPOINT}$/d' /etc/hosts; echo '{address} {ENDPOINT}' >>/etc/hosts"
        );
        hosts.run(host, &script)?;
    }
    Ok(())
}
