//! One direction of a connection. Between turns it keeps only bytes that the other side did not accept yet, so an idle connection has no buffer and
//! no pipe.

use std::io;
use std::os::fd::OwnedFd;

use crate::socket::{finish, read, write};
use crate::worker::opening::OPENING_BYTES_MAX;
use crate::worker::pipes::{Pipe, Pipes};

/// The most bytes read in one call when copying. A pipe of default size holds the same amount.
pub(crate) const SCRATCH_BYTES: usize = 64 << 10;

/// A read of this size indicates a bulk transfer. From here on `splice` is cheaper than copying.
const BULK_BYTES: usize = 32 << 10;

// Spliced bytes cannot be recorded, so an opening must have ended by then.
const _: () = assert!(OPENING_BYTES_MAX < BULK_BYTES);

/// A splice below this size is inefficient. After this many in a row copying is cheaper again.
const SMALL_BYTES: usize = 16 << 10;
const SMALL_TURNS_MAX: u8 = 4;

/// The most bytes that one direction moves before other connections get a turn.
const TURN_BYTES: usize = 2 << 20;

/// The readiness that epoll reported for a socket and that no later call has disproved.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Ready {
    pub readable: bool,
    pub writable: bool,
    /// The other end will send nothing more. Read to the end without waiting for another event.
    pub closing: bool,
    /// The socket has failed. Reading it returns the error.
    pub failed: bool,
}

/// Resources shared by all connections of one worker.
#[derive(Debug)]
pub(crate) struct Tools {
    pub scratch: Box<[u8]>,
    pub pipes: Pipes,
}

impl Tools {
    pub(crate) fn new() -> Tools {
        Tools {
            scratch: vec![0; SCRATCH_BYTES].into_boxed_slice(),
            pipes: Pipes::default(),
        }
    }
}

/// Bytes that were read but not written yet.
#[derive(Debug)]
pub(crate) enum Held {
    /// Read by copying.
    Bytes { bytes: Vec<u8>, at: usize },
    /// Read with `splice`.
    Piped { pipe: Pipe, left: usize },
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    pub held: Option<Box<Held>>,
    bulk: bool,
    small_turns: u8,
    /// The source has closed its side.
    pub ended: bool,
    /// The end was forwarded to the destination.
    pub finished: bool,
}

/// The result of one turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It has to wait for an event.
    Waits,
    /// It can continue, but other connections go first.
    More,
    /// The direction has ended.
    Finished,
}

impl Flow {
    /// A direction taken over from the previous process image.
    pub(crate) fn resumed(held: Option<Box<Held>>, ended: bool, finished: bool) -> Flow {
        Flow {
            held,
            ended,
            finished,
            ..Flow::default()
        }
    }

    /// Moves the available bytes, and adds those written to `moved`. With `last`, the end of the source is not passed on: the other direction has
    /// ended too, so closing the socket is enough. `copied` gets the bytes of each read except splices, and no bytes at the end of the source.
    pub(crate) fn pump(
        &mut self,
        (from, from_ready): (&OwnedFd, &mut Ready),
        (to, to_ready): (&OwnedFd, &mut Ready),
        tools: &mut Tools,
        moved: &mut u64,
        last: bool,
        mut copied: impl FnMut(&[u8]),
    ) -> io::Result<Turn> {
        let start = *moved;
        loop {
            if self.held.is_some() && !self.flush(to, to_ready, tools, moved)? {
                return Ok(Turn::Waits);
            }
            if self.ended {
                if !self.finished {
                    self.finished = true;
                    if !last {
                        finish(to)?;
                    }
                }
                return Ok(Turn::Finished);
            }
            if !from_ready.readable {
                return Ok(Turn::Waits);
            }
            if *moved - start >= TURN_BYTES as u64 {
                return Ok(Turn::More);
            }
            if self.bulk {
                self.splice(from, from_ready, tools)?;
            } else {
                self.copy(
                    (from, from_ready),
                    (to, to_ready),
                    tools,
                    moved,
                    &mut copied,
                )?;
            }
        }
    }

    /// Writes the held bytes. Returns true when none are left.
    fn flush(
        &mut self,
        to: &OwnedFd,
        to_ready: &mut Ready,
        tools: &mut Tools,
        moved: &mut u64,
    ) -> io::Result<bool> {
        while to_ready.writable {
            let Some(held) = self.held.as_deref_mut() else {
                return Ok(true);
            };
            let (written, emptied) = match held {
                Held::Bytes { bytes, at } => {
                    let written = write(to, &bytes[*at..])?;
                    *at += written.unwrap_or(0);
                    (written, *at == bytes.len())
                }
                Held::Piped { pipe, left } => {
                    let written = pipe.drain(to, *left)?;
                    *left -= written.unwrap_or(0);
                    (written, *left == 0)
                }
            };
            match written {
                Some(written) => *moved += written as u64,
                None => to_ready.writable = false,
            }
            if emptied && let Some(held) = self.held.take() {
                match *held {
                    Held::Bytes { .. } => {}
                    Held::Piped { pipe, .. } => tools.pipes.give(pipe),
                }
                return Ok(true);
            }
        }
        Ok(self.held.is_none())
    }

    fn copy(
        &mut self,
        (from, from_ready): (&OwnedFd, &mut Ready),
        (to, to_ready): (&OwnedFd, &mut Ready),
        tools: &mut Tools,
        moved: &mut u64,
        copied: &mut impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let Some(count) = read(from, &mut tools.scratch)? else {
            from_ready.readable = false;
            return Ok(());
        };
        copied(&tools.scratch[..count]);
        if count == 0 {
            self.ended = true;
            return Ok(());
        }
        if count < SCRATCH_BYTES && !from_ready.closing {
            // After a short read epoll reports any further data. Trying again would cost a system call.
            from_ready.readable = false;
        }
        self.bulk = count >= BULK_BYTES;
        self.small_turns = 0;
        let bytes = &tools.scratch[..count];
        let mut at = 0;
        while at < count && to_ready.writable {
            match write(to, &bytes[at..])? {
                Some(written) => {
                    at += written;
                    *moved += written as u64;
                }
                None => to_ready.writable = false,
            }
        }
        if at < count {
            self.held = Some(Box::new(Held::Bytes {
                bytes: bytes[at..].to_vec(),
                at: 0,
            }));
        }
        Ok(())
    }

    /// Fills a pipe. [`Flow::flush`] empties it.
    fn splice(
        &mut self,
        from: &OwnedFd,
        from_ready: &mut Ready,
        tools: &mut Tools,
    ) -> io::Result<()> {
        let Some(pipe) = tools.pipes.take() else {
            self.bulk = false;
            return Ok(());
        };
        match pipe.fill(from) {
            Ok(Some(count)) if count > 0 => {
                self.small_turns = if count < SMALL_BYTES {
                    self.small_turns + 1
                } else {
                    0
                };
                self.bulk = self.small_turns < SMALL_TURNS_MAX;
                self.held = Some(Box::new(Held::Piped { pipe, left: count }));
            }
            Ok(Some(_)) => {
                self.ended = true;
                tools.pipes.give(pipe);
            }
            Ok(None) => {
                from_ready.readable = false;
                tools.pipes.give(pipe);
            }
            Err(err) => {
                tools.pipes.give(pipe);
                return Err(err);
            }
        }
        Ok(())
    }

    /// Drops the held bytes without writing them.
    pub(crate) fn discard(&mut self, tools: &mut Tools) {
        if let Some(held) = self.held.take() {
            match *held {
                Held::Bytes { .. } => {}
                Held::Piped { .. } => tools.pipes.lost(),
            }
        }
    }
}
