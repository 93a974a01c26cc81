//! The shared address of the control-plane nodes: which of them holds it, and whether others could.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::Judge;
use crate::{Intent, NodeName, Observation, Seen};

/// A shared address, and the nodes that hold it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SharedAddress {
    /// The address.
    pub address: IpAddr,
    /// The control-plane nodes that hold the address. There is only one, unless they do not receive each other's VRRP packets.
    pub holders: BTreeSet<NodeName>,
}

/// `None`: the control-plane nodes share no address.
pub(super) fn held(intent: &Intent, seen: &Observation) -> Option<SharedAddress> {
    let address = intent.spec.shared_address()?;
    // A node that the file no longer names may still hold it.
    let holds = |node: &&NodeName| {
        let facts = seen.host(node);
        facts.is_ok_and(|facts| match &facts.sharing {
            Seen::Known { value, .. } => value.share.as_ref().is_some_and(|share| share.holds),
            Seen::Unknown(_) => false,
        })
    };
    let holders = seen.hosts.keys().filter(holds).cloned().collect();
    Some(SharedAddress { address, holders })
}

/// Whether several control-plane nodes could hold the address: they share it, and their load balancers forward to a working API server.
pub(super) fn several(intent: &Intent, seen: &Observation) -> bool {
    let could = |node: &&NodeName| {
        seen.host(node).is_ok_and(|facts| {
            let shares = match &facts.sharing {
                Seen::Known { value, .. } => value.share.as_ref().is_some_and(|share| share.active),
                Seen::Unknown(_) => false,
            };
            let leads = facts.balancer.get().is_ok_and(|balancer| {
                balancer
                    .as_ref()
                    .is_some_and(|balancer| balancer.active && !balancer.up.is_empty())
            });
            shares && leads
        })
    };
    intent.spec.control_plane.keys().filter(could).count() > 1
}

impl Judge<'_> {
    pub(super) fn shared_address(&mut self) {
        let Some(shared) = held(self.intent, self.seen) else {
            return;
        };
        let address = shared.address;
        let mut all_seen = true;
        for node in self.intent.spec.control_plane.keys() {
            let sharing = match self.seen.host(node).and_then(|facts| facts.sharing.get()) {
                Ok(sharing) => sharing,
                // The list of unknown facts already has the host itself.
                Err(missing) => {
                    all_seen = false;
                    if self.seen.host(node).is_ok() {
                        self.unknown.push(missing);
                    }
                    continue;
                }
            };
            let Some(share) = &sharing.share else {
                self.problem(
                    node,
                    format!("the shared address {address} is not configured"),
                );
                continue;
            };
            for (what, is) in [
                ("has a modified configuration", share.intact),
                ("is stopped", share.active),
            ] {
                if !is {
                    self.problem(node, format!("keepalived {what}"));
                }
            }
            if !share.redirects {
                self.problem(
                    node,
                    format!("{address} is not redirected to the load balancer"),
                );
            }
            let unexpected = share.peers.keys();
            let unexpected =
                unexpected.filter(|peer| !self.intent.spec.control_plane.contains_key(*peer));
            for peer in unexpected {
                self.problems.push(super::Problem {
                    on: node.to_string(),
                    what: format!(
                        "keepalived: peer {peer} is not a control-plane node in the cluster file"
                    ),
                });
            }
        }
        let holders: Vec<&str> = shared.holders.iter().map(NodeName::as_str).collect();
        match holders.as_slice() {
            [_] => {}
            [] if all_seen => {
                self.problem(
                    "endpoint",
                    format!("{address}: no control-plane node holds it"),
                );
            }
            // A node that was not observed may hold it.
            [] => {}
            several => {
                let several = several.join(" and ");
                self.problem(
                    "endpoint",
                    format!("{address}: held by {several}, which do not receive each other's VRRP packets"),
                );
            }
        }
    }
}
