//! The host may hold the shared address.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer};

/// This host can take over the shared address of the control-plane nodes. keepalived may assign the address to this host while the load balancer here
/// works, and connections to the address are redirected to that load balancer. The host also waits until the address accepts connections.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SharedAddress {
    /// This host.
    pub node: Peer,
    /// The address.
    pub address: IpAddr,
    /// The port of the endpoint.
    pub port: u16,
    /// Hosts that keepalived here must have as peers, without this host. It may have more.
    pub peers: BTreeSet<Peer>,
}

impl EndState for SharedAddress {
    fn sentence(&self) -> String {
        let mut others: Vec<&str> = self.peers.iter().map(|peer| peer.name.as_str()).collect();
        others.retain(|name| *name != self.node.name.as_str());
        match others.as_slice() {
            [] => format!("host shares {}", self.address),
            _ => format!("host shares {} with {}", self.address, others.join(", ")),
        }
    }

    fn details(&self) -> Vec<String> {
        vec![
            format!(
                "port {} is redirected to this host's load balancer",
                self.port
            ),
            format!("keepalived on {} hosts", self.peers.len()),
        ]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::LoadBalancer,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let node = &self.node;
        let address = self.address;
        let port = self.port;
        let peers = &self.peers;
        let Some(share) = &facts.sharing.get()?.share else {
            found.note(format_args!("share of {address}"), "there", "none");
            return Ok(());
        };
        found.equal("shared address", &address, &share.address);
        found.equal("shared address's port", &port, &share.port);
        for peer in peers.iter().filter(|peer| *peer != node) {
            match share.peers.get(&peer.name) {
                Some(known) => found.equal(
                    &format!("keepalived's peer {}", peer.name),
                    &peer.address,
                    known,
                ),
                None => found.note(
                    format_args!("keepalived's peer {}", peer.name),
                    peer.address,
                    "none",
                ),
            }
        }
        if !share.intact {
            found.note("keepalived's configuration", "as written", "changed");
        }
        if share.lacks_watchdog {
            found.note("watchdog of the redirection", "running", "none");
        }
        if !share.active {
            found.note("keepalived", "running", "stopped");
        }
        if !share.redirects {
            found.note("redirection to the load balancer", "loaded", "none");
        }
        Ok(())
    }
}
