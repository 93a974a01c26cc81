//! Resolves names as the kubelet on this host does.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::future::select_ok;
use tokio::{net::TcpStream, time::timeout};

use crate::system::{
    command::{Command, CommandError, Tools},
    hosts_file,
    paths::Paths,
};

/// Time limit for the resolver, and for a connection.
const WITHIN: Duration = Duration::from_secs(2);

/// The system's own resolver, asked through its own tool: a static binary has none, and what the kubelet will see is what counts.
pub(crate) async fn resolve(
    paths: &Paths,
    tools: &Tools,
    host: &str,
) -> Result<BTreeSet<IpAddr>, CommandError> {
    if let Ok(address) = host.parse() {
        return Ok([address].into());
    }
    // What it would look at first, where it does: starting a process takes longer than all else about a name.
    let listed = hosts_file::resolve(paths, host);
    if !listed.is_empty() {
        return Ok(listed);
    }
    let query = Command::new("getent", WITHIN).args(["ahostsv4", host]);
    match tools.run(query).await {
        Ok(out) => Ok(out
            .text()?
            .lines()
            .filter_map(|line| line.split_whitespace().next()?.parse().ok())
            .collect()),
        // getent has an exit code for "no such name".
        Err(CommandError::Ended { .. } | CommandError::Late { .. }) => Ok(BTreeSet::new()),
        Err(err) => Err(err),
    }
}

/// The first address that accepts a connection. If none does, the first address of all, so that the caller's connection reports the error.
pub(crate) async fn first_that_answers(addresses: &BTreeSet<IpAddr>, port: u16) -> Option<IpAddr> {
    let connected = addresses.iter().map(|address| {
        let to = SocketAddr::new(*address, port);
        Box::pin(async move {
            match timeout(WITHIN, TcpStream::connect(to)).await {
                Ok(Ok(_)) => Ok(to.ip()),
                Ok(Err(_)) | Err(_) => Err(()),
            }
        })
    });
    match addresses.len() {
        0 | 1 => addresses.first().copied(),
        _ => match select_ok(connected).await {
            Ok((address, _)) => Some(address),
            Err(()) => addresses.first().copied(),
        },
    }
}
