//! Which process listens on which TCP port.
//!
//! This asks the kernel for listening sockets only. Reading the table in `/proc` takes ten milliseconds, because the kernel goes through all
//! connections of the machine for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use nix::sys::socket::SockProtocol;

use crate::{
    network::netlink,
    system::{
        durable::{self, FileError},
        paths::Paths,
        process::Process,
        shown,
    },
};

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// The name of the program on each port.
pub(crate) fn look(paths: &Paths) -> Result<BTreeMap<u16, String>, FileError> {
    Owners::default().look(paths)
}

/// The programs of the sockets that were found before, by inode. Finding one takes a search through the descriptors of all processes.
#[derive(Debug, Default)]
pub(super) struct Owners(Mutex<BTreeMap<u64, String>>);

impl Owners {
    /// Like [`look`], but only searches for the programs of new sockets.
    pub(super) fn look(&self, paths: &Paths) -> Result<BTreeMap<u16, String>, FileError> {
        let asked = if paths.is_host() {
            ask_kernel().ok()
        } else {
            None
        };
        let sockets = match asked {
            Some(sockets) => sockets,
            // For kernels without the `sock_diag` module, and for tests with a folder as the machine.
            None => read_tables(paths)?,
        };
        let lock = || self.0.lock().expect("the mutex is not poisoned");
        let mut known = lock().clone();
        known.retain(|inode, _| sockets.contains_key(inode));
        let new = sockets.keys().filter(|inode| !known.contains_key(inode));
        let found = owners(paths, &new.copied().collect());
        known.extend(found);
        lock().clone_from(&known);
        Ok(sockets
            .into_iter()
            .map(|(inode, port)| {
                let owner = known.remove(&inode);
                (port, owner.unwrap_or_else(|| "unknown".to_owned()))
            })
            .collect())
    }
}

/// The port of every listening socket by inode.
type Sockets = BTreeMap<u64, u16>;

fn read_tables(paths: &Paths) -> Result<Sockets, FileError> {
    let mut sockets = Sockets::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        let text = durable::read_text(&paths.at(table))?.unwrap_or_default();
        sockets.extend(text.lines().skip(1).filter_map(listening));
    }
    Ok(sockets)
}

/// `sock_diag(7)`: a dump of TCP sockets in the state LISTEN, for IPv4 and IPv6.
fn ask_kernel() -> nix::Result<Sockets> {
    const BY_FAMILY: u16 = 20;
    const FAMILIES: [u8; 2] = [2, 10];
    const TCP: u8 = 6;
    const STATE_LISTEN: u32 = 10;
    const REQUEST_BYTES: usize = 56;
    let mut sockets = Sockets::new();
    for family in FAMILIES {
        // An `inet_diag_req_v2`. The remaining zeros match any address and port.
        let mut request = [[family, TCP, 0, 0], (1u32 << STATE_LISTEN).to_ne_bytes()].concat();
        request.resize(REQUEST_BYTES, 0);
        let protocol = SockProtocol::NetlinkSockDiag;
        sockets.extend(netlink::dump(protocol, BY_FAMILY, &request, socket_of)?);
    }
    Ok(sockets)
}

/// Inode and port of an `inet_diag_msg`.
fn socket_of(message: &[u8]) -> Option<(u64, u16)> {
    let port = u16::from_be_bytes(message.get(4..6)?.try_into().ok()?);
    let inode = u32::from_ne_bytes(message.get(68..72)?.try_into().ok()?);
    Some((inode.into(), port))
}

/// Inode and port from a line of `/proc/net/tcp`, if it describes a listening socket.
fn listening(line: &str) -> Option<(u64, u16)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let (local, state, inode) = (words.get(1)?, words.get(3)?, words.get(9)?);
    if *state != LISTEN {
        return None;
    }
    let port = u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()?;
    Some((inode.parse().ok()?, port))
}

/// The names of the processes that own these sockets. Ignores processes that end in the meantime.
fn owners(paths: &Paths, inodes: &BTreeSet<u64>) -> BTreeMap<u64, String> {
    let mut found = BTreeMap::new();
    if inodes.is_empty() {
        return found;
    }
    for process in Process::all(paths).unwrap_or_default() {
        for inode in process.sockets().filter(|inode| inodes.contains(inode)) {
            found.insert(inode, shown::line(&process.name()));
            if found.len() == inodes.len() {
                return found;
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::testing;

    const TABLE: &str = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:192B 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4242 1 0 100 0 0 10 0
   1: 0100007F:0016 00000000:0000 01 00000000:00000000 00:00000000 00000000     0        0 4243 1 0 100 0 0 10 0
   2: 0100007F:0947 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4244 1 0 100 0 0 10 0
garbage
";

    /// Both sources in the kernel report the same for a port of this test.
    #[test]
    fn the_kernel_tells_listening_sockets() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let tables = read_tables(&Paths::host()).unwrap();
        assert!(tables.values().any(|there| *there == port));
        match ask_kernel() {
            Ok(asked) => {
                let inode = tables.iter().find(|(_, there)| **there == port).unwrap().0;
                assert_eq!(asked.get(inode), Some(&port));
            }
            Err(err) => {
                assert!(std::env::var_os("CI").is_none(), "{err}");
                eprintln!("SKIPPED: this kernel has no sock_diag for TCP: {err}");
            }
        }
    }

    #[test]
    fn only_the_programs_of_new_sockets_are_searched() {
        let (machine, owners) = (testing::machine(), Owners::default());
        let program = || owners.look(&machine.paths).unwrap()[&6443].clone();
        machine.write("/proc/net/tcp", TABLE);
        machine.write("/proc/17/comm", "first\n");
        let folder = machine.paths.at("/proc/17/fd");
        fs::create_dir(&folder).unwrap();
        std::os::unix::fs::symlink("socket:[4242]", folder.join("3")).unwrap();
        std::os::unix::fs::symlink("socket:[5000]", folder.join("4")).unwrap();
        assert_eq!(program(), "first");
        machine.write("/proc/17/comm", "second\n");
        assert_eq!(program(), "first");
        machine.write("/proc/net/tcp", TABLE.replace("4242", "5000"));
        assert_eq!(program(), "second");
    }

    #[test]
    fn ports_with_their_processes() {
        let machine = testing::machine();
        machine.write("/proc/net/tcp", TABLE);
        machine.write("/proc/17/comm", "kube-apiserver\n");
        machine.write("/proc/self/comm", "not a number\n");
        let descriptors = machine.paths.at("/proc/17/fd");
        fs::create_dir_all(&descriptors).unwrap();
        std::os::unix::fs::symlink("socket:[4242]", descriptors.join("3")).unwrap();
        std::os::unix::fs::symlink("/dev/null", descriptors.join("0")).unwrap();
        let seen = look(&machine.paths).unwrap();
        let expected = [(2375, "unknown"), (6443, "kube-apiserver")];
        assert_eq!(seen, expected.map(|(p, n)| (p, n.to_owned())).into());
    }
}
