//! The TCP connections of this host. Start at [`look`].
//!
//! The host's own sockets are reported with their processes. Connections of pods and other machines come from the kernel's connection tracking, with
//! the original destination before address translation. Without it, connections through a Service would look the same on a control-plane node as
//! those to the node's own address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use quorate_plan::{Missing, Seen, observation::ConnectedClient};

use super::{flows, no_answer};
use crate::system::{
    durable::{self, FileError},
    interfaces,
    paths::Paths,
    process::Process,
    shown,
};

/// The processes whose connections are always reported.
const TOLD: [&str; 2] = ["kubelet", "kube-proxy"];

/// The state of an established connection in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";

/// The connections of these processes, by process name.
type Connections = BTreeMap<String, BTreeSet<SocketAddr>>;

pub(super) async fn look(
    paths: &Paths,
    watched: &BTreeSet<SocketAddr>,
) -> (Seen<Connections>, Seen<BTreeSet<ConnectedClient>>) {
    let (paths, watched) = (paths.clone(), watched.clone());
    tokio::task::spawn_blocking(move || {
        let (connections, mut connected_clients) = match sockets(&paths, &watched) {
            Ok(found) => found,
            Err(err) => {
                let missing = no_answer("connections", &err);
                return (Seen::Unknown(missing.clone()), Seen::Unknown(missing));
            }
        };
        let connected_clients = match flows::established(&paths) {
            Ok(flows) => {
                let own = interfaces::addresses();
                let others = flows
                    .into_iter()
                    .filter(|flow| watched.contains(&flow.to) && !own.contains(&flow.from));
                connected_clients.extend(others.map(|flow| ConnectedClient {
                    to: flow.to,
                    from: flow.from,
                    process: None,
                }));
                Seen::now(connected_clients)
            }
            Err(err) => Seen::Unknown(Missing::no_answer(
                "connections by original destination",
                shown::line(&err.to_string()),
            )),
        };
        (Seen::now(connections), connected_clients)
    })
    .await
    .expect("reading files does not panic")
}

fn sockets(
    paths: &Paths,
    watched: &BTreeSet<SocketAddr>,
) -> Result<(Connections, BTreeSet<ConnectedClient>), FileError> {
    let established = established(paths)?;
    let is_watched = |socket: &Socket| watched.contains(&socket.remote);
    let any_watched = established.values().any(is_watched);
    let mut connections = Connections::new();
    let mut connected_clients = BTreeSet::new();
    let mut owned = BTreeSet::new();
    for process in Process::all(paths)? {
        let is_self = process.id.unsigned_abs() == std::process::id();
        let name = process.name();
        let name = name.as_str();
        let told = TOLD.contains(&name);
        if told {
            connections.entry(name.to_owned()).or_default();
        }
        if !told && !any_watched {
            continue;
        }
        for (inode, socket) in process
            .sockets()
            .filter_map(|inode| Some((inode, established.get(&inode)?)))
        {
            if told && !socket.remote.ip().is_loopback() {
                let own = connections.entry(name.to_owned()).or_default();
                own.insert(socket.remote);
            }
            // Ignore this process. It sends requests to the API server itself.
            if is_watched(socket) && owned.insert(inode) && !is_self {
                connected_clients.insert(ConnectedClient {
                    to: socket.remote,
                    from: socket.local.ip(),
                    process: Some(shown::line(name)),
                });
            }
        }
    }
    // Read the table again, and ignore connections that were closed in the meantime. There are always some, such as this process's own short ones.
    let still = if any_watched {
        self::established(paths)?
    } else {
        BTreeMap::new()
    };
    for (inode, socket) in &established {
        // The process has ended in the meantime, or is not visible.
        if is_watched(socket) && !owned.contains(inode) && still.contains_key(inode) {
            connected_clients.insert(ConnectedClient {
                to: socket.remote,
                from: socket.local.ip(),
                process: Some("unknown process".into()),
            });
        }
    }
    // The watched addresses are of IPv4, but a name in a kubeconfig may resolve to the IPv6 address of this host's API server.
    let by_ipv6 = established.values().filter(|socket| {
        let is_remote = socket.remote.ip() != socket.local.ip();
        !watched.is_empty() && socket.local.is_ipv6() && socket.local.port() == 6443 && is_remote
    });
    connected_clients.extend(by_ipv6.map(|socket| ConnectedClient {
        to: socket.local,
        from: socket.remote.ip(),
        process: None,
    }));
    Ok((connections, connected_clients))
}

struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    /// How often its oldest unacknowledged data was sent again.
    retransmits: u32,
}

/// The inode and both addresses of an established connection.
fn socket(line: &str) -> Option<(u64, Socket)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    if *words.get(3)? != ESTABLISHED {
        return None;
    }
    let socket = Socket {
        local: end(words.get(1)?)?,
        remote: end(words.get(2)?)?,
        retransmits: u32::from_str_radix(words.get(6)?, 16).ok()?,
    };
    Some((words.get(9)?.parse().ok()?, socket))
}

/// Parses an address in the kernel's format: hexadecimal words of four bytes, in the machine's byte order.
fn end(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let mut bytes = Vec::new();
    if !address.is_ascii() {
        return None;
    }
    for at in (0..address.len()).step_by(8) {
        let word = u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let ip = match bytes.len() {
        4 => IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?)),
        16 => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
        _ => return None,
    };
    Some(SocketAddr::new(ip, port))
}

/// The hosts that do not receive what this host's etcd writes to their streams. etcd takes such a stream for active.
pub(super) fn stalled_peers(paths: &Paths) -> Result<BTreeSet<IpAddr>, FileError> {
    /// The reader of a stream opens it.
    const PEER_PORT: u16 = 2380;
    /// At least three seconds.
    const RETRANSMITS_MIN: u32 = 4;
    Ok(established(paths)?
        .into_values()
        .filter(|socket| socket.local.port() == PEER_PORT && socket.retransmits >= RETRANSMITS_MIN)
        .map(|socket| socket.remote.ip())
        .collect())
}

/// Established TCP connections of this host, by inode.
fn established(paths: &Paths) -> Result<BTreeMap<u64, Socket>, FileError> {
    let mut found = BTreeMap::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        let text = durable::read_text(&paths.at(table))?.unwrap_or_default();
        found.extend(text.lines().skip(1).filter_map(socket));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::testing;

    // A connection from 10.0.0.12 to 10.0.0.11:6443 on a little-endian machine, and the same connection on an IPv6 socket.
    const TABLE: &str = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0C00000A:C001 0B00000A:192B 01 00000000:00000000 00:00000000 00000000     0        0 4242 1 0 100 0 0 10 0
   1: 0C00000A:C002 0B00000A:192B 06 00000000:00000000 00:00000000 00000000     0        0 4243 1 0 100 0 0 10 0
   2: 0C00000A:C003 0B00000A:192B 01 00000000:00000000 00:00000000 00000000     0        0 4244 1 0 100 0 0 10 0
   3: 0100007F:C004 0100007F:192B 01 00000000:00000000 00:00000000 00000000     0        0 4245 1 0 100 0 0 10 0
garbage
";

    fn hold(machine: &testing::Machine, process: u32, name: &str, inodes: &[u64]) {
        machine.write(&format!("/proc/{process}/comm"), format!("{name}\n"));
        let descriptors = machine.paths.at(format!("/proc/{process}/fd"));
        fs::create_dir_all(&descriptors).unwrap();
        for (at, inode) in inodes.iter().enumerate() {
            let link = descriptors.join(at.to_string());
            std::os::unix::fs::symlink(format!("socket:[{inode}]"), link).unwrap();
        }
    }

    #[test]
    fn a_stream_of_etcd_stalls_after_several_retransmissions() {
        for (port, retransmits, expected) in [
            ("094C", "0A", vec![IpAddr::from([10, 0, 0, 11])]),
            ("094C", "01", vec![]),
            ("0016", "0A", vec![]),
        ] {
            let machine = testing::machine();
            machine.write("/proc/net/tcp", format!("{TABLE}4: 0C00000A:{port} 0B00000A:C005 01 00000400:00000000 01:00000100 000000{retransmits} 0 0 4246\n"));
            assert_eq!(
                Vec::from_iter(stalled_peers(&machine.paths).unwrap()),
                expected
            );
        }
    }

    #[test]
    fn processes_with_their_connections() {
        let machine = testing::machine();
        machine.write("/proc/net/tcp", TABLE);
        hold(&machine, 17, "kubelet", &[4242, 4245]);
        hold(&machine, 18, "kube-proxy", &[]);
        let control_plane_node: SocketAddr = "10.0.0.11:6443".parse().unwrap();
        let (connections, connected_clients) =
            sockets(&machine.paths, &[control_plane_node].into()).unwrap();
        assert_eq!(connections["kubelet"], [control_plane_node].into());
        assert!(connections["kube-proxy"].is_empty());
        let named: Vec<String> = connected_clients
            .iter()
            .map(ConnectedClient::to_string)
            .collect();
        assert_eq!(
            named,
            [
                "kubelet at 10.0.0.12 to 10.0.0.11:6443",
                "unknown process at 10.0.0.12 to 10.0.0.11:6443"
            ]
        );
        let (_, nobody) = sockets(&machine.paths, &[].into()).unwrap();
        assert!(nobody.is_empty());
        hold(&machine, std::process::id(), "quorate-11fa09c", &[4244]);
        let (_, connected_clients) = sockets(&machine.paths, &[control_plane_node].into()).unwrap();
        assert_eq!(
            connected_clients.len(),
            1,
            "the observer is no client of the old address"
        );
    }

    #[test]
    fn ends_are_read_and_garbage_is_not() {
        assert_eq!(
            end("0B00000A:192B"),
            Some("10.0.0.11:6443".parse().unwrap())
        );
        assert_eq!(
            end("0000000000000000FFFF00000B00000A:192B"),
            Some("10.0.0.11:6443".parse().unwrap())
        );
        for garbage in [
            "",
            ":",
            "0B00000A",
            "0B00:192B",
            "é0B000A:192B",
            "ZB00000A:192B",
        ] {
            assert_eq!(end(garbage), None, "{garbage}");
        }
    }
}
