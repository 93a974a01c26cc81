//! The modes of kube-proxy that a cluster file can select.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How kube-proxy forwards the traffic of Services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ProxyMode {
    /// Rules of iptables.
    Iptables,
    /// Rules of nftables, which scale better. It needs Linux 5.13, and serves NodePorts only on each node's own address.
    Nftables,
}

impl ProxyMode {
    /// kube-proxy's name of its deprecated third mode.
    pub const IPVS: &str = "ipvs";

    /// kube-proxy's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Iptables => "iptables",
            Self::Nftables => "nftables",
        }
    }
}

impl fmt::Display for ProxyMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
