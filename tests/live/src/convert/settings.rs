//! Settings for a cluster that kubeadm has created, with the worker `w-1`.

use std::fs;

use anyhow::Result;

use crate::{
    harness::{bare::Bare, judge::reach_services, stage::Stage},
    security::cluster::OWN_API,
};

const SETTINGS: &str = "\
kubelet: { config: { maxPods: 50 }, workerConfig: { maxPods: 60 } }
scheduler: { extraVolumes: [{ name: etc, hostPath: /etc/os-release, mountPath: /etc/host, readOnly: true }] }
";

/// Writes fields of the kubelets, a label and a volume into the cluster file.
pub(super) fn write(file: &str) -> Result<()> {
    let labelled = "workers:\n  labels: { pool: batch }\n";
    let text = fs::read_to_string(file)?.replace("workers:\n", labelled);
    Ok(fs::write(file, text + SETTINGS)?)
}

/// Checks that the settings of [`write`] are in effect.
pub(super) fn hold(stage: &mut Stage, hosts: &Bare, control_plane: [&str; 3]) -> Result<()> {
    let get = format!(
        "{OWN_API} get nodes -o jsonpath='{{.items[*].status.capacity.pods}} {{.items[*].metadata.labels.pool}}'"
    );
    stage.check_eq(
        "the Nodes have their limits, and the worker its label",
        &hosts.run(control_plane[0], &get)?.as_str(),
        &"50 50 50 60 batch",
    );
    for node in control_plane {
        let mounts = "cmp /etc/os-release /proc/$(pgrep -xn kube-scheduler)/root/etc/host";
        let what = format!("the scheduler of {node} has its volume");
        stage.check(&what, hosts.holds(node, mounts));
    }
    Ok(())
}

/// Writes the mode iptables into the cluster file. The cluster's owner has chosen nftables.
pub(super) fn write_proxy_mode(file: &str) -> Result<()> {
    let text = fs::read_to_string(file)?.replace("cni: none", "cni: none, kubeProxyMode: iptables");
    Ok(fs::write(file, text)?)
}

/// Checks that these nodes reach Services with the rules of the mode iptables alone. `family` is `ip` or `ip6`.
pub(super) fn has_proxy_mode(stage: &mut Stage, hosts: &Bare, nodes: &[&str], family: &str) {
    let has_rules = format!(
        "test -z \"$(nft list tables | grep kube-proxy)\"; nft list table {family} nat | grep -q KUBE-SERVICES"
    );
    for node in nodes {
        let what = format!("{node} has the {family} rules of iptables, and none of nftables");
        stage.check(&what, hosts.holds(node, &has_rules));
    }
    reach_services(stage, hosts, nodes);
}
