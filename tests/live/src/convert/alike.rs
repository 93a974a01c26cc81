//! A converted cluster equals one that `quorate apply` builds. An existing cluster with a single control-plane node is converted to three. Then
//! `quorate apply` builds such a cluster on the same hosts, blank again, and the two are compared. [`EXCEPTIONS`] lists the allowed differences.

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use super::conversion::{CONTROL_PLANE, api, cluster_file, endpoint, trusted};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{EMPTY_HOSTS, FIRST_NODE, Foreign, Shape, WORKERS},
        host_state::{self, Exception, OF_ITS_TIME},
        judge::same,
        stage::Stage,
    },
};

const NAME: &str = "live-alike";
const SUBNET: &str = "172.31.72.0/24";

/// Hosts that the owner of the existing cluster installed.
const OWNERS: &[&str] = &[FIRST_NODE, WORKERS[0], WORKERS[1]];

/// The cluster name and key algorithm that Quorate uses. Other cases cover kubeadm's default name and RSA.
const CLUSTER: &str = "clusterName: live-alike\nencryptionAlgorithm: ECDSA-P256\n";

/// A difference because the conversion keeps what the owner installed.
const fn owners(begin: &'static str) -> Exception {
    Exception {
        on: OWNERS,
        begin,
        why: "its owner installed containerd and the kubelet, and set the host up for them",
    }
}

/// A difference because the conversion keeps the earlier state for a rollback.
const fn kept(begin: &'static str) -> Exception {
    Exception {
        on: OWNERS,
        begin,
        why: "kept for the way back",
    }
}

const fn official(begin: &'static str) -> Exception {
    Exception {
        on: &[],
        begin,
        why: "a converted cluster goes on with the official images, one that `apply` makes has the bundle's",
    }
}

/// Allowed differences between a converted cluster and one that Quorate built.
const EXCEPTIONS: &[Exception] = &[
    owners("file /etc/containerd/config.toml"),
    owners("file /etc/systemd/system/containerd.service"),
    owners("file /etc/systemd/system/kubelet.service"),
    owners("file /etc/sysctl.d/90-"),
    owners("line /etc/sysctl.d/90-"),
    owners("setting net.bridge.bridge-nf-call-iptables "),
    owners("file /var/lib/quorate/components.json"),
    owners("file /var/lib/quorate/bundle"),
    owners("line /etc/default/kubelet "),
    owners("line /var/lib/kubelet/kubeadm-flags.env "),
    owners("line /var/lib/kubelet/config.yaml 1 containerRuntimeEndpoint: "),
    owners("file /var/lib/kubelet/instance-config.yaml"),
    owners("file /root/kubeadm.yaml"),
    owners("file /root/.kube/config"),
    official("image "),
    official("line /etc/kubernetes/manifests/"),
    kept("file /var/lib/quorate/conversion/"),
    Exception {
        on: &[],
        begin: "line /var/lib/kubelet/config.yaml 1 failSwapOn: ",
        why: "the cluster's owner lets kubelets run beside swap, and who joins gets that, too",
    },
    Exception {
        on: &[],
        begin: "line /var/lib/kubelet/config.yaml 1 imageGCHighThresholdPercent: ",
        why: "the cluster's owner lets kubelets keep their images, and new nodes inherit that",
    },
    Exception {
        on: &CONTROL_PLANE,
        begin: "line /var/lib/kubelet/kubeadm-flags.env ",
        why: "new control-plane nodes inherit the owner's `--eviction-hard`",
    },
    Exception {
        on: &[FIRST_NODE],
        begin: "line /var/lib/kubelet/config.yaml 1 crashLoopBackOff:",
        why: "the first node keeps the kubelet configuration of its owner",
    },
    Exception {
        on: &[FIRST_NODE],
        begin: "line /var/lib/kubelet/config.yaml 1   maxContainerRestartPeriod:",
        why: "the first node keeps the kubelet configuration of its owner",
    },
    Exception {
        on: &[FIRST_NODE],
        begin: "flag etcd --initial-cluster-state=new",
        why: "only what was founded with others has a state; etcd reads it at its first start alone",
    },
    Exception {
        on: &[FIRST_NODE],
        begin: "line /etc/kubernetes/manifests/etcd.yaml 1     - --initial-cluster-state=new",
        why: "only what was founded with others has a state; etcd reads it at its first start alone",
    },
    Exception {
        on: &CONTROL_PLANE,
        begin: "file /var/lib/quorate/founding.json",
        why: "only a cluster that Quorate bootstrapped has this record",
    },
];

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let shape = Shape {
        cluster: CLUSTER.into(),
        ..Shape::default()
    };
    let foreign = Foreign::make(stage, NAME, SUBNET, &shape)?;
    let hosts = &foreign.hosts;
    let file = &cluster_file(stage, hosts, NAME)?;
    trusted(stage, hosts, file)?;
    told_by_its_api(stage, hosts, file)?;
    stage.succeed(&["convert", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(120))?;
    api(stage, hosts, file, NAME)?.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;

    let names: Vec<&str> = OWNERS
        .iter()
        .copied()
        .chain(EMPTY_HOSTS.map(|(host, _)| host))
        .collect();
    let converted = host_state::taken(hosts, &names)?;
    drop(foreign);
    let applied = by_apply(stage, file, &names)?;
    host_state::same(
        stage,
        "hosts are the same, whether they were converted or `quorate apply` made them",
        &converted,
        &applied,
        &[OF_ITS_TIME, EXCEPTIONS].concat(),
    );
    Ok(())
}

/// With a kubeconfig, `quorate adopt` reads the nodes and the version from the API. It cannot assess the hosts, because none accepts the SSH keys
/// that this machine offers by default.
fn told_by_its_api(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    let admin = stage.directory.join("admin.conf");
    fs::write(
        &admin,
        hosts.run(FIRST_NODE, "cat /etc/kubernetes/admin.conf")?,
    )?;
    let (admin, written) = (admin.display().to_string(), format!("{file}.via"));
    let empty = |host: &str| Ok::<_, anyhow::Error>(format!("{host}={}", hosts.address(host)?));
    let (second, third, balancer) = (empty("cp-2")?, empty("cp-3")?, empty("lb-1")?);
    let endpoint = endpoint(NAME);
    let adopted = stage.quorate(&[
        "adopt",
        &written,
        "--via",
        &admin,
        "--endpoint",
        &endpoint,
        "--join",
        &second,
        "--join",
        &third,
        "--balancer",
        &balancer,
    ])?;
    stage.check_eq(
        "`quorate adopt --via` says that nobody could be looked at",
        &adopted.status.code(),
        &Some(5),
    );
    let (by_hand, by_api) = (fs::read_to_string(file)?, fs::read_to_string(&written)?);
    let of = |text: &str| {
        let hosts = text.split("name: ").skip(1);
        let host = |rest: &str| {
            let (name, rest) = rest.split_once(", address: ")?;
            Some(format!("{name} {}", rest.split([',', ' ']).next()?))
        };
        hosts.filter_map(host).collect::<BTreeSet<String>>()
    };
    same(
        stage,
        "the file that it wrote names the hosts of the one by hand, the workers too, which nobody told it",
        &of(&by_api),
        &of(&by_hand),
    );
    let version = format!("kubernetes: {}\n", stage.kubernetes());
    stage.check("and the cluster's version", by_api.contains(&version));
    Ok(())
}

/// Builds the same cluster with `quorate apply` on the same hosts, blank again.
fn by_apply(stage: &mut Stage, file: &str, names: &[&str]) -> Result<BTreeSet<String>> {
    stage.succeed(&["local", "destroy", "--cluster", NAME, "--yes"])?;
    stage.tell(NAME, Happened::AllDestroyed);
    let pinned = format!("state/quorate/clusters/{NAME}/known_hosts");
    fs::remove_file(stage.directory.join(pinned))?;
    let numbers = [(FIRST_NODE, 11), (WORKERS[0], 101), (WORKERS[1], 102)];
    let hosts = Bare::make(stage, NAME, SUBNET, &[&numbers[..], &EMPTY_HOSTS].concat())?;
    let text = fs::read_to_string(file)?;
    let key = hosts.identity(FIRST_NODE)?.display().to_string();
    anyhow::ensure!(text.contains(&key), "the hosts have another key now");
    // In the converted cluster the owner had installed Flannel, and Quorate does not manage it. Here Quorate installs it.
    let flannel = text.replace("cni: none", "cni: flannel");
    anyhow::ensure!(flannel != text, "the cluster file names no network");
    // A converted cluster starts without scheduled backups.
    fs::write(file, format!("{flannel}backups: false\n"))?;
    trusted(stage, &hosts, file)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(120))?;
    api(stage, &hosts, file, NAME)?
        .whole(stage, &hosts, &CONTROL_PLANE, &WORKERS)
        .context("what `quorate apply` made")?;
    host_state::taken(&hosts, names)
}
