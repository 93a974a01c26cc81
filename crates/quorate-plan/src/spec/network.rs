//! IPv4 networks of the cluster file.

use std::{fmt, net::Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};

/// An IPv4 network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Net(Ipv4Net);

/// Why a text is not a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NetError {
    NotANetwork,
    Ipv6,
    /// The address has host bits. The value is the network that contains it.
    HostBits(Net),
}

impl Net {
    pub(super) fn parse(raw: &str) -> Result<Self, NetError> {
        match raw.parse() {
            Ok(IpNet::V6(_)) => Err(NetError::Ipv6),
            // Some programs read a leading zero as an octal number.
            Ok(IpNet::V4(net)) if !raw.starts_with(&format!("{}/", net.addr())) => {
                Err(NetError::NotANetwork)
            }
            Ok(IpNet::V4(net)) if net == net.trunc() => Ok(Self(net)),
            Ok(IpNet::V4(net)) => Err(NetError::HostBits(Self(net.trunc()))),
            Err(_) => Err(NetError::NotANetwork),
        }
    }

    pub(super) fn bits(self) -> u32 {
        self.0.prefix_len().into()
    }

    pub(super) fn contains(self, address: Ipv4Addr) -> bool {
        self.0.contains(&address)
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// The address `n` after the first one. The network must be large enough.
    pub(super) fn nth(self, n: u32) -> Ipv4Addr {
        Ipv4Addr::from(self.0.addr().to_bits().saturating_add(n))
    }

    /// The distance of `address` from the network's first address.
    pub(super) fn offset(self, address: Ipv4Addr) -> u32 {
        u32::from(address).wrapping_sub(self.0.addr().to_bits())
    }
}

impl fmt::Display for Net {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Why no host can have this address. `None`: a host can have it.
pub(super) fn unusable(address: Ipv4Addr) -> Option<&'static str> {
    if address.octets()[0] == 0 {
        Some("unspecified")
    } else if address.is_loopback() {
        Some("a loopback address")
    } else if address.is_link_local() {
        Some("link-local")
    } else if address.is_multicast() {
        Some("a multicast address")
    } else if address.octets()[0] >= 240 {
        Some("reserved")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks() {
        let net = |raw| Net::parse(raw).unwrap();
        assert_eq!(net("10.96.0.0/12").to_string(), "10.96.0.0/12");
        assert_eq!(net("0.0.0.0/0").nth(1), Ipv4Addr::new(0, 0, 0, 1));
        assert_eq!(
            Net::parse("10.244.3.0/16"),
            Err(NetError::HostBits(net("10.244.0.0/16")))
        );
        for bad in [
            "10.0.0.0",
            "10.0.0/8",
            "10.0.0.0/33",
            "10.0.0.0/+8",
            "x/8",
            "10.0.0.0/",
            "/",
        ] {
            assert_eq!(Net::parse(bad), Err(NetError::NotANetwork), "{bad}");
        }
        assert_eq!(Net::parse("fd00::/8"), Err(NetError::Ipv6));
        assert!(net("10.96.0.0/12").overlaps(net("10.100.3.0/24")));
        assert!(net("10.100.3.0/24").overlaps(net("10.96.0.0/12")));
        assert!(!net("10.96.0.0/12").overlaps(net("10.244.0.0/16")));
        assert!(net("0.0.0.0/0").overlaps(net("10.244.0.0/16")));
        assert!(net("10.1.2.3/32").contains("10.1.2.3".parse().unwrap()));
    }
}
