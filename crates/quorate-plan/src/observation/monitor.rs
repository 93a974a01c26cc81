//! The monitor of a control-plane node, and the ports at which a node shares the components' metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use super::Observation;
use crate::{
    NodeName,
    spec::{Proxy, monitoring::MessageFormat},
};

/// What all monitors of a cluster have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MonitorSettings {
    /// The [digest](crate::spec::monitoring::AlertUrls::digest) of the URLs. `None`: there are none.
    pub urls: Option<String>,
    /// The format of messages.
    pub format: MessageFormat,
    /// The proxy for the URLs.
    pub proxy: Option<Proxy>,
}

/// The monitor on a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Monitor {
    /// Its settings.
    pub settings: MonitorSettings,
    /// The hash of its binary. Empty: a unit, the binary or the file with the URLs is lost, or the timer is disabled.
    pub binary: String,
    /// Seconds since its last run, its installation or the boot, whichever is later.
    pub idle_s: u64,
    /// Why the last call of a URL has failed.
    pub failures: BTreeMap<Receiver, String>,
}

/// Who gets the monitor's calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Receiver {
    /// The heartbeat's URL.
    Heartbeat,
    /// The webhook's URL.
    Webhook,
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Heartbeat => "heartbeat",
            Self::Webhook => "webhook",
        })
    }
}

/// The ports of a node's address that are forwarded to the same ports of its loopback address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SharedMetrics {
    /// The node's address.
    pub address: IpAddr,
    /// The ports. One that its component has opened itself is left to it.
    pub ports: BTreeSet<u16>,
    /// The networks that may connect.
    pub networks: Vec<String>,
    /// The hash of the binary that forwards. Empty: a unit or the binary is lost, or the socket is disabled.
    pub binary: String,
}

impl Observation {
    /// The monitor of a node. `None`: it has none, or was not observed.
    pub fn monitor(&self, node: &NodeName) -> Option<&Monitor> {
        self.host(node)
            .ok()?
            .maintenance
            .get()
            .ok()?
            .monitor
            .as_deref()
    }
}
