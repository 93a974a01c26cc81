//! Makes Flannel follow pod subnets that a restore has given to other nodes. A node that joined after the backup registers again, and may get another
//! one. Flannel's bridge keeps the old one, so that no pod starts ([`follow`]). And a new node may get that of a deleted one ([`renew_routes`]).

use std::{collections::BTreeSet, time::Duration};

use ipnet::IpNet;

use quorate_base::flannel;

use super::{TOOL_WITHIN, Work, own_node};
use crate::{
    error::ActionError,
    facts::list,
    runtime::containers,
    system::{command::Command, durable, shown},
};

/// The controller manager assigns the subnet, after it has won its election.
const ASSIGNED_WITHIN: Duration = Duration::from_secs(45);

/// Restarts the pods of this node in the subnet of its Node object, if they are in another one.
pub(super) async fn follow(work: &Work<'_>) -> Result<(), ActionError> {
    if !work.paths.at(flannel::RUN_FOLDER).exists()
        || !work.paths.at("/sys/class/net/cni0").exists()
    {
        return Ok(());
    }
    let assigned = work.wait_for("the node's pod subnet", ASSIGNED_WITHIN, || async {
        let node = own_node(work).await?;
        let subnets = list(&node["spec"]["podCIDRs"]);
        let gateways = Vec::from_iter(subnets.filter_map(|subnet| gateway(subnet.as_str()?)));
        (!gateways.is_empty())
            .then_some(gateways)
            .ok_or_else(|| "none is assigned".to_owned())
    });
    let gateways = match assigned.await {
        Ok(gateways) => gateways,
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
    let addresses = ip(&["-oneline", "address", "show", "cni0", "scope", "global"])
        .await?
        .text()?;
    let Some(gateway) = outdated(&addresses, &gateways) else {
        return Ok(());
    };
    work.progress.say(format!(
        "restarting its pods in the new subnet of {gateway}"
    ));
    // No pod gets an address until Flannel has restarted and written the file again.
    durable::remove(&work.paths.at(flannel::SUBNET_FILE))?;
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

/// The bridge's address in a subnet.
fn gateway(subnet: &str) -> Option<IpNet> {
    let subnet: IpNet = subnet.parse().ok()?;
    let first = subnet.hosts().find(|host| *host != subnet.network())?;
    IpNet::new(first, subnet.prefix_len()).ok()
}

/// A gateway in whose family the bridge has another address, by the output of `ip`. A family that Flannel does not use has none.
fn outdated(addresses: &str, gateways: &[IpNet]) -> Option<IpNet> {
    let own = addresses.split_whitespace().flat_map(str::parse::<IpNet>);
    let own = Vec::from_iter(own);
    gateways.iter().copied().find(|gateway| {
        let is_of_family = |own: &IpNet| own.addr().is_ipv6() == gateway.addr().is_ipv6();
        own.iter().any(is_of_family) && !own.contains(gateway)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_subnet_of_either_family_counts() {
        let gateways = ["10.244.1.0/24", "fd00:0:0:1::/64"].map(|one| gateway(one).unwrap());
        let found = |addresses| outdated(addresses, &gateways).map(|one| one.to_string());
        assert_eq!(found(""), None);
        assert_eq!(found("inet 10.244.1.1/24 brd 10.244.1.255"), None);
        assert_eq!(found("inet 10.244.1.1/24\ninet6 fd00:0:0:1::1/64"), None);
        assert_eq!(found("inet 10.244.2.1/24").unwrap(), "10.244.1.1/24");
        assert_eq!(
            found("inet 10.244.1.1/24\ninet6 fd00:0:0:2::1/64").unwrap(),
            "fd00:0:0:1::1/64"
        );
    }
}
