//! Tests ports between hosts before anything listens on them. Start at [`answer`].

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::future::join_all;
use quorate_base::timeouts::scaled;
use quorate_plan::{
    protocol::wire::PortQuestion,
    spec::ports::{Probe, Protocol},
};
use socket2::{Domain, Socket, Type};
use tokio::{
    net::{TcpSocket, UdpSocket},
    time::{sleep, timeout},
};

/// TCP repeats a lost packet after one second, and again after two more.
const WITHIN: Duration = Duration::from_secs(4);

const PAYLOAD: &[u8] = b"quorate tests this port";
const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// How a reset shows. A load balancer without backends sends one so soon after the handshake that `connect` may report it.
const RESETS: [io::ErrorKind; 3] = [
    io::ErrorKind::ConnectionRefused,
    io::ErrorKind::ConnectionReset,
    io::ErrorKind::BrokenPipe,
];

/// The probes that failed.
pub(crate) async fn answer(question: PortQuestion) -> Vec<Probe> {
    let (PortQuestion::Send(probes) | PortQuestion::Receive(probes)) = &question;
    let failed = probes.iter().map(async |probe| {
        let passes = match (&question, probe.protocol) {
            (PortQuestion::Send(_), Protocol::Tcp) => responds(ANY, probe.to, scaled(WITHIN)).await,
            (PortQuestion::Send(_), _) => send(probe).await.is_ok(),
            // A port that is in use cannot be tested.
            (PortQuestion::Receive(_), _) => timeout(scaled(WITHIN), receive(probe)).await.is_ok(),
        };
        (!passes).then_some(*probe)
    });
    join_all(failed).await.into_iter().flatten().collect()
}

/// Whether the other host accepts or refuses a connection. A firewall drops it, or reports the host as unreachable.
pub(crate) async fn responds(from: IpAddr, to: SocketAddr, within: Duration) -> bool {
    let connect = async {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(from, 0))?;
        socket.connect(to).await
    };
    timeout(within, connect).await.is_ok_and(|result| {
        result
            .err()
            .is_none_or(|error| RESETS.contains(&error.kind()))
    })
}

fn socket(protocol: Protocol, at: SocketAddr) -> io::Result<UdpSocket> {
    let socket = match protocol.name().parse::<i32>() {
        Ok(number) => Socket::new(Domain::IPV4, Type::RAW, Some(number.into()))?,
        Err(_) => Socket::new(Domain::IPV4, Type::DGRAM, None)?,
    };
    socket.bind(&at.into())?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket.into())
}

async fn send(probe: &Probe) -> io::Result<()> {
    let socket = socket(probe.protocol, SocketAddr::new(ANY, 0))?;
    for _ in 0..3 {
        socket.send_to(PAYLOAD, probe.to).await?;
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn receive(probe: &Probe) -> io::Result<()> {
    let (socket, mut packet) = (socket(probe.protocol, probe.to)?, [0; 128]);
    loop {
        let length = socket.recv(&mut packet).await?;
        if packet[..length].ends_with(PAYLOAD) {
            return Ok(());
        }
    }
}
