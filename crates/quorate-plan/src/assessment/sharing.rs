//! The shared address of the control-plane nodes: which of them holds it, and whether others could.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{Judge, Problem, ProblemKind, names};
use crate::{Intent, NodeName, Observation, Seen};

/// A shared address, and the nodes that hold it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SharedAddress {
    /// The address.
    pub address: IpAddr,
    /// The control-plane nodes that hold the address. In a healthy cluster there is one.
    pub holders: BTreeSet<NodeName>,
}

/// `None`: the control-plane nodes share no address.
pub(super) fn held(intent: &Intent, seen: &Observation) -> Option<SharedAddress> {
    let address = intent.spec.shared_address()?;
    let holders = seen.holders();
    Some(SharedAddress { address, holders })
}

/// Whether several control-plane nodes could hold the address: they share and redirect it, and their load balancers forward to a working API server.
pub(super) fn several(intent: &Intent, seen: &Observation) -> bool {
    // A holder without the redirection keeps the address, although only its own API server gets the clients.
    let bypasses = |node: &NodeName| {
        let sharing = seen.host(node).and_then(|facts| facts.sharing.get());
        sharing.is_ok_and(|own| {
            own.share
                .as_ref()
                .is_some_and(|share| share.active && !share.redirects)
        })
    };
    if intent.spec.control_plane.keys().any(bypasses) {
        return false;
    }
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
                    ProblemKind::SharingDiffers,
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
                    self.problem(
                        ProblemKind::SharingDiffers,
                        node,
                        format!("keepalived {what}"),
                    );
                }
            }
            if !share.redirects {
                self.problem(
                    ProblemKind::SharingDiffers,
                    node,
                    format!("{address} is not redirected to the load balancer"),
                );
            }
            let unexpected = share.peers.keys();
            let unexpected =
                unexpected.filter(|peer| !self.intent.spec.control_plane.contains_key(*peer));
            for peer in unexpected {
                let what = format!(
                    "keepalived: peer {peer} is not a control-plane node in the cluster file"
                );
                self.problem(ProblemKind::SharingDiffers, node, what);
            }
        }
        match shared.holders.len() {
            0 if all_seen => self.note(Problem::on(
                ProblemKind::NoHolder,
                "endpoint",
                format!("{address}: no control-plane node holds it"),
            )),
            // A node that was not observed may hold it.
            0 | 1 => {}
            _ => {
                let what = format!(
                    "{address}: held by {}: keepalived has left it behind on one, or they do not receive each other's VRRP packets",
                    names(&shared.holders)
                );
                self.note(Problem::on(ProblemKind::SeveralHolders, "endpoint", what));
            }
        }
    }
}
