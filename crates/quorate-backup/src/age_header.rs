//! Checks that an age header has an end before the age library reads it. The library's time grows with the square of the length of a header without
//! an end.

use std::io::{self, Read};

/// Maximum length of a header, in bytes. Each recipient needs 200, or 720 with an RSA key.
const BYTES_MAX: u64 = 32 << 10;

/// Returns the same stream if it starts with an age header.
pub fn checked(mut sealed: impl Read) -> io::Result<impl Read> {
    let mut head = Vec::new();
    sealed.by_ref().take(BYTES_MAX).read_to_end(&mut head)?;
    // The last line of the header is its MAC.
    if !head.windows(5).any(|bytes| bytes == b"\n--- ") {
        let why = "it has no age header";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(io::Cursor::new(head).chain(sealed))
}
