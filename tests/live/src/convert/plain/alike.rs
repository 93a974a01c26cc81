//! A converted cluster equals one that `quorate apply` builds. An existing cluster with a single control-plane node is converted to three. Then
//! `quorate apply` builds such a cluster on the same hosts, blank again, and the two are compared. [`EXCEPTIONS`] lists the allowed differences.

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use super::{Cluster, NAME, SUBNET};
use crate::{
    convert::conversion::{CONTROL_PLANE, api, names, trusted},
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{EMPTY_HOSTS, FIRST_NODE, WORKERS},
        host_state::{self, Exception, OF_ITS_TIME},
        stage::Stage,
    },
};

/// Hosts that the owner of the existing cluster installed.
const OWNERS: &[&str] = &[FIRST_NODE, WORKERS[0], WORKERS[1]];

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

const fn eviction(begin: &'static str) -> Exception {
    Exception {
        on: &[],
        begin,
        why: "`apply` configures thresholds for hosts that share a disk; the owner has them in an argument",
    }
}

/// Allowed differences between a converted cluster and one that Quorate built.
const EXCEPTIONS: &[Exception] = &[
    owners("file /etc/containerd/config.toml"),
    owners("file /etc/systemd/system/containerd.service"),
    owners("file /etc/systemd/system/kubelet.service"),
    owners("file /etc/modules-load.d/90-quorate.conf"),
    owners("file /etc/sysctl.d/90-"),
    owners("line /etc/sysctl.d/90-"),
    owners("setting net.bridge.bridge-nf-call-iptables "),
    owners("file /var/lib/quorate/components.json"),
    owners("file /var/lib/quorate/written.json"),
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
    eviction("line /var/lib/kubelet/config.yaml 1 evictionHard:"),
    eviction("line /var/lib/kubelet/config.yaml 1   imagefs."),
    eviction("line /var/lib/kubelet/config.yaml 1   memory.available:"),
    eviction("line /var/lib/kubelet/config.yaml 1   nodefs."),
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

/// Destroys the shared cluster, so it is the last scenario of its chain.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let converted = match cluster.converted.take() {
        Some(inventory) => inventory,
        None => cluster.convert(stage, Duration::from_secs(120))?,
    };
    let applied = by_apply(stage, &cluster.file)?;
    host_state::same(
        stage,
        "hosts are the same, whether they were converted or `quorate apply` made them",
        &converted,
        &applied,
        &[OF_ITS_TIME, EXCEPTIONS].concat(),
    );
    Ok(())
}

/// Builds the same cluster with `quorate apply` on the same hosts, blank again.
fn by_apply(stage: &mut Stage, file: &str) -> Result<BTreeSet<String>> {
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
    // A converted cluster starts without scheduled backups and without the monitor.
    fs::write(
        file,
        format!("{flannel}backups: false\nmonitoring: false\n"),
    )?;
    trusted(stage, &hosts, file)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(120))?;
    api(stage, &hosts, file, NAME)?
        .whole(stage, &hosts, &CONTROL_PLANE, &WORKERS)
        .context("what `quorate apply` made")?;
    host_state::taken(&hosts, &names())
}
