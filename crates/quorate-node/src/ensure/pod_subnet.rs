//! Makes Flannel follow pod subnets that a restore has given to other nodes. A node that joined after the backup registers again, and may get another
//! one. Flannel's bridge keeps the old one, so that no pod starts ([`follow`]). And a new node may get that of a deleted one ([`renew_routes`]).

use std::{collections::BTreeSet, time::Duration};

use super::{TOOL_WITHIN, Work, own_node};
use crate::{
    error::ActionError,
    runtime::containers,
    system::{command::Command, durable, shown},
};

const SUBNET_FILE: &str = "/run/flannel/subnet.env";

/// The controller manager assigns the subnet, after it has won its election.
const ASSIGNED_WITHIN: Duration = Duration::from_secs(45);

/// Restarts the pods of this node in the subnet of its Node object, if they are in another one.
pub(super) async fn follow(work: &Work<'_>) -> Result<(), ActionError> {
    if !work.paths.at("/run/flannel").exists() || !work.paths.at("/sys/class/net/cni0").exists() {
        return Ok(());
    }
    let assigned = work.wait_for("the node's pod subnet", ASSIGNED_WITHIN, || async {
        let node = own_node(work).await?;
        node["spec"]["podCIDR"]
            .as_str()
            .and_then(gateway)
            .ok_or_else(|| "none is assigned".to_owned())
    });
    let gateway = match assigned.await {
        Ok(gateway) => gateway,
        // A worker that cannot reach the API must not hold up the restore.
        Err(error) => {
            work.progress.say(format!(
                "{error}; reboot this node if its pods do not start"
            ));
            return Ok(());
        }
    };
    let ip = |arguments: &[&str]| {
        work.tools
            .run(Command::new("ip", TOOL_WITHIN).args(arguments))
    };
    let addresses = ip(&["-4", "-oneline", "address", "show", "cni0"])
        .await?
        .text()?;
    if addresses.trim().is_empty() || addresses.split_whitespace().any(|word| word == gateway) {
        return Ok(());
    }
    work.progress.say(format!(
        "restarting its pods in the new subnet of {gateway}"
    ));
    // No pod gets an address until Flannel has restarted and written the file again.
    durable::remove(&work.paths.at(SUBNET_FILE))?;
    let mut spared = BTreeSet::new();
    for name in work.seen.host(work.node)?.manifests.get()?.keys() {
        spared.extend(containers::of_pod(work.tools, &format!("{name}-{}", work.node)).await?);
    }
    for id in containers::running(work.tools).await?.difference(&spared) {
        // It may have ended meanwhile. The kubelet restarts all containers of a pod whose sandbox has ended.
        let _ = containers::signal(work.tools, id, "SIGTERM").await;
    }
    ip(&["link", "delete", "cni0"]).await?;
    Ok(())
}

/// Restarts Flannel's daemon, which interrupts no traffic. When it lists the Nodes again after an outage, it handles new ones before deleted ones. If two
/// of them have the same subnet, it removes the new route, and never adds it again.
pub(super) async fn renew_routes(work: &Work<'_>) {
    const RESTARTS_WITHIN: Duration = Duration::from_secs(30);
    // A worker may have another container runtime.
    let old = containers::of_flannel(work.tools).await.unwrap_or_default();
    let Some(id) = old.first() else { return };
    // It may have ended meanwhile.
    let _ = containers::signal(work.tools, id, "SIGKILL").await;
    let restarted = work.wait_for("Flannel to restart", RESTARTS_WITHIN, || async {
        let new = containers::of_flannel(work.tools)
            .await
            .map_err(|error| shown::chain(&error))?;
        new.difference(&old)
            .next()
            .map(drop)
            .ok_or_else(|| "the kubelet has not started it".to_owned())
    });
    // The cluster's status reports that too, and it must not hold up the restore.
    if let Err(error) = restarted.await {
        work.progress.say(error.to_string());
    }
}

/// The bridge's address in a subnet, as `ip` prints it.
fn gateway(subnet: &str) -> Option<String> {
    let subnet: ipnet::Ipv4Net = subnet.parse().ok()?;
    Some(format!(
        "{}/{}",
        subnet.hosts().next()?,
        subnet.prefix_len()
    ))
}
