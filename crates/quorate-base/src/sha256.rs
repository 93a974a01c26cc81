//! SHA-256 by ring, behind the traits of `digest`.
//!
//! ring has vector code for processors without SHA instructions, such as those of AWS's t3 instances. `sha2` has none.

use std::{fmt, io};

pub use digest::Digest;
use digest::{FixedOutput, HashMarker, Output, OutputSizeUser, Update, consts::U32};
use ring::digest::{Context, SHA256};

/// The state of a SHA-256 computation. Its methods come from [`Digest`].
#[derive(Clone)]
pub struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sha256").finish_non_exhaustive()
    }
}

impl HashMarker for Sha256 {}

impl OutputSizeUser for Sha256 {
    type OutputSize = U32;
}

impl Update for Sha256 {
    fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }
}

impl FixedOutput for Sha256 {
    fn finalize_into(self, out: &mut Output<Self>) {
        out.copy_from_slice(self.0.finish().as_ref());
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

    use super::{Digest as _, Sha256};

    /// The examples of FIPS 180-2, appendix B.
    #[test]
    fn whole_and_streamed_input_give_the_published_digests() {
        assert_eq!(
            format!("{:x}", Sha256::digest(b"abc")),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
        let mut hash = Sha256::new();
        io::copy(&mut io::repeat(b'a').take(1_000_000), &mut hash).unwrap();
        assert_eq!(
            format!("{:x}", hash.finalize()),
            "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0"
        );
    }
}
