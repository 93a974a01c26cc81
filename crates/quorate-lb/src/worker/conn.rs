//! The record of one connection: a client, one or two connection attempts to backends, then one relay.

use std::io;
use std::os::fd::OwnedFd;

use crate::backend::Lease;
use crate::worker::flow::{Flow, Ready, Tools, Turn};
use crate::worker::opening::Opening;

/// A connection attempt to a backend, or the resulting connection.
#[derive(Debug)]
pub(crate) struct Leg {
    pub socket: OwnedFd,
    pub lease: Lease,
}

/// The phase of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Connecting to a backend. The client's bytes wait in the kernel.
    Dialling,
    /// Forwarding over this leg.
    Relaying(u8),
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Conn {
    pub client: OwnedFd,
    pub legs: [Option<Leg>; 2],
    pub phase: Phase,
    /// The leg of the latest connection attempt. When both legs are busy, a new attempt replaces the other one.
    pub newest: u8,
    /// Whether the time to find a backend is already limited.
    pub limited: bool,
    /// Whether it is in the queue of connections that can continue.
    pub queued: bool,
    /// Backends tried so far, as a bit set of their slots.
    pub tried: u64,
    pub client_ready: Ready,
    pub upstream_ready: Ready,
    /// Client to backend.
    pub up: Flow,
    /// Backend to client.
    pub down: Flow,
    /// What another backend would have to receive first.
    pub opening: Opening,
}

/// The result of one turn of relaying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relayed {
    /// It has to wait for an event.
    Waits,
    /// It can continue without waiting.
    More,
    /// Both sides have ended normally.
    Finished,
}

impl Conn {
    pub(crate) fn new(client: OwnedFd) -> Conn {
        Conn {
            client,
            legs: [None, None],
            phase: Phase::Dialling,
            newest: 0,
            limited: false,
            queued: false,
            tried: 0,
            // The client was just accepted, so its send buffer has room.
            client_ready: Ready {
                writable: true,
                ..Ready::default()
            },
            upstream_ready: Ready::default(),
            up: Flow::default(),
            down: Flow::default(),
            opening: Opening::begin(),
        }
    }

    /// The leg that forwards. `None` while connecting.
    pub(crate) fn upstream(&self) -> Option<&Leg> {
        match self.phase {
            Phase::Dialling => None,
            Phase::Relaying(leg) => self.legs[leg as usize].as_ref(),
        }
    }

    /// Relays the available bytes in both directions. Adds the bytes written to `moved`: to the backend, to the client.
    ///
    /// # Errors
    /// One side failed. The caller resets the other.
    pub(crate) fn relay(&mut self, tools: &mut Tools, moved: &mut [u64; 2]) -> io::Result<Relayed> {
        let Phase::Relaying(leg) = self.phase else {
            return Ok(Relayed::Waits);
        };
        let upstream = &self.legs[leg as usize]
            .as_ref()
            .expect("the leg that relays is there")
            .socket;
        let up = self.up.pump(
            (&self.client, &mut self.client_ready),
            (upstream, &mut self.upstream_ready),
            tools,
            &mut moved[0],
            self.down.finished,
            |read| self.opening.add(read),
        )?;
        let down = self.down.pump(
            (upstream, &mut self.upstream_ready),
            (&self.client, &mut self.client_ready),
            tools,
            &mut moved[1],
            self.up.finished,
            |_| self.opening.end(),
        )?;
        match (up, down) {
            (Turn::Finished, Turn::Finished) => Ok(Relayed::Finished),
            (Turn::More, _) | (_, Turn::More) => Ok(Relayed::More),
            // The bytes received from a failed side were forwarded above, as far as the other side accepted them.
            _ if self.client_ready.failed => Err(error_of(&self.client)),
            _ if self.upstream_ready.failed => Err(error_of(upstream)),
            (Turn::Waits | Turn::Finished, Turn::Waits | Turn::Finished) => Ok(Relayed::Waits),
        }
    }
}

fn error_of(socket: &OwnedFd) -> io::Error {
    crate::socket::pending_error(socket).unwrap_or_else(|| io::ErrorKind::ConnectionReset.into())
}
