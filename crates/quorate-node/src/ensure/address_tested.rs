//! Takes the shared address for a moment, as keepalived would, and connects from it to the other control-plane nodes. A response shows that the network
//! carries that address in both directions.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use quorate_plan::{Permit, spec::ports::BALANCER_ON_CONTROL_PLANE, state};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::system::TESTED_ADDRESS,
    network::probes::responds,
    system::{command::Command, durable, interfaces},
};

/// After this time, the kernel removes the address of an action that was killed.
const LIFETIME_S: u64 = 20;
const DELIVERED_WITHIN: Duration = Duration::from_secs(10);
const ATTEMPT_WITHIN: Duration = Duration::from_millis(500);

/// A host's firewall has to admit everyone to the first. One in the network may only know the kubelet's.
const PORTS: [u16; 2] = [BALANCER_ON_CONTROL_PLANE, 10250];

impl Act for state::AddressTested {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let (IpAddr::V4(address), Some(interface)) =
            (self.address, interfaces::interface_of(self.node.address))
        else {
            return Err(ActionError::new(
                format!("no interface of this host can hold {}", self.address),
                "check the addresses in the cluster file",
            ));
        };
        let skip = format!("`--accept unfit-host={}` skips this test", work.node);
        let is_free = work.wait_for(
            "the shared address to be free",
            Duration::from_secs(LIFETIME_S),
            || async {
                match any_responds(self.node.address, [&self.address]).await {
                    true => Err("a host responds there".to_owned()),
                    false => Ok(()),
                }
            },
        );
        is_free.await.map_err(|_| {
            ActionError::new(
                format!("the shared address {address} is in use"),
                format!("choose a free one for `endpoint.balancer.address`; {skip}"),
            )
        })?;

        let ip = |verb: &str| {
            Command::new("ip", TOOL_WITHIN).args([
                "address",
                verb,
                &format!("{address}/32"),
                "dev",
                &interface,
            ])
        };
        let lifetime = LIFETIME_S.to_string();
        work.tools
            .run(ip("add").args(["valid_lft", &lifetime, "preferred_lft", &lifetime]))
            .await?;
        let delivered = work
            .wait_for(
                "a response at the shared address",
                DELIVERED_WITHIN,
                || async {
                    interfaces::announce(&interface, address)
                        .map_err(|error| format!("cannot announce it: {error}"))?;
                    any_responds(self.address, &self.peers)
                        .await
                        .then_some(())
                        .ok_or_else(|| "no other node responds".to_owned())
                },
            )
            .await;
        if interfaces::addresses().contains(&self.address) {
            work.tools.run(ip("delete")).await?;
        }
        delivered.map_err(|error| ActionError::because(
            format!("the shared address {address} cannot move to this host"), error.to_string(),
            format!("most clouds only deliver the addresses that they assigned: use their load balancer with `balancer: {{ kind: external }}`, \
                     or allow that address for all control-plane nodes; {skip}")))?;
        Ok(durable::write_json(
            &work.paths.state(TESTED_ADDRESS),
            &self.address,
        )?)
    }
}

async fn any_responds<'a>(from: IpAddr, hosts: impl IntoIterator<Item = &'a IpAddr>) -> bool {
    let attempts = hosts.into_iter().flat_map(|host| {
        PORTS.map(|port| responds(from, SocketAddr::new(*host, port), ATTEMPT_WITHIN))
    });
    attempts
        .collect::<FuturesUnordered<_>>()
        .any(std::future::ready)
        .await
}
