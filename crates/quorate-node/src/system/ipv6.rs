//! This host's IPv6 addresses, and what keeps them when it becomes a router. Start at [`beside_ipv4`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
};

use super::{
    durable::{self, FileError},
    interfaces,
    paths::Paths,
};

/// `IFA_F_TEMPORARY`, `IFA_F_DADFAILED` and `IFA_F_DEPRECATED`: the address will go, or does not work.
const UNSTABLE: u32 = 0x01 | 0x08 | 0x20;

/// `IFA_F_PERMANENT`: it has no lifetime.
const PERMANENT: u32 = 0x80;

/// For each IPv4 address, the IPv6 address that a node with it gets: one of the same interface, which Flannel uses for both families.
pub(crate) fn beside_ipv4(paths: &Paths) -> Result<BTreeMap<IpAddr, Ipv6Addr>, FileError> {
    let stable = stable(&table(paths)?);
    let with_ipv6 = |(address, interface)| Some((address, *stable.get(&interface)?));
    Ok(interfaces::ipv4().filter_map(with_ipv6).collect())
}

/// Settings that keep addresses and routes from router advertisements: with `accept_ra` at 1, the kernel drops them once it forwards. systemd-networkd
/// and NetworkManager set it to 0, and read the advertisements themselves.
pub(crate) fn keep_advertisements(paths: &Paths) -> Result<BTreeSet<String>, FileError> {
    let mut names = BTreeSet::new();
    for interface in stable(&table(paths)?).keys() {
        let value = |name: &str| {
            let path = format!("/proc/sys/net/ipv6/conf/{interface}/{name}");
            durable::read_text(&paths.at(path)).map(Option::unwrap_or_default)
        };
        if value("accept_ra")?.trim() == "1" && value("forwarding")?.trim() == "0" {
            // With slashes, a dot in the interface's name stays one.
            names.insert(format!("net/ipv6/conf/{interface}/accept_ra"));
        }
    }
    Ok(names)
}

/// A kernel without IPv6 has none.
fn table(paths: &Paths) -> Result<String, FileError> {
    Ok(durable::read_text(&paths.at("/proc/net/if_inet6"))?.unwrap_or_default())
}

/// The best global address of each interface. One that was configured together with its network comes first: a single one may be a virtual address that
/// moves between hosts.
fn stable(table: &str) -> BTreeMap<String, Ipv6Addr> {
    let usable = |line: &str| {
        let [address, _, bits, scope, flags, name] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        let address = Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?);
        let rank = match (bits == "80", flags & PERMANENT != 0) {
            (false, true) => 0,
            (_, false) => 1,
            (true, true) => 2,
        };
        (scope == "00" && flags & UNSTABLE == 0).then(|| (rank, address, name.to_owned()))
    };
    let sorted = BTreeSet::from_iter(table.lines().filter_map(usable));
    let worst_first = sorted.into_iter().rev();
    worst_first
        .map(|(_, address, name)| (name, address))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::machine;

    const TABLE: &str = "\
00000000000000000000000000000001 01 80 10 80       lo
fe800000000000000000000000000001 02 40 20 80     eth0
20010db8000000000000000000000001 02 80 00 80     eth0
20010db8000000000000000000000002 02 40 00 01     eth0
20010db8000000000000000000000003 02 40 00 20     eth0
20010db8000000000000000000000004 02 40 00 00     eth0
fd000000000000000000000000000001 03 40 00 00 eth1.100
fd000000000000000000000000000002 03 40 00 80 eth1.100
fe800000000000000000000000000001 04 40 20 80     eth2
";

    #[test]
    fn an_address_that_may_go_or_move_is_the_last_choice() {
        let found = stable(TABLE);
        let found = Vec::from_iter(found.iter().map(|(name, own)| format!("{name} {own}")));
        assert_eq!(found, ["eth0 2001:db8::4", "eth1.100 fd00::2"]);
    }

    #[test]
    fn only_advertisements_that_the_kernel_reads_now_are_kept() {
        let machine = machine();
        assert_eq!(keep_advertisements(&machine.paths).unwrap(), [].into());
        machine.write("/proc/net/if_inet6", TABLE);
        for (name, accepts) in [("eth0", "0\n"), ("eth1.100", "1\n"), ("eth2", "1\n")] {
            machine.write(
                &format!("/proc/sys/net/ipv6/conf/{name}/accept_ra"),
                accepts,
            );
            machine.write(&format!("/proc/sys/net/ipv6/conf/{name}/forwarding"), "0\n");
        }
        let kept = ["net/ipv6/conf/eth1.100/accept_ra".to_owned()].into();
        assert_eq!(keep_advertisements(&machine.paths).unwrap(), kept);
        machine.write("/proc/sys/net/ipv6/conf/eth1.100/forwarding", "1\n");
        assert_eq!(keep_advertisements(&machine.paths).unwrap(), [].into());
    }
}
