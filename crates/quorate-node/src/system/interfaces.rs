//! Network interfaces of this host.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    os::fd::AsRawFd as _,
};

use nix::{
    ifaddrs::getifaddrs,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, sendto, socket},
};

/// Addresses of all interfaces but the loopback. None where the kernel does not tell.
pub(crate) fn addresses() -> BTreeSet<IpAddr> {
    let Ok(interfaces) = getifaddrs() else {
        return BTreeSet::new();
    };
    interfaces
        .filter_map(|interface| {
            let address = interface.address?;
            let v4 = address.as_sockaddr_in().map(|a| IpAddr::V4(a.ip()));
            v4.or_else(|| address.as_sockaddr_in6().map(|a| IpAddr::V6(a.ip())))
        })
        .filter(|address| !address.is_loopback())
        .collect()
}

/// Each IPv4 address with its interface. An address with a label, such as `eth0:1`, belongs to the interface before the colon.
pub(crate) fn ipv4() -> impl Iterator<Item = (IpAddr, String)> {
    getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?.as_sockaddr_in()?.ip();
        let name = interface.interface_name.split(':').next()?;
        Some((address.into(), name.to_owned()))
    })
}

/// The interface with that address.
pub(crate) fn interface_of(address: IpAddr) -> Option<String> {
    ipv4().find_map(|(own, name)| (own == address).then_some(name))
}

/// Tells the neighbours that an address is at this interface now, with a gratuitous ARP request. A link without broadcasts has none to tell.
pub(crate) fn announce(interface: &str, address: Ipv4Addr) -> nix::Result<()> {
    let link = getifaddrs()?
        .filter(|one| one.interface_name == interface)
        .find_map(|one| {
            Some((
                one.address?.as_link_addr()?.addr()?,
                *one.broadcast?.as_link_addr()?,
            ))
        });
    let Some((own, everyone)) = link else {
        return Ok(());
    };
    // ARP, for Ethernet and IPv4, with their lengths; a request.
    const HEADER: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
    let frame = [
        &[0xff; 6][..],
        &own,
        &HEADER,
        &own,
        &address.octets(),
        &[0; 6],
        &address.octets(),
    ]
    .concat();
    let packets = socket(
        AddressFamily::Packet,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        None,
    )?;
    sendto(packets.as_raw_fd(), &frame, &everyone, MsgFlags::empty()).map(drop)
}
