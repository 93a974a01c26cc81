//! The packet filter rule for the old API address of a converted cluster, on the control-plane node with that address.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// What happens to clients outside the cluster that connect to a control-plane node's old address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OldAddressRule {
    /// The old address.
    pub address: Ipv4Addr,
    /// Addresses and networks of the cluster: its hosts, its load balancers, its pods. They are allowed and not recorded.
    pub inside: BTreeSet<String>,
    /// How long a client stays recorded, in seconds.
    pub remember_s: u64,
    /// Whether other clients are refused with a TCP reset. Otherwise they are allowed and recorded.
    pub refuse: bool,
}

/// The rule on a host, and the clients that it recorded.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OldAddress {
    /// The rule that is stored on the host.
    pub rule: OldAddressRule,
    /// Whether the kernel has loaded it. `false`: the rule is only stored and has no effect.
    pub loaded: bool,
    /// Clients outside the cluster that connected within the time that the rule records.
    #[serde(rename = "callers")]
    pub connected_clients: BTreeSet<IpAddr>,
    /// How long the rule has been recording without a gap.
    pub over: Duration,
}
