//! Opens backups of format 1, the uncompressed tar file that a conversion of earlier releases sent. Start at [`read_backup`].

use std::{
    fs,
    io::{self, Read},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use quorate_base::{escape, file, sha256::Sha256};
use quorate_plan::observation::Backup;
use serde::Serialize;

use crate::archive::{Entry, SNAPSHOT};

/// The record of the backup in the archive.
const NOTE: &str = "backup.json";

/// Length of the hash at the end of a snapshot, in bytes.
const SUM_BYTES: u64 = 32;

/// Maximum size of a record in an archive, in bytes.
const NOTE_BYTES_MAX: u64 = 8 << 20;

/// Why a backup of format 1 was not opened. The message never contains its content.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The snapshot on the disk differs from the verified one.
    #[error(
        "etcd's snapshot is damaged: expected the hash {expected}, found {seen}; look at that host's disk"
    )]
    Snapshot {
        /// The hash in the record, as hex.
        expected: String,
        /// The hash of the file, as hex.
        seen: String,
    },
    /// The decrypted content is no backup, or an incomplete one.
    #[error("the backup is incomplete: {0}")]
    Senseless(String),
    /// A file of this machine could not be written.
    #[error("failed to {doing} `{}`", path.display())]
    File {
        /// The failed operation.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Reading or writing the stream failed.
    #[error("the transfer of the backup was interrupted")]
    Stream(#[source] io::Error),
}

fn at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    let path = path.to_owned();
    move |source| BackupError::File {
        doing,
        path,
        source,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Calculates the hash of a snapshot while it is read, and keeps the hash at its end.
struct Summed<R> {
    from: R,
    /// Number of bytes before the hash at the end.
    left: u64,
    digest: Sha256,
    end: Vec<u8>,
}

impl<R> Summed<R> {
    fn new(from: R, bytes: u64) -> Self {
        Self {
            from,
            left: bytes.saturating_sub(SUM_BYTES),
            digest: Sha256::new(),
            end: Vec::new(),
        }
    }
}

impl<R: Read> Read for Summed<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(to)?;
        let hashed = usize::try_from(self.left).unwrap_or(usize::MAX).min(read);
        self.digest.update(&to[..hashed]);
        self.left -= hashed as u64;
        if self.end.len() as u64 <= SUM_BYTES {
            self.end.extend_from_slice(&to[hashed..read]);
        }
        Ok(read)
    }
}

/// The content of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupContents {
    /// The entries, in the order of the archive.
    pub entries: Vec<Entry>,
    /// Size in bytes and hash (hex) of etcd's snapshot. The hash matches both the one at its end and the one in the host's record.
    pub snapshot: Option<(u64, String)>,
}

/// Reads a decrypted backup of format 1 completely, so that the result describes a complete backup. If `into` is set, extracts it to a new folder with
/// that path.
///
/// # Errors
/// See [`BackupError`]. The files that were extracted until then are useless.
pub fn read_backup(opened: impl Read, into: Option<&Path>) -> Result<BackupContents, BackupError> {
    if let Some(folder) = into {
        fs::DirBuilder::new()
            .mode(0o700)
            .create(folder)
            .map_err(at("make the folder", folder))?;
    }
    let mut archive = tar::Archive::new(opened);
    let mut entries = Vec::new();
    let mut note = None;
    let mut snapshot = None;
    for entry in archive.entries().map_err(BackupError::Stream)? {
        let mut entry = entry.map_err(BackupError::Stream)?;
        let path = entry.path().map_err(BackupError::Stream)?.into_owned();
        let kind = entry.header().entry_type();
        let bytes = if kind.is_file() { entry.size() } else { 0 };
        entries.push(Entry {
            path: escape::line(&path.to_string_lossy()),
            bytes,
            mode: entry.header().mode().map_err(BackupError::Stream)? & 0o7777,
        });
        if kind.is_file() && (path == Path::new(SNAPSHOT) || path == Path::new(NOTE)) {
            let mut from = Summed::new(&mut entry, bytes);
            if path == Path::new(NOTE) {
                let mut text = Vec::new();
                (&mut from)
                    .take(NOTE_BYTES_MAX)
                    .read_to_end(&mut text)
                    .map_err(BackupError::Stream)?;
                if let Some(folder) = into {
                    let path = folder.join(NOTE);
                    file::replace(&path, &text, 0o600).map_err(at("write", &path))?;
                }
                note = Some(
                    serde_json::from_slice::<Backup>(&text)
                        .map_err(|err| BackupError::Senseless(escape::line(&err.to_string())))?,
                );
                continue;
            }
            match into {
                Some(folder) => {
                    let path = folder.join(SNAPSHOT);
                    let mut file = fs::OpenOptions::new()
                        .write(true)
                        .create_new(true)
                        .mode(0o600)
                        .open(&path)
                        .map_err(at("make", &path))?;
                    io::copy(&mut from, &mut file).map_err(BackupError::Stream)?;
                    file.sync_all().map_err(at("sync", &path))?;
                }
                None => drop(io::copy(&mut from, &mut io::sink()).map_err(BackupError::Stream)?),
            }
            let Summed { digest, end, .. } = from;
            snapshot = Some((bytes, hex(&digest.finalize()), hex(&end)));
        } else if let Some(folder) = into {
            let inside = entry.unpack_in(folder).map_err(BackupError::Stream)?;
            if !inside {
                return Err(BackupError::Senseless(format!(
                    "`{}` is outside the archive",
                    escape::line(&path.to_string_lossy())
                )));
            }
        }
    }
    // Read to the end: only age detects that data after the end of the archive is missing.
    let mut opened = archive.into_inner();
    io::copy(&mut opened, &mut io::sink()).map_err(BackupError::Stream)?;
    let note = note.ok_or_else(|| BackupError::Senseless(format!("there is no `{NOTE}` in it")))?;
    let snapshot = match (note.snapshot, snapshot) {
        (None, None) => None,
        (Some(noted), Some((bytes, seen, own))) => {
            if seen != noted.sha256 || own != noted.sha256 || bytes != noted.bytes {
                return Err(BackupError::Snapshot {
                    expected: noted.sha256,
                    seen,
                });
            }
            Some((bytes, seen))
        }
        (Some(_), None) => {
            return Err(BackupError::Senseless(format!(
                "there is no `{SNAPSHOT}` in it"
            )));
        }
        (None, Some(_)) => {
            return Err(BackupError::Senseless(
                "the snapshot is not listed in its metadata".into(),
            ));
        }
    };
    Ok(BackupContents { entries, snapshot })
}
