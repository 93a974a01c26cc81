//! A control-plane node's part in the shared address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use super::Observation;
use crate::{NodeName, Seen};

/// What this host has for a shared address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sharing {
    /// Whether keepalived is installed.
    pub keepalived: bool,
    /// Its part in the shared address. `None`: it has none.
    pub share: Option<Share>,
}

impl Sharing {
    /// Known to be nothing: for a machine that does not exist yet, and for records from before control-plane nodes could share an address.
    pub(super) fn none() -> Seen<Self> {
        Seen::now(Self::default())
    }
}

/// A part in the shared address: this host may hold it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Share {
    /// The address.
    pub address: IpAddr,
    /// Its port, which this host redirects to its own load balancer.
    pub port: u16,
    /// The other hosts that may hold it, as keepalived on this host has them.
    pub peers: BTreeMap<NodeName, IpAddr>,
    /// Whether keepalived's configuration is the one that Quorate wrote for this.
    pub intact: bool,
    /// No unit runs that restores the redirection after a firewall reload, or keepalived would not notice a changed address. Earlier releases
    /// installed neither.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_watchdog: bool,
    /// Whether keepalived runs.
    pub active: bool,
    /// Whether the kernel redirects the port.
    pub redirects: bool,
    /// Whether this host has the address now.
    pub holds: bool,
}

impl Observation {
    /// The hosts that hold the shared address. A node that the file no longer names may be among them.
    pub fn holders(&self) -> BTreeSet<NodeName> {
        let holds = |node: &&NodeName| {
            let sharing = self.host(node).and_then(|facts| facts.sharing.get());
            sharing.is_ok_and(|own| own.share.as_ref().is_some_and(|share| share.holds))
        };
        self.hosts.keys().filter(holds).cloned().collect()
    }
}
