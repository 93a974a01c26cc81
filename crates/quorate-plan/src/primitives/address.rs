//! Where nodes and the API are reached.

use std::{fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::NodeName;

/// A control-plane node or worker, by name and address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// Node name, host name and etcd member name.
    pub name: NodeName,
    /// The address at which the cluster reaches it.
    pub address: IpAddr,
}

impl Peer {
    /// The URL at which other etcd members reach it.
    pub fn peer_url(&self) -> String {
        peer_url(self.address)
    }

    /// The URL at which etcd's clients reach it.
    pub fn client_url(&self) -> String {
        format!("https://{}:2379", self.address)
    }
}

/// The URL at which other etcd members reach the one with this address.
pub fn peer_url(address: IpAddr) -> String {
    format!("https://{address}:2380")
}

/// The stable name of the API, and its port.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointName {
    /// A DNS name or an IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl EndpointName {
    /// Reads `HOST` or `HOST:PORT`, as kubeadm does.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':').unwrap_or((text, "6443"));
        let is_plain = !host.is_empty()
            && host
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
        is_plain.then_some(Self {
            host: host.to_ascii_lowercase(),
            port: port.parse().ok()?,
        })
    }
}

impl fmt::Display for EndpointName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}
