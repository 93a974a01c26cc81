//! Calculates a checksum of the bytes that pass through a reader or writer.

use std::io::{self, Read, Write};

use quorate_base::sha256::Sha256;

/// A reader or writer that counts and hashes its bytes.
#[derive(Debug)]
pub struct Hashed<T> {
    inner: T,
    bytes: u64,
    digest: Sha256,
}

impl<T> Hashed<T> {
    /// Wraps a reader or writer.
    pub fn new(inner: T) -> Self {
        Self {
            inner,
            bytes: 0,
            digest: Sha256::new(),
        }
    }

    /// The number of bytes, and their SHA-256 in hex.
    pub fn sum(self) -> (u64, String) {
        (self.bytes, format!("{:x}", self.digest.finalize()))
    }

    fn add(&mut self, bytes: &[u8]) -> usize {
        self.digest.update(bytes);
        self.bytes += bytes.len() as u64;
        bytes.len()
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
