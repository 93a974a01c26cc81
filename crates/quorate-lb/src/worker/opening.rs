//! Moves a connection to another backend if its own becomes suspect before it has sent the first byte. Start at [`Worker::move_unanswered`].
//!
//! The kernel accepts connections for a frozen process, so connecting proves little. Until the backend responds, the client can only have sent the
//! beginning of a TLS handshake. That has no effect on a server, so it is safe to send it again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::backend::{Backend, Tier};
use crate::socket;
use crate::worker::Worker;
use crate::worker::conn::{Leg, Phase};
use crate::worker::flow::{Flow, Held, Ready};
use crate::worker::slots::Key;

/// The most bytes that are kept: one TLS record. A ClientHello has about 2 KiB.
pub(super) const OPENING_BYTES_MAX: usize = (16 << 10) + 5;

/// Everything that a client has sent, until its backend responds or it is too much.
#[derive(Debug, Default)]
#[expect(
    clippy::box_collection,
    reason = "an idle connection only pays for a pointer"
)]
pub(crate) struct Opening(Option<Box<Vec<u8>>>);

impl Opening {
    /// For a client from which nothing was read yet.
    pub(crate) fn begin() -> Opening {
        Opening(Some(Box::default()))
    }

    /// Records bytes that were read from the client.
    pub(crate) fn add(&mut self, read: &[u8]) {
        match &mut self.0 {
            Some(bytes) if bytes.len() + read.len() <= OPENING_BYTES_MAX => {
                bytes.extend_from_slice(read);
            }
            Some(_) => self.end(),
            None => {}
        }
    }

    /// From now on the connection stays with its backend.
    pub(crate) fn end(&mut self) {
        self.0 = None;
    }
}

impl Worker {
    /// Finds another backend for every client to which this one has sent nothing yet, if another one is up.
    pub(super) fn move_unanswered(&mut self, backend: &Arc<Backend>) {
        let routes = self.shared.table.current();
        let is_good = |one: &Arc<Backend>| one.tier() == Tier::Good;
        if is_good(backend) || !routes.backends.iter().any(is_good) {
            return;
        }
        let on = |leg: &Leg| Arc::ptr_eq(leg.lease.backend(), backend);
        let unanswered: Vec<Key> = self
            .conns
            .iter_mut()
            .filter(|(_, conn)| conn.opening.0.is_some() && conn.legs.iter().flatten().any(on))
            .map(|(key, _)| key)
            .collect();
        unanswered.into_iter().for_each(|key| self.start_over(key));
    }

    fn start_over(&mut self, key: Key) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        let Some(sent) = &conn.opening.0 else {
            return;
        };
        let held = (!sent.is_empty()).then(|| {
            let bytes = sent.to_vec();
            Box::new(Held::Bytes { bytes, at: 0 })
        });
        conn.up.discard(&mut self.tools);
        conn.up = Flow::resumed(held, conn.up.ended, false);
        conn.down = Flow::default();
        for leg in conn.legs.iter_mut().filter_map(Option::take) {
            socket::reset_on_close(&leg.socket);
        }
        conn.phase = Phase::Dialling;
        conn.upstream_ready = Ready::default();
        conn.limited = false;
        // If the others refuse, a slow backend is better than none.
        conn.tried = 0;
        if self.dial(key) {
            self.mailbox.counters.moved.fetch_add(1, Ordering::Relaxed);
        } else {
            self.give_up(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opening_is_kept_whole_or_not_at_all() {
        let mut opening = Opening::begin();
        opening.add(&[1; OPENING_BYTES_MAX - 1]);
        opening.add(&[2]);
        assert_eq!(opening.0.as_ref().and_then(|bytes| bytes.last()), Some(&2));
        opening.add(&[3]);
        opening.add(&[4]);
        assert_eq!(opening.0, None);
    }
}
