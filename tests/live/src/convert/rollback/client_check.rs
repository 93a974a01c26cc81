//! A conversion is refused under load and rolled back. A process on a worker keeps a connection to the old address, and a Secret contains that
//! address. By then all components use the endpoint and no node has joined. After the rollback they use the old address again.

use std::fs;

use anyhow::Result;

use super::{ADDRESS, Cluster, NAME, OPERATOR};
use crate::{
    convert::conversion::{
        Before, alone, balancer, endpoint, kept, new_kubeconfig, nothing_to_undo, refused,
    },
    harness::{
        bare::Bare,
        foreign::{Foreign, WORKERS},
        judge::same,
        load::Load,
        stage::{Stage, tail},
    },
};

/// The host with the process that stays connected to the old address, and that host's address.
const HOLDS_ON: (&str, &str) = (WORKERS[1], "172.31.98.102");

/// Runs kubectl under another name, with a watch that ends when its connection does.
const HOLD: &str = "cp /usr/local/bin/kubectl /root/legacy-agent
systemd-run --quiet --unit=legacy /root/legacy-agent --kubeconfig /root/legacy.conf get pods -A -w";

/// Only the pods of kube-proxy are re-created.
const PROXY: [&str; 1] = ["kube-proxy-"];

pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let Cluster {
        foreign, file, old, ..
    } = &*cluster;
    let hosts = &foreign.hosts;
    let admin = fs::read_to_string(old)?;
    foreign.on_first_node(&format!(
        "kubectl create secret generic legacy-kubeconfig --from-literal=config='{admin}'"
    ))?;
    hosts.run(
        HOLDS_ON.0,
        &format!("umask 077; cat >/root/legacy.conf <<'END'\n{admin}END\n{HOLD}"),
    )?;

    let at_old = Load::start_light(old, None, "quorate-live-old")?;
    let before = Before::look(foreign)?;
    let was = kept(foreign)?;
    let there = at_old.now();
    stage.succeed(&[
        "convert",
        "--pause-after",
        "certificate",
        "--yes",
        "-f",
        file,
    ])?;
    let new = new_kubeconfig(stage, old, file)?;
    let at_new = Load::start_light(&new, Some(balancer(hosts)?), "quorate-live-new")?;
    let part_new = [("switched to the endpoint, at the new address", at_new.now())];
    // A run that has changed something waits 90 s for clients to leave, as in `convert-odd`. The run after a pause is refused immediately.
    stage.succeed(&[
        "convert",
        "--pause-after",
        "kubeconfigs",
        "--yes",
        "-f",
        file,
    ])?;
    let words = refused(stage, file, &["old-address-in-use", "old-address-stored"])?;
    named(stage, &words);
    points_to(stage, hosts, &hosts.address("lb-1")?.to_string(), ADDRESS);
    led(stage, foreign, &format!("https://{}:6443", endpoint(NAME)))?;
    alone(stage, hosts)?;
    before.unharmed_but(stage, foreign, &PROXY)?;
    at_new.finish_unharmed(stage, &part_new)?;

    let back = at_old.now();
    stage.succeed(&["convert", "--undo", "--yes", "-f", file])?;
    let what = "rolled back, kubeconfigs and all else of the hosts and the cluster are byte for byte what they were";
    same(stage, what, &kept(foreign)?, &was);
    points_to(stage, hosts, ADDRESS, &hosts.address("lb-1")?.to_string());
    alone(stage, hosts)?;
    before.unharmed_but(stage, foreign, &PROXY)?;
    nothing_to_undo(stage, file)?;
    stage.check(
        "the client of the old address never had to reconnect",
        hosts.holds(HOLDS_ON.0, "systemctl is-active --quiet legacy"),
    );
    hosts.run(HOLDS_ON.0, "systemctl stop legacy")?;
    foreign.on_first_node("kubectl delete secret legacy-kubeconfig")?;
    at_old.finish_unfailed(
        stage,
        &[
            ("switched to the endpoint, at the old address", there),
            ("led back", back),
        ],
    )
}

/// Checks how each client is reported: a local process with its name, an object with its key, and a remote client only with its address.
fn named(stage: &mut Stage, words: &str) {
    let (host, from) = HOLDS_ON;
    for (who, line) in [
        (
            "the process is named with its host and its address",
            format!(
                "seen on {host}: 1 client still connected to the old address: legacy-agent at {from} to {ADDRESS}:6443"
            ),
        ),
        (
            "and the Secret by its key",
            format!("Secret default/legacy-kubeconfig, key config: {ADDRESS}:6443"),
        ),
        (
            "and this machine by its address, with no process that nobody saw",
            format!("still connected to the old address: {OPERATOR} to {ADDRESS}:6443"),
        ),
    ] {
        let found = words.contains(&line);
        stage.check(who, found);
        if !found {
            stage.say(&format!("expected `{line}` in\n{}", tail(words, 40)));
        }
    }
}

/// Checks with `ss` that the kubelet and kube-proxy of each worker are connected to one address and not to the other.
fn points_to(stage: &mut Stage, hosts: &Bare, address: &str, other: &str) {
    for worker in WORKERS {
        let connected = |address: &str, process: &str| {
            format!("ss -Htnp dst {address}:6443 | grep -q '\"{process}\"'")
        };
        for process in ["kubelet", "kube-proxy"] {
            let (leads, left) = (connected(address, process), connected(other, process));
            stage.check(
                &format!("{worker}'s {process} is connected to {address} and no longer to {other}"),
                hosts.holds(worker, &leads) && !hosts.holds(worker, &left),
            );
        }
    }
}

/// Checks that cluster-info, kube-proxy's configuration and the workers' kubelet.conf all contain this server.
fn led(stage: &mut Stage, foreign: &Foreign, server: &str) -> Result<()> {
    let asked = "
kubectl -n kube-public get configmap cluster-info -o jsonpath='{.data.kubeconfig}'
kubectl -n kube-system get configmap kube-proxy -o jsonpath='{.data.kubeconfig\\.conf}'";
    let mut told = vec![foreign.on_first_node(asked)?];
    for worker in WORKERS {
        told.push(
            foreign
                .hosts
                .run(worker, "cat /etc/kubernetes/kubelet.conf")?,
        );
    }
    let servers: Vec<&str> = told
        .iter()
        .flat_map(|text| text.lines())
        .filter_map(|line| line.trim().strip_prefix("server: "))
        .collect();
    stage.check_eq(
        "cluster-info, kube-proxy and the workers' kubelets use the endpoint",
        &servers,
        &vec![server; 4],
    );
    Ok(())
}
