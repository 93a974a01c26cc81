//! A client of the backends' echo service.

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context as _, Result};

use crate::lab::{BACKENDS, WAIT_MAX, wait_until};

/// How long a client waits for a response.
pub const TIMEOUT: Duration = Duration::from_secs(4);

pub struct Client {
    pub stream: TcpStream,
    backend: usize,
}

impl Client {
    /// Connects, and waits for the backend's first response.
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"hold\n")?;
        let mut name = [0; 2];
        stream.read_exact(&mut name)?;
        let backend = usize::from(name[0] - b'0');
        Ok(Self { stream, backend })
    }

    /// Connects until the load balancer chooses this backend.
    pub fn reach(address: SocketAddr, backend: usize) -> Result<Self> {
        Self::reach_within(address, backend, WAIT_MAX)
    }

    pub fn reach_within(address: SocketAddr, backend: usize, limit: Duration) -> Result<Self> {
        // The others stay open, for load balancers that prefer the backend with the fewest connections.
        let mut clients = Vec::new();
        wait_until(
            &format!("{address} forwards to backend {backend}"),
            limit,
            || {
                clients.extend(Self::connect(address));
                clients.last().is_some_and(|last| last.backend == backend)
            },
        )?;
        clients.pop().context("no connection")
    }

    /// Like [`Self::reach`], with only a few attempts.
    pub fn try_reach(address: SocketAddr, backend: usize) -> Option<Self> {
        let mut others = Vec::new();
        for _ in 0..2 * BACKENDS {
            match Self::connect(address).ok()? {
                client if client.backend == backend => return Some(client),
                client => others.push(client),
            }
        }
        None
    }

    pub fn round_trip(&mut self) -> io::Result<()> {
        let mut message = [0; 64];
        self.stream.write_all(&message)?;
        self.stream.read_exact(&mut message)
    }
}

/// Receives this many bytes from a backend.
pub fn download(address: SocketAddr, bytes: usize) -> io::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("zeros {bytes}\n").as_bytes())?;
    let mut buffer = vec![0; 1 << 20];
    (0..bytes / buffer.len()).try_for_each(|_| stream.read_exact(&mut buffer))
}
