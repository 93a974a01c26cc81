//! Packet rules, ports and the load balancer of this host.

pub(crate) mod balancer;
pub(crate) mod netlink;
#[cfg(test)]
mod newer_nft_tests;
pub(crate) mod old_address;
pub(crate) mod packets;
pub(crate) mod probes;
pub(crate) mod shared_address;
