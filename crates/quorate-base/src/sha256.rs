//! SHA-256 by ring.
//!
//! ring has vector code for processors without SHA instructions, such as those of AWS's t3 instances. `sha2` has none.

use std::{fmt, io, ops::Deref};

use ring::digest::{Context, SHA256};

/// The state of a SHA-256 computation.
#[derive(Clone)]
pub struct Sha256(Context);

/// The result of a computation. `{:x}` formats it as `sha256sum` does, and `{:.8x}` only its first eight digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sum([u8; 32]);

impl Sha256 {
    /// A computation without input so far.
    pub fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    /// The sum of these bytes.
    pub fn digest(bytes: impl AsRef<[u8]>) -> Sum {
        let mut hash = Self::new();
        hash.update(bytes);
        hash.finalize()
    }

    /// Appends to the input.
    pub fn update(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.update(bytes.as_ref());
    }

    /// The sum of all input.
    pub fn finalize(self) -> Sum {
        let mut sum = [0; 32];
        sum.copy_from_slice(self.0.finish().as_ref());
        Sum(sum)
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sha256").finish_non_exhaustive()
    }
}

impl Deref for Sum {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Sum {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<Sum> for [u8; 32] {
    fn from(sum: Sum) -> Self {
        sum.0
    }
}

impl fmt::LowerHex for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&String::from_iter(
            self.iter().map(|byte| format!("{byte:02x}")),
        ))
    }
}

impl io::Write for Sha256 {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read as _};

    use super::Sha256;

    /// The examples of FIPS 180-2, appendix B.
    #[test]
    fn whole_and_streamed_input_give_the_published_digests() {
        assert_eq!(
            format!("{:x}", Sha256::digest(b"abc")),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
        assert_eq!(format!("{:.5x}", Sha256::digest(b"abc")), "ba781");
        let mut hash = Sha256::new();
        io::copy(&mut io::repeat(b'a').take(1_000_000), &mut hash).unwrap();
        assert_eq!(
            format!("{:x}", hash.finalize()),
            "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0"
        );
    }
}
