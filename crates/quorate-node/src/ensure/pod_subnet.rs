//! A node that joined after a backup registers again after its restore, and may get another pod subnet. Flannel's bridge keeps the old one, so that
//! no pod starts. Start at [`follow`].

use std::{collections::BTreeSet, time::Duration};

use super::{TOOL_WITHIN, Work, own_node};
use crate::{command::Command, containers, durable, error::ActionError};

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

/// The bridge's address in a subnet, as `ip` prints it.
fn gateway(subnet: &str) -> Option<String> {
    let subnet: ipnet::Ipv4Net = subnet.parse().ok()?;
    Some(format!(
        "{}/{}",
        subnet.hosts().next()?,
        subnet.prefix_len()
    ))
}
