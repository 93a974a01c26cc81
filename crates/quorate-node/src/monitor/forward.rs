//! Forwards one connection from the node's address to the same port of its loopback address. Start at [`forward_metrics`].

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    os::fd::AsFd as _,
};

use ipnet::IpNet;
use quorate_plan::observation::SharedMetrics;
use tokio::net::TcpStream;

use crate::{
    facts::monitor::{self, METRICS},
    system::paths::Paths,
};

/// Serves the connection that systemd has accepted, which is the standard input. One from another network is closed unread.
///
/// # Errors
/// If the networks cannot be read, the client is in none of them, or the component does not listen.
pub async fn forward_metrics(paths: &Paths) -> io::Result<()> {
    let client = std::net::TcpStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (from, port) = (client.peer_addr()?.ip(), client.local_addr()?.port());
    let shared = monitor::read::<SharedMetrics>(&paths.state(METRICS)).map_err(io::Error::other)?;
    if !shared.is_some_and(|own| admits(&own.networks, from) && own.ports.contains(&port)) {
        return Err(io::Error::other(format!(
            "{from} is not in `monitoring.metricsFrom`"
        )));
    }
    client.set_nonblocking(true)?;
    let mut client = TcpStream::from_std(client)?;
    let mut component = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    component.set_nodelay(true)?;
    // Either side may end the connection with a reset.
    let _ended = tokio::io::copy_bidirectional(&mut client, &mut component).await;
    Ok(())
}

fn admits(networks: &[String], address: IpAddr) -> bool {
    networks.iter().any(|text| {
        text.parse::<IpNet>()
            .is_ok_and(|network| network.contains(&address))
    })
}
