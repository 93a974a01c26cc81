//! Transfers the backup of a conversion from its host as a tar archive. It is sealed with age while it is read, so no other copy is in plaintext.
//! [`send_backup`] runs on the host, and [`read_backup`] opens the copy on the operator's machine.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::DirBuilderExt as _,
    path::Path,
};

use quorate_backup::{
    archive::{Entry, SNAPSHOT},
    keys::{self, KeyError},
};
use quorate_plan::{observation::Backup, wire::BACKUP_PART_BYTES_MAX};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    durable::{self, FileError},
    facts::{self, KEPT, NOTE, RECEIPT, kept},
    paths::Paths,
    shown,
};

/// The record of the last complete transfer. The host compares the operator's receipt with it.
const OFFER: &str = "offer.json";

/// Length of the hash at the end of a snapshot, in bytes.
const SUM_BYTES: u64 = 32;

/// Maximum size of a record in an archive, in bytes.
const NOTE_BYTES_MAX: u64 = 8 << 20;

/// Why a backup was not sealed or not opened. The message never contains its content.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// It could not be encrypted or decrypted.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// There is no backup, or it is incomplete.
    #[error("there is no backup on this host: run `quorate convert` first")]
    Nothing,
    /// The snapshot on the disk differs from the verified one.
    #[error(
        "etcd's snapshot is damaged: expected the hash {expected}, seen {seen}; look at that host's disk"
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
    /// A file of this machine could not be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// Reading or writing the stream failed.
    #[error("the transfer of the backup was interrupted")]
    Stream(#[source] io::Error),
}

/// A complete transfer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) bytes: u64,
    pub(crate) sha256: String,
}

/// The last complete transfer from this host.
pub(crate) fn offer(paths: &Paths) -> Result<Option<Offer>, FileError> {
    durable::read_json(&kept(paths, OFFER))
}

/// Seals the backup on this host for the recipients and writes it to `out` in parts: a length (u32, big endian) and that many bytes. The end is a
/// length of 0, the total number of bytes (u64, big endian) and their SHA-256. If the snapshot differs from the verified one, the end is missing.
///
/// # Errors
/// See [`BackupError`].
pub fn send_backup(
    paths: &Paths,
    recipients: &[String],
    out: impl Write,
) -> Result<(), BackupError> {
    let backup = facts::backup(paths)?.ok_or(BackupError::Nothing)?;
    let mut sealed = keys::encrypt(recipients, Parts::new(out))?;
    durable::remove(&kept(paths, OFFER))?;
    let mut archive = tar::Builder::new(&mut sealed);
    archive.sparse(false);
    archive.follow_symlinks(false);
    pack(&mut archive, &paths.state(KEPT), Path::new(""), &backup)?;
    archive.into_inner().map_err(BackupError::Stream)?;
    let parts = sealed.finish().map_err(BackupError::Stream)?;
    let offer = parts.end().map_err(BackupError::Stream)?;
    Ok(durable::write_json(&kept(paths, OFFER), &offer)?)
}

/// Appends the content of a folder, ordered by name, without the records of transfers.
fn pack(
    archive: &mut tar::Builder<impl Write>,
    root: &Path,
    below: &Path,
    backup: &Backup,
) -> Result<(), BackupError> {
    let folder = root.join(below);
    let entries = fs::read_dir(&folder)
        .and_then(|entries| entries.collect::<io::Result<Vec<_>>>())
        .map_err(FileError::new("read", &folder))?;
    let names: BTreeSet<_> = entries.iter().map(fs::DirEntry::file_name).collect();
    for name in names {
        let (name, path) = (below.join(&name), folder.join(&name));
        if [OFFER, RECEIPT].iter().any(|own| name == Path::new(own)) {
            continue;
        }
        let meta = fs::symlink_metadata(&path).map_err(FileError::new("look at", &path))?;
        let mut header = tar::Header::new_gnu();
        header.set_metadata(&meta);
        if meta.is_dir() {
            archive
                .append_data(&mut header, &name, io::empty())
                .map_err(BackupError::Stream)?;
            pack(archive, root, &name, backup)?;
        } else if meta.is_symlink() {
            let target = fs::read_link(&path).map_err(FileError::new("follow", &path))?;
            header.set_size(0);
            archive
                .append_link(&mut header, &name, target)
                .map_err(BackupError::Stream)?;
        } else if meta.is_file() {
            let file = File::open(&path).map_err(FileError::new("read", &path))?;
            let mut file = Summed::new(file, meta.len());
            archive
                .append_data(&mut header, &name, &mut file)
                .map_err(BackupError::Stream)?;
            if name == Path::new(SNAPSHOT) {
                file.verify(backup)?;
            }
        }
    }
    Ok(())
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

    fn verify(self, backup: &Backup) -> Result<(), BackupError> {
        let expected = match &backup.snapshot {
            Some(snapshot) => snapshot.sha256.clone(),
            None => {
                return Err(BackupError::Senseless(
                    "a snapshot that no note names".into(),
                ));
            }
        };
        let seen = facts::hex(&self.digest.finalize());
        let own = facts::hex(&self.end);
        if seen == expected && own == expected {
            Ok(())
        } else {
            Err(BackupError::Snapshot { expected, seen })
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

/// The content of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupContents {
    /// The entries, in the order of the archive.
    pub entries: Vec<Entry>,
    /// Size in bytes and hash (hex) of etcd's snapshot. The hash matches both the one at its end and the one in the host's record.
    pub snapshot: Option<(u64, String)>,
}

/// Reads a decrypted backup of a conversion completely, so that the result describes a complete backup. If `into` is set, extracts it to a new folder with
/// that path.
///
/// # Errors
/// See [`BackupError`]. The files that were extracted until then are useless.
pub fn read_backup(opened: impl Read, into: Option<&Path>) -> Result<BackupContents, BackupError> {
    if let Some(folder) = into {
        fs::DirBuilder::new()
            .mode(0o700)
            .create(folder)
            .map_err(FileError::new("make the folder", folder))?;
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
            path: shown::line(&path.to_string_lossy()),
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
                    durable::write(&folder.join(NOTE), &text, 0o600)?;
                }
                note = Some(
                    serde_json::from_slice::<Backup>(&text)
                        .map_err(|err| BackupError::Senseless(shown::line(&err.to_string())))?,
                );
                continue;
            }
            match into {
                Some(folder) => {
                    use std::os::unix::fs::OpenOptionsExt as _;
                    let path = folder.join(SNAPSHOT);
                    let mut file = fs::OpenOptions::new()
                        .write(true)
                        .create_new(true)
                        .mode(0o600)
                        .open(&path)
                        .map_err(FileError::new("make", &path))?;
                    io::copy(&mut from, &mut file).map_err(BackupError::Stream)?;
                    file.sync_all().map_err(FileError::new("sync", &path))?;
                }
                None => drop(io::copy(&mut from, &mut io::sink()).map_err(BackupError::Stream)?),
            }
            let Summed { digest, end, .. } = from;
            snapshot = Some((bytes, facts::hex(&digest.finalize()), facts::hex(&end)));
        } else if let Some(folder) = into {
            let inside = entry.unpack_in(folder).map_err(BackupError::Stream)?;
            if !inside {
                return Err(BackupError::Senseless(format!(
                    "`{}` is outside the archive",
                    shown::line(&path.to_string_lossy())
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
                "a snapshot that no note names".into(),
            ));
        }
    };
    Ok(BackupContents { entries, snapshot })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

    use quorate_backup::keys::Identities;

    use super::*;
    use crate::testing::{self, Machine};

    fn open(
        sealed: &[u8],
        file: &Path,
        text: &str,
        into: Option<&Path>,
    ) -> Result<BackupContents, BackupError> {
        read_backup(Identities::parse(file, text)?.decrypt(sealed)?, into)
    }

    fn snapshot() -> (Vec<u8>, String) {
        // Longer than a part, and than a chunk of age.
        let data = vec![7u8; 600 << 10];
        let sum = Sha256::digest(&data);
        ([data.as_slice(), &sum].concat(), facts::hex(&sum))
    }

    fn kept_master() -> Machine {
        let machine = testing::machine();
        let (bytes, sha256) = snapshot();
        machine.write("/var/lib/quorate/conversion/etcd.snapshot", &bytes);
        machine.write(
            "/var/lib/quorate/conversion/files/etc/kubernetes/pki/ca.key",
            "very secret",
        );
        symlink(
            "pki/ca.key",
            machine
                .paths
                .at("/var/lib/quorate/conversion/files/etc/kubernetes/link"),
        )
        .unwrap();
        let key = machine
            .paths
            .at("/var/lib/quorate/conversion/files/etc/kubernetes/pki/ca.key");
        fs::set_permissions(key, fs::Permissions::from_mode(0o600)).unwrap();
        let note = format!(
            r#"{{"snapshot":{{"bytes":{},"sha256":"{sha256}"}},"kubeconfigs":{{}},"serving":null,"objects":null}}"#,
            bytes.len()
        );
        machine.write("/var/lib/quorate/conversion/backup.json", &note);
        machine
    }

    /// The sealed bytes of a complete stream of parts.
    fn joined(mut stream: &[u8]) -> Option<Vec<u8>> {
        let mut sealed = Vec::new();
        loop {
            let (length, rest) = stream.split_at_checked(4)?;
            let length = u32::from_be_bytes(length.try_into().ok()?);
            assert!(length <= BACKUP_PART_BYTES_MAX);
            if length == 0 {
                let (bytes, digest) = rest.split_at_checked(8)?;
                assert_eq!(bytes, (sealed.len() as u64).to_be_bytes());
                assert_eq!(digest, Sha256::digest(&sealed).as_slice());
                return Some(sealed);
            }
            let (part, rest) = rest.split_at_checked(length as usize)?;
            sealed.extend_from_slice(part);
            stream = rest;
        }
    }

    fn identity() -> (String, String) {
        let (text, recipient) = Identities::generate();
        (text.to_string(), recipient)
    }

    #[test]
    fn it_leaves_sealed_and_can_be_opened_and_unpacked() {
        let machine = kept_master();
        let (text, recipient) = identity();
        let file = Path::new("key");
        assert_eq!(
            Identities::parse(file, &text).unwrap().recipients(),
            [recipient.as_str()]
        );
        let mut stream = Vec::new();
        send_backup(&machine.paths, &[recipient], &mut stream).unwrap();
        let sealed = joined(&stream).unwrap();
        let offer = offer(&machine.paths).unwrap().unwrap();
        assert_eq!(offer.bytes, sealed.len() as u64);
        assert!(sealed.starts_with(b"age-encryption.org/v1\n"));
        let secret = b"very secret";
        assert!(!stream.windows(secret.len()).any(|window| window == secret));

        let contents = open(sealed.as_slice(), file, &text, None).unwrap();
        let (bytes, sha256) = snapshot();
        assert_eq!(contents.snapshot, Some((bytes.len() as u64, sha256)));
        let names: Vec<&str> = contents
            .entries
            .iter()
            .map(|entry| entry.path.as_str())
            .collect();
        assert!(
            names.contains(&"files/etc/kubernetes/pki/ca.key"),
            "{names:?}"
        );
        assert!(!names.contains(&OFFER), "{names:?}");

        let folder = tempfile::tempdir().unwrap();
        let into = folder.path().join("opened");
        open(sealed.as_slice(), file, &text, Some(&into)).unwrap();
        assert_eq!(fs::read(into.join("etcd.snapshot")).unwrap(), bytes);
        let key = into.join("files/etc/kubernetes/pki/ca.key");
        assert_eq!(fs::read(&key).unwrap(), secret);
        assert_eq!(fs::metadata(&key).unwrap().mode() & 0o777, 0o600);
        assert!(into.join("files/etc/kubernetes/link").is_symlink());
        assert_eq!(fs::metadata(&into).unwrap().mode() & 0o777, 0o700);
        let again = open(sealed.as_slice(), file, &text, Some(&into));
        assert!(again.is_err(), "written over what is there");
    }

    #[test]
    fn only_a_recipient_opens_it_and_damage_is_told() {
        let machine = kept_master();
        let (text, recipient) = identity();
        let (other, second) = identity();
        let file = Path::new("key");
        let mut stream = Vec::new();
        send_backup(&machine.paths, &[recipient, second], &mut stream).unwrap();
        let sealed = joined(&stream).unwrap();
        for one in [&text, &other] {
            open(sealed.as_slice(), file, one, None).unwrap();
        }
        let stranger = open(sealed.as_slice(), file, &identity().0, None);
        assert!(matches!(
            stranger,
            Err(BackupError::Key(KeyError::Decrypt(_)))
        ));
        let nobody = open(sealed.as_slice(), file, "# nothing\n", None);
        assert!(matches!(
            nobody,
            Err(BackupError::Key(KeyError::Identity(_)))
        ));
        let cut = &sealed[..sealed.len() - 1];
        assert!(open(cut, file, &text, None).is_err());
        // Without the check, the library would search minutes for the end of this header.
        let endless = [
            b"age-encryption.org/v1\n-> X25519 ".as_slice(),
            &[b'A'; 60_000],
        ]
        .concat();
        let endless = open(endless.as_slice(), file, &text, None);
        assert!(matches!(
            endless,
            Err(BackupError::Key(KeyError::Decrypt(_)))
        ));
        let mut flipped = sealed.clone();
        flipped[300 << 10] ^= 1;
        assert!(open(flipped.as_slice(), file, &text, None).is_err());
        let no_age = open(&b"hello"[..], file, &text, None);
        assert!(matches!(
            no_age,
            Err(BackupError::Key(KeyError::Decrypt(_)))
        ));
    }

    #[test]
    fn a_damaged_snapshot_has_no_end() {
        let machine = kept_master();
        let (mut bytes, _) = snapshot();
        bytes[5] ^= 1;
        machine.write("/var/lib/quorate/conversion/etcd.snapshot", &bytes);
        let mut stream = Vec::new();
        let sent = send_backup(&machine.paths, &[identity().1], &mut stream);
        assert!(matches!(sent, Err(BackupError::Snapshot { .. })));
        assert!(joined(&stream).is_none());
        assert_eq!(offer(&machine.paths).unwrap(), None);
    }

    #[test]
    fn nothing_is_sent_of_what_was_not_kept_or_to_nobody() {
        let mut stream = Vec::new();
        let sent = send_backup(&testing::machine().paths, &[identity().1], &mut stream);
        assert!(matches!(sent, Err(BackupError::Nothing)));
        let machine = kept_master();
        let sent = send_backup(&machine.paths, &["age1\u{1b}".into()], &mut stream);
        assert!(matches!(
            sent,
            Err(BackupError::Key(KeyError::Recipient(_)))
        ));
        let sent = send_backup(&machine.paths, &[], &mut stream);
        assert!(matches!(sent, Err(BackupError::Key(KeyError::Encrypt(_)))));
        assert!(stream.is_empty());
        keys::recipient("age1nothing").unwrap_err();
    }
}
