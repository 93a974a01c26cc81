//! The stream in which an archive leaves a host. Each part is a length (u32, big endian) and that many bytes. The end is a length of 0, the total
//! number of bytes (u64, big endian) and their SHA-256.

use std::io::{self, Write};

use quorate_base::sha256::Sha256;
use quorate_plan::protocol::wire::BACKUP_PART_BYTES_MAX;
use serde::{Deserialize, Serialize};

use crate::facts;

/// A complete transfer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) bytes: u64,
    pub(crate) sha256: String,
}

/// Writes the sealed bytes in parts.
pub(crate) struct Parts<W> {
    out: W,
    part: Vec<u8>,
    bytes: u64,
    digest: Sha256,
}

impl<W: Write> Parts<W> {
    pub(crate) fn new(out: W) -> Self {
        Self {
            out,
            part: Vec::with_capacity(BACKUP_PART_BYTES_MAX as usize),
            bytes: 0,
            digest: Sha256::new(),
        }
    }

    fn give(&mut self) -> io::Result<()> {
        if self.part.is_empty() {
            return Ok(());
        }
        let length = u32::try_from(self.part.len()).expect("a part is no longer than one may be");
        self.out.write_all(&length.to_be_bytes())?;
        self.out.write_all(&self.part)?;
        self.digest.update(&self.part);
        self.bytes += u64::from(length);
        self.part.clear();
        Ok(())
    }

    pub(crate) fn end(mut self) -> io::Result<Offer> {
        self.give()?;
        let digest = self.digest.finalize();
        self.out.write_all(&0u32.to_be_bytes())?;
        self.out.write_all(&self.bytes.to_be_bytes())?;
        self.out.write_all(&digest)?;
        self.out.flush()?;
        Ok(Offer {
            bytes: self.bytes,
            sha256: facts::hex(&digest),
        })
    }
}

impl<W: Write> Write for Parts<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let space = BACKUP_PART_BYTES_MAX as usize - self.part.len();
        let taken = space.min(bytes.len());
        self.part.extend_from_slice(&bytes[..taken]);
        if taken == space {
            self.give()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        // Small parts would be useless. The last part is written with the end.
        Ok(())
    }
}
