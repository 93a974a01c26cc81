//! The archive inside the encryption: a tar file, compressed with zstd. Its description comes first and its checksums last, so [`write()`] and [`read`]
//! need one pass and little memory. It contains only regular files.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use quorate_base::escape;
use quorate_plan::backup::BackupDescription;
use serde::Serialize;
use serde_json::Value;

use crate::{Hashed, authority};

/// The format that this version writes. Format 1 is an uncompressed tar file, which earlier releases wrote before a conversion.
const FORMAT: u64 = 2;

/// The name of the description.
const DESCRIPTION: &str = "backup.json";

/// The name of etcd's snapshot.
pub const SNAPSHOT: &str = "etcd.snapshot";

/// The folder with the node's files, under their absolute paths.
pub const FILES: &str = "files";

/// The name of the checksums, in the format of `sha256sum`.
const CHECKSUMS: &str = "SHA256SUMS";

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Higher levels take CPU time from etcd and gain little on its pages.
const ZSTD_LEVEL: i32 = 1;

/// Limits far above any real node.
const TEXT_BYTES_MAX: u64 = 16 << 20;
const ENTRIES_MAX: usize = 50_000;
const AUTHORITY_FILES_MAX: usize = 1000;
const AUTHORITY_BYTES_MAX: u64 = 64 << 10;

/// Why an archive was not read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// It is not compressed, like format 1.
    #[error(
        "it is not compressed; format 1, the conversion backup of earlier releases, can only be unpacked"
    )]
    NotCompressed,
    /// A later version wrote it.
    #[error(
        "it has format {0}, and this version of Quorate reads formats up to {FORMAT}: install a newer one"
    )]
    TooNew(u64),
    /// Its content is inconsistent.
    #[error("it is damaged: {0}")]
    Damaged(String),
    /// It could not be read to its end.
    #[error("it is damaged or truncated")]
    Read(#[from] io::Error),
    /// An extracted file could not be written.
    #[error("cannot write `{}`", .0.display())]
    Write(PathBuf, #[source] io::Error),
}

/// A file in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// Its path, escaped.
    pub path: String,
    /// Its size, or 0 if it is no file.
    pub bytes: u64,
    /// Its permissions.
    pub mode: u32,
}

/// The content of a complete archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// Its description.
    pub description: BackupDescription,
    /// Its files, in order.
    pub entries: Vec<Entry>,
    /// The content of those that may be public files of the CA set, by their paths on the host.
    pub authority_files: BTreeMap<String, Vec<u8>>,
}

/// Whether an archive can contain a file with this name: it stays inside the folder of an extraction, and needs no escaping among the checksums.
pub fn is_valid_name(name: &str) -> bool {
    name.split('/').all(|part| !matches!(part, "" | "." | ".."))
        && !name.contains(|one: char| one.is_control() || one == '\\')
}

/// Writes an archive of these files, by their names in the archive.
///
/// # Errors
/// If a file cannot be read or shrinks meanwhile, or `out` fails.
pub fn write(
    out: impl Write,
    description: &BackupDescription,
    files: &BTreeMap<String, PathBuf>,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(zstd::Encoder::new(out, ZSTD_LEVEL)?);
    let mut append = |name: &str, bytes: u64, mode: u32, from: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(mode & 0o777);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(description.summary.created_s);
        let mut from = Hashed::new(from.take(bytes));
        archive.append_data(&mut header, name, &mut from)?;
        match from.sum() {
            (read, sha256) if read == bytes => Ok(format!("{sha256}  {name}\n")),
            _ => Err(io::Error::other(format!(
                "`{name}` changed while it was read"
            ))),
        }
    };
    let mut json = serde_json::to_value(description)?;
    json["format"] = FORMAT.into();
    let json = format!("{json:#}\n");
    let mut sums = append(DESCRIPTION, json.len() as u64, 0o600, &mut json.as_bytes())?;
    for (name, path) in files {
        let mut file = File::open(path)?;
        let about = file.metadata()?;
        sums += &append(name, about.len(), about.mode(), &mut file)?;
    }
    append(CHECKSUMS, sums.len() as u64, 0o600, &mut sums.as_bytes())?;
    archive.into_inner()?.finish().map(drop)
}

/// Reads an archive to its end and verifies all checksums. With `into`, also extracts it into that new folder.
///
/// # Errors
/// See [`ArchiveError`]. Files that were extracted until then are useless.
pub fn read(mut from: impl Read, into: Option<&Path>) -> Result<Contents, ArchiveError> {
    let mut magic = [0; 4];
    from.read_exact(&mut magic)?;
    if magic != ZSTD_MAGIC {
        return Err(ArchiveError::NotCompressed);
    }
    if let Some(folder) = into {
        let created = fs::DirBuilder::new().mode(0o700).create(folder);
        created.map_err(|error| ArchiveError::Write(folder.to_owned(), error))?;
    }
    let damaged = |why: &str| ArchiveError::Damaged(escape::line(why));
    let mut archive = tar::Archive::new(zstd::Decoder::new(magic.chain(from))?);
    let (mut description, mut recorded) = (None, None);
    let (mut entries, mut sums) = (Vec::new(), String::new());
    let mut authority_files = BTreeMap::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        if !entry.header().entry_type().is_file() || !is_valid_name(&name) {
            return Err(damaged(&format!(
                "`{name}` is not a regular file in the archive"
            )));
        }
        if entries.len() == ENTRIES_MAX {
            return Err(damaged("it has too many files"));
        }
        let mode = entry.header().mode()? & 0o777;
        let mut text = String::new();
        if name == DESCRIPTION || name == CHECKSUMS {
            entry
                .by_ref()
                .take(TEXT_BYTES_MAX)
                .read_to_string(&mut text)?;
        }
        let mut public = Vec::new();
        if let Some(path) = name.strip_prefix(FILES)
            && authority::PUBLIC.iter().any(|end| path.ends_with(end))
            && authority_files.len() < AUTHORITY_FILES_MAX
        {
            let mut limited = entry.by_ref().take(AUTHORITY_BYTES_MAX);
            limited.read_to_end(&mut public)?;
            authority_files.insert(path.to_owned(), public.clone());
        }
        let mut content = Hashed::new(text.as_bytes().chain(public.as_slice()).chain(entry));
        match into {
            Some(folder) => extract(&mut content, &folder.join(&name), mode)?,
            None => drop(io::copy(&mut content, &mut io::sink())?),
        }
        let (bytes, sha256) = content.sum();
        if name == DESCRIPTION {
            description = Some(described(&text)?);
        }
        match name == CHECKSUMS {
            true => recorded = Some(text),
            false => sums += &format!("{sha256}  {name}\n"),
        }
        entries.push(Entry {
            path: escape::line(&name),
            bytes,
            mode,
        });
    }
    // Only the end of the stream shows that nothing after the last file is missing.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    if recorded != Some(sums) {
        return Err(damaged("its files do not match their checksums"));
    }
    let description = description.ok_or_else(|| damaged("it has no description"))?;
    let is_snapshot =
        |entry: &Entry| entry.path == SNAPSHOT && entry.bytes == description.summary.snapshot_bytes;
    if !entries.iter().any(is_snapshot) {
        return Err(damaged("it lacks the snapshot that it describes"));
    }
    Ok(Contents {
        description,
        entries,
        authority_files,
    })
}

fn described(text: &str) -> Result<BackupDescription, ArchiveError> {
    let invalid = || ArchiveError::Damaged(format!("`{DESCRIPTION}` is invalid"));
    let json: Value = serde_json::from_str(text).map_err(|_| invalid())?;
    if let Some(format) = json["format"].as_u64().filter(|format| *format > FORMAT) {
        return Err(ArchiveError::TooNew(format));
    }
    let description: Option<BackupDescription> = serde_json::from_value(json).ok();
    description
        .filter(|one| one.summary.is_plausible())
        .ok_or_else(invalid)
}

fn extract(from: &mut impl Read, path: &Path, mode: u32) -> Result<(), ArchiveError> {
    let failed = |error| ArchiveError::Write(path.to_owned(), error);
    let folder = path.parent().expect("it was joined to a folder");
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(failed)?;
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
        .map_err(failed)?;
    // `io::copy` could not tell a full disk from a damaged archive.
    let mut block = vec![0; 128 << 10];
    loop {
        match from.read(&mut block)? {
            0 => return file.sync_all().map_err(failed),
            read => file.write_all(&block[..read]).map_err(failed)?,
        }
    }
}
