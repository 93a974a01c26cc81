//! Whether a file has content in the format that its name promises. An empty or invalid file does not count as present; an unreadable one is an error.

use std::{ffi::OsStr, fs, io::ErrorKind, path::Path};

use quorate_plan::observation::FileFault;
use zeroize::Zeroizing;

use crate::system::durable::{self, FileError};

/// Whether a file of any size and format is missing or empty.
pub(crate) fn absence(path: &Path) -> Result<Option<FileFault>, FileError> {
    match fs::metadata(path) {
        Ok(about) => Ok((about.is_file() && about.len() == 0).then_some(FileFault::Empty)),
        Err(err) if matches!(err.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(Some(FileFault::Missing))
        }
        Err(err) => Err(FileError::new("look at", path)(err)),
    }
}

/// Whether a file exists and is not empty.
pub(crate) fn has_content(path: &Path) -> Result<bool, FileError> {
    Ok(absence(path)?.is_none())
}

/// What is wrong with a small file. After a power loss, some file systems leave a file of zeros.
pub(super) fn fault(
    path: &Path,
    is_valid: impl FnOnce(&[u8]) -> bool,
) -> Result<Option<FileFault>, FileError> {
    Ok(match durable::read(path)?.map(Zeroizing::new) {
        None => Some(FileFault::Missing),
        Some(bytes) if is_blank(&bytes) => Some(FileFault::Empty),
        Some(bytes) => (!is_valid(&bytes)).then_some(FileFault::Invalid),
    })
}

pub(super) fn is_blank(bytes: &[u8]) -> bool {
    bytes
        .iter()
        .all(|byte| *byte == 0 || byte.is_ascii_whitespace())
}

/// What is wrong with a certificate or key.
pub(super) fn pem_fault(path: &Path) -> Result<Option<FileFault>, FileError> {
    fault(path, |bytes| {
        match path.extension().and_then(OsStr::to_str) {
            Some("key" | "pub") => has_block(bytes),
            _ => quorate_tls::certificates(bytes)
                .next()
                .flatten()
                .is_some_and(|der| x509_parser::parse_x509_certificate(&der).is_ok()),
        }
    })
}

/// Whether a certificate or key exists and can be used.
pub(crate) fn is_pem(path: &Path) -> Result<bool, FileError> {
    Ok(pem_fault(path)?.is_none())
}

/// Keys are not parsed: Kubernetes reads more formats than Quorate does.
fn has_block(bytes: &[u8]) -> bool {
    let has = |words: &[u8]| bytes.windows(words.len()).any(|window| window == words);
    has(b"-----BEGIN ") && has(b"-----END ")
}
