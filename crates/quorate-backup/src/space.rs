//! Keeps downloads from filling the disk of the operator's machine.

use std::{io, os::fd::AsFd};

use nix::sys::statvfs::fstatvfs;

/// Space that a download leaves free on this machine, for the journal and for other programs.
const RESERVE_BYTES: u64 = 64 << 20;

/// Checks that this much can be added to a file, and that the reserve stays free.
///
/// # Errors
/// [`io::ErrorKind::StorageFull`].
pub fn has_room(file: impl AsFd, bytes: u64) -> io::Result<()> {
    // Some network file systems report no size. They fail the write instead.
    let Some(disk) = fstatvfs(file).ok().filter(|disk| disk.blocks() > 0) else {
        return Ok(());
    };
    #[allow(clippy::useless_conversion, reason = "it has 32 bits on macOS")]
    let free_bytes = u64::from(disk.blocks_available()).saturating_mul(disk.fragment_size());
    if free_bytes.saturating_sub(bytes) >= RESERVE_BYTES {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::StorageFull,
        format!(
            "No space left on device: {} MiB are free, and {} MiB must stay free",
            free_bytes >> 20,
            RESERVE_BYTES >> 20
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_leaves_the_reserve_free() {
        let file = tempfile::tempfile().unwrap();
        has_room(&file, 1).unwrap();
        let error = has_room(&file, u64::MAX).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert!(error.to_string().ends_with("64 MiB must stay free"));
    }
}
