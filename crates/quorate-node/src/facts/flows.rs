//! TCP connections from the kernel's connection tracking, by their original destination, before address translation. Start at [`established`].
//!
//! This uses netlink (`nf_conntrack_netlink`), because many kernels lack the table in `/proc`, and many machines lack the `conntrack` tool.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use crate::{
    network::netlink::{self, attribute},
    system::{durable, paths::Paths},
};

/// One connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Flow {
    pub(super) from: IpAddr,
    pub(super) to: SocketAddr,
}

/// Established TCP connections over IPv4.
pub(super) fn established(paths: &Paths) -> io::Result<Vec<Flow>> {
    if paths.is_host() {
        let dumped = netlink::dump_netfilter(GET_CONNECTIONS, netlink::IPV4, flow);
        return or_of_table(dumped.map_err(io::Error::from), paths);
    }
    of_table(paths)
}

/// What netlink has answered, or the table if only that works.
fn or_of_table(dumped: io::Result<Vec<Flow>>, paths: &Paths) -> io::Result<Vec<Flow>> {
    match dumped {
        Err(_) if paths.at(TABLE).exists() => of_table(paths),
        dumped => dumped,
    }
}

fn of_table(paths: &Paths) -> io::Result<Vec<Flow>> {
    match durable::read_text(&paths.at(TABLE)).map_err(io::Error::other)? {
        Some(text) => Ok(text.lines().filter_map(line).collect()),
        None => Err(io::Error::other("this kernel does not report them")),
    }
}

const TABLE: &str = "/proc/net/nf_conntrack";

/// Parses a line of the kernel's table. The first of its two address pairs is the original one.
fn line(text: &str) -> Option<Flow> {
    let mut words = text.split_whitespace();
    let is = |wanted: &'static str| move |word: &&str| *word == wanted;
    words.clone().find(is("tcp"))?;
    words.find(is("ESTABLISHED"))?;
    let value = |key: &str| words.clone().find_map(|word| word.strip_prefix(key));
    let to = value("dst=")?.parse().ok()?;
    Some(Flow {
        from: value("src=")?.parse().ok()?,
        to: SocketAddr::new(to, value("dport=")?.parse().ok()?),
    })
}

/// `IPCTNL_MSG_CT_GET` of the conntrack subsystem.
const GET_CONNECTIONS: u16 = 0x101;

/// Attribute numbers of `nfnetlink_conntrack.h`.
mod numbers {
    pub(super) const ORIGINAL: u16 = 1;
    pub(super) const PROTOCOL_STATE: u16 = 4;
    pub(super) const IP: u16 = 1;
    pub(super) const PROTOCOL: u16 = 2;
    pub(super) const V4_FROM: u16 = 1;
    pub(super) const V4_TO: u16 = 2;
    pub(super) const NUMBER: u16 = 1;
    pub(super) const PORT_TO: u16 = 3;
    pub(super) const OF_TCP: u16 = 1;
    pub(super) const STATE: u16 = 1;
}

const TCP: u8 = 6;
/// `TCP_CONNTRACK_ESTABLISHED`.
const ESTABLISHED: u8 = 3;

fn flow(message: &[u8]) -> Option<Flow> {
    use numbers::*;
    let state = attribute(
        attribute(attribute(message, PROTOCOL_STATE)?, OF_TCP)?,
        STATE,
    )?;
    if *state.first()? != ESTABLISHED {
        return None;
    }
    let original = attribute(message, ORIGINAL)?;
    let (ip, protocol) = (attribute(original, IP)?, attribute(original, PROTOCOL)?);
    if *attribute(protocol, NUMBER)?.first()? != TCP {
        return None;
    }
    let address = |number| {
        let bytes = <[u8; 4]>::try_from(attribute(ip, number)?.get(..4)?).ok()?;
        Some(IpAddr::from(bytes))
    };
    let port = attribute(protocol, PORT_TO)?.get(..2)?;
    let port = u16::from_be_bytes([port[0], port[1]]);
    Some(Flow {
        from: address(V4_FROM)?,
        to: SocketAddr::new(address(V4_TO)?, port),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn nested(number: u16, value: &[u8]) -> Vec<u8> {
        let length = u16::try_from(4 + value.len()).unwrap();
        let mut out = length.to_ne_bytes().to_vec();
        out.extend_from_slice(&(number | 0x8000).to_ne_bytes());
        out.extend_from_slice(value);
        out.resize(out.len().next_multiple_of(4), 0);
        out
    }

    fn message(state: u8) -> Vec<u8> {
        let ip = [nested(1, &[10, 244, 1, 5]), nested(2, &[10, 0, 0, 11])].concat();
        let ports = [
            nested(1, &[6]),
            nested(2, &[0, 9]),
            nested(3, &[0x19, 0x2b]),
        ]
        .concat();
        let original = [nested(1, &ip), nested(2, &ports)].concat();
        let reply = nested(2, &[0; 8]);
        let protocol = nested(4, &nested(1, &nested(1, &[state])));
        [nested(1, &original), reply, protocol].concat()
    }

    fn pods() -> Flow {
        Flow {
            from: "10.244.1.5".parse().unwrap(),
            to: "10.0.0.11:6443".parse().unwrap(),
        }
    }

    #[test]
    fn established_connections_by_where_they_meant_to_go() {
        assert_eq!(flow(&message(ESTABLISHED)), Some(pods()));
        assert_eq!(flow(&message(7)), None, "one that waits to end is over");
    }

    #[test]
    fn damaged_answers_are_none() {
        let whole = message(ESTABLISHED);
        for at in 0..whole.len() {
            assert_eq!(flow(&whole[..at]), None, "cut at {at}");
            let mut other = whole.clone();
            other[at] = 0xff;
            let _no_panic = flow(&other);
        }
    }

    #[test]
    fn the_kernels_table() {
        let machine = testing::machine();
        assert!(
            established(&machine.paths).is_err(),
            "unknown is not nobody"
        );
        machine.write(
            TABLE,
            "ipv4     2 tcp      6 86390 ESTABLISHED src=10.244.1.5 dst=10.0.0.11 sport=4 dport=6443 src=10.0.0.11 dst=10.0.0.12 sport=6443 dport=4 [ASSURED]\n\
             ipv4     2 tcp      6 9 TIME_WAIT src=10.244.1.6 dst=10.0.0.11 sport=4 dport=6443\n\
             ipv4     2 udp      17 9 src=10.244.1.6 dst=10.0.0.11 sport=4 dport=6443\ngarbage\n",
        );
        assert_eq!(established(&machine.paths).unwrap(), [pods()]);
    }

    #[test]
    fn the_table_is_only_read_without_netlink() {
        let machine = testing::machine();
        let without = || or_of_table(Err(io::ErrorKind::Unsupported.into()), &machine.paths);
        assert_eq!(without().unwrap_err().kind(), io::ErrorKind::Unsupported);
        machine.write(TABLE, "ipv4 2 tcp 6 99 ESTABLISHED src=10.244.1.5 dst=10.0.0.11 sport=9 dport=6443 src=10.0.0.11 dst=10.244.1.5 sport=6443 dport=9\n");
        assert_eq!(without().unwrap(), [pods()]);
        assert_eq!(or_of_table(Ok(Vec::new()), &machine.paths).unwrap(), []);
    }
}
