//! Reads all files that a user names, in any common text encoding. Start at [`read`].

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use quorate_plan::primitives::text::{self, Encoding};
use zeroize::Zeroizing;

use crate::{exit::Exit, failure::Failure};

/// Default for the maximum size of a file, in bytes.
const BYTES_MAX: u64 = 4 << 20;

/// Maximum size of a file that Quorate has saved for a later command. It contains the manifest of the pod network several times.
pub const SAVED_BYTES_MAX: u64 = 64 << 20;

/// Reads a text file and converts its line ends to `\n`. `what` describes the expected file in messages.
///
/// # Errors
/// If the file cannot be read, is too large, or is not text.
pub fn read(what: &str, path: &Path) -> Result<String, Failure> {
    read_up_to(BYTES_MAX, what, path)
}

/// Like [`read`], with another size limit in bytes.
///
/// # Errors
/// Like [`read`].
pub fn read_up_to(max: u64, what: &str, path: &Path) -> Result<String, Failure> {
    let (text, _) = decoded(max, what, path)?;
    Ok(match text.contains('\r') {
        true => text.replace("\r\n", "\n"),
        false => text.to_string(),
    })
}

/// Reads a text file without changes, and returns the encoding that is needed to write it back.
///
/// # Errors
/// Like [`read`].
pub fn as_saved(what: &str, path: &Path) -> Result<(Zeroizing<String>, Encoding), Failure> {
    decoded(BYTES_MAX, what, path)
}

fn decoded(max: u64, what: &str, path: &Path) -> Result<(Zeroizing<String>, Encoding), Failure> {
    // Some of these files contain keys.
    let bytes = Zeroizing::new(bounded(max, what, path, File::open(path))?);
    let (text, encoding) = text::decode(&bytes).map_err(|found| {
        Failure::usage(doing(what, path)).because(format!("expected text, found {found}"))
    })?;
    Ok((Zeroizing::new(text.into_owned()), encoding))
}

/// Reads all bytes of a file, or of stdin for `-`.
///
/// # Errors
/// If it cannot be read or is too large.
pub fn bytes(max: u64, what: &str, path: &Path) -> Result<Vec<u8>, Failure> {
    match path == Path::new("-") {
        true => bounded(max, what, path, Ok(io::stdin().lock())),
        false => bounded(max, what, path, File::open(path)),
    }
}

fn bounded(
    max: u64,
    what: &str,
    path: &Path,
    opened: io::Result<impl Read>,
) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    opened
        .and_then(|file| file.take(max + 1).read_to_end(&mut bytes))
        .map_err(|error| Failure::doing(Exit::Usage, doing(what, path), &error))?;
    if bytes.len() as u64 > max {
        return Err(Failure::usage(format!(
            "{}: it has more than {max} bytes",
            doing(what, path)
        )));
    }
    Ok(bytes)
}

fn doing(what: &str, path: &Path) -> String {
    format!("could not read {what}, `{}`", path.display())
}

/// Describes a JSON error in one line, without any value from the file. The user may have named a wrong file that contains a key.
pub fn json_error(error: &serde_json::Error) -> String {
    let said = quorate_base::escape::line(&error.to_string());
    match said.starts_with("invalid") || said.starts_with("unknown variant") {
        true => format!(
            "line {}, column {} has unexpected content",
            error.line(),
            error.column()
        ),
        false => said,
    }
}
