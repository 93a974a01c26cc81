//! Calculates a checksum of the bytes that pass through a reader or writer.
//!
//! Hashing takes about as long as decrypting and decompressing together, so a second thread hashes long streams.

use std::{
    io::{self, Read, Write},
    mem,
    sync::mpsc::{SyncSender, sync_channel},
    thread::{self, JoinHandle},
};

use quorate_base::sha256::Sha256;

/// The thread gets blocks of at least this size. Shorter streams need no thread.
const BLOCK_BYTES: usize = 256 << 10;

/// The number of blocks that may wait for the thread.
const BLOCKS_MAX: usize = 8;

/// A reader or writer that counts and hashes its bytes.
pub struct Hashed<T> {
    inner: T,
    bytes: u64,
    /// The bytes that the thread has not got yet.
    block: Vec<u8>,
    thread: Option<(SyncSender<Vec<u8>>, JoinHandle<Sha256>)>,
}

impl<T> Hashed<T> {
    /// Wraps a reader or writer.
    pub fn new(inner: T) -> Self {
        Self {
            inner,
            bytes: 0,
            block: Vec::new(),
            thread: None,
        }
    }

    /// The number of bytes, and their SHA-256 in hex.
    pub fn sum(self) -> (u64, String) {
        let mut digest = self.thread.map_or_else(Sha256::new, |(blocks, thread)| {
            drop(blocks);
            thread.join().expect("hashing does not panic")
        });
        digest.update(self.block);
        (self.bytes, format!("{:x}", digest.finalize()))
    }

    fn add(&mut self, bytes: &[u8]) -> usize {
        self.block.extend_from_slice(bytes);
        self.bytes += bytes.len() as u64;
        if self.block.len() >= BLOCK_BYTES {
            let block = mem::replace(&mut self.block, Vec::with_capacity(2 * BLOCK_BYTES));
            let (blocks, _) = self.thread.get_or_insert_with(start_hashing);
            blocks.send(block).expect("hashing does not panic");
        }
        bytes.len()
    }
}

fn start_hashing() -> (SyncSender<Vec<u8>>, JoinHandle<Sha256>) {
    let (sender, blocks) = sync_channel::<Vec<u8>>(BLOCKS_MAX);
    let thread = thread::spawn(move || {
        let mut digest = Sha256::new();
        for block in blocks {
            digest.update(block);
        }
        digest
    });
    (sender, thread)
}

/// The bytes may be secret.
impl<T> std::fmt::Debug for Hashed<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hashed")
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(to)?;
        Ok(self.add(&to[..read]))
    }
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        Ok(self.add(&bytes[..written]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_around_the_size_of_a_block_have_their_plain_sum() {
        for length in [
            0,
            1,
            BLOCK_BYTES - 1,
            BLOCK_BYTES,
            BLOCK_BYTES + 1,
            20 * BLOCK_BYTES + 7,
        ] {
            let bytes = Vec::from_iter((0..251).cycle().take(length));
            let mut hashed = Hashed::new(bytes.as_slice());
            io::copy(&mut hashed, &mut io::sink()).unwrap();
            let expected = format!("{:x}", Sha256::digest(&bytes));
            assert_eq!(hashed.sum(), (length as u64, expected));
        }
    }
}
