//! Finds etcd ports of control-plane hosts that this host cannot use because of the network between them. Start at [`look`].
//!
//! A host without etcd refuses a connection, which shows that the port is open. If etcd listens, packets of full size have to pass too. The API
//! server's port is not checked, because a conversion counts the clients that are connected there.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use quorate_etcd::{Hello, answers};
use quorate_plan::{Seen, control_plane::pods::API_SERVER, observation::LARGE_PACKETS_LOST};
use tokio::{net::TcpStream, time::timeout};

use crate::system::{interfaces, paths::Paths};

/// Time limit for a connection. A refusal arrives immediately, and TCP repeats a lost packet after one second.
const PATIENCE: Duration = Duration::from_millis(1300);

/// etcd's ports, for clients and for peers.
const ETCD: [u16; 2] = [2379, 2380];

pub(super) async fn look(
    paths: &Paths,
    watched: &BTreeSet<SocketAddr>,
) -> Seen<BTreeMap<SocketAddr, String>> {
    // A worker does not use these ports, and a firewall may block them for it.
    let is_worker =
        paths.kubernetes("kubelet.conf").exists() && !paths.manifest(API_SERVER).exists();
    if is_worker {
        return Seen::now(BTreeMap::new());
    }
    let own: BTreeSet<IpAddr> = interfaces::addresses();
    let ports = watched
        .iter()
        .flat_map(|watched| ETCD.map(|port| SocketAddr::new(watched.ip(), port)));
    let mut looks = tokio::task::JoinSet::new();
    for address in ports.filter(|address| !own.contains(&address.ip())) {
        looks.spawn(async move { (address, blocked(address).await) });
    }
    let mut found = BTreeMap::new();
    while let Some(look) = looks.join_next().await {
        if let Ok((address, Some(why))) = look {
            found.insert(address, why);
        }
    }
    Seen::now(found)
}

async fn blocked(address: SocketAddr) -> Option<String> {
    match timeout(PATIENCE, TcpStream::connect(address)).await {
        Ok(Ok(_)) => loses_large_packets(address)
            .await
            .then(|| LARGE_PACKETS_LOST.to_owned()),
        Ok(Err(err)) if err.kind() == io::ErrorKind::ConnectionRefused => None,
        Ok(Err(err)) => Some(crate::system::shown::line(&err.to_string())),
        Err(_) => Some("no answer".to_owned()),
    }
}

/// Time limit for a member's part of a TLS handshake. On a busy host it can take seconds.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);

/// Whether small packets pass and large ones are lost. If the member responds to neither, it is busy, or the port belongs to another program.
async fn loses_large_packets(address: SocketAddr) -> bool {
    !answers(address, Hello::Full, HANDSHAKE_WITHIN).await
        && answers(address, Hello::Small, PATIENCE).await
        && !answers(address, Hello::Full, HANDSHAKE_WITHIN).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_worker_does_not_look() {
        let machine = testing::machine();
        // The kernel refuses connections to a broadcast address.
        let watched = ["255.255.255.255:6443".parse().unwrap()].into();
        let seen = look(&machine.paths, &watched).await;
        let ports: Vec<u16> = seen.get().unwrap().keys().map(SocketAddr::port).collect();
        assert_eq!(ports, ETCD);
        machine.write("/etc/kubernetes/kubelet.conf", "");
        let seen = look(&machine.paths, &watched).await;
        assert!(seen.get().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_refusal_is_an_open_way() {
        let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        assert_eq!(blocked(taken.local_addr().unwrap()).await, None);
        let free = {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            listener.local_addr().unwrap()
        };
        assert_eq!(blocked(free).await, None, "refused");
        // The kernel itself reports that a broadcast address is unreachable.
        let nowhere = "255.255.255.255:6443".parse().unwrap();
        assert!(blocked(nowhere).await.is_some());
    }
}
