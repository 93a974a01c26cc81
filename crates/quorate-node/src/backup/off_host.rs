//! Transfers the backup of a conversion from its host. [`send_backup`] runs on the host, and writes the same archive as `quorate backup create`.

use std::{collections::BTreeMap, fs, io::Write, path::PathBuf};

use quorate_backup::archive;

use crate::{
    backup::{
        parts::{Offer, Parts},
        take::{Origin, Taken},
    },
    error::ActionError,
    facts::{self, CONVERSION_BACKUP, kept},
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

/// The record of the last complete transfer. The host compares the operator's receipt with it.
const OFFER: &str = "offer.json";

/// The last complete transfer from this host.
pub(crate) fn offer(paths: &Paths) -> Result<Option<Offer>, FileError> {
    durable::read_json(&kept(paths, OFFER))
}

/// Takes a verified backup, adds the originals of the conversion, encrypts it for the recipients and writes it to `out` in parts: a length (u32, big
/// endian) and that many bytes. The end is a length of 0, the total number of bytes (u64, big endian) and their SHA-256.
///
/// # Errors
/// If no conversion has saved its originals here, the backup fails, or the connection closes. The end is missing then.
pub async fn send_backup(
    paths: &Paths,
    recipients: &[String],
    out: impl Write,
) -> Result<(), ActionError> {
    let (Some(mark), Some(_)) = (facts::mark(paths)?, facts::backup(paths)?) else {
        return Err(ActionError::new(
            "this host has no saved settings from before a conversion",
            "run `quorate convert` first",
        ));
    };
    let taken = Taken::new(
        paths,
        &mark.cluster,
        &mark.node,
        Origin::Member,
        recipients,
        &|_| {},
    );
    // It holds the lock for backups, so the offer of an earlier transfer cannot replace that of this one.
    let mut taken = Box::pin(taken).await?;
    taken.files.extend(originals(paths)?);
    durable::remove(&kept(paths, OFFER))?;
    let offer = taken.write(Parts::new(out))?.end();
    let offer = offer.map_err(FileError::new(
        "send the archive from",
        &paths.state(CONVERSION_BACKUP),
    ))?;
    Ok(durable::write_json(&kept(paths, OFFER), &offer)?)
}

/// The saved originals that other backups lack, by their names in the archive. They are outside its `files`, so a restore never installs them.
fn originals(paths: &Paths) -> Result<BTreeMap<String, PathBuf>, FileError> {
    let mut found = BTreeMap::new();
    let mut open = vec!["files".to_owned(), "objects".to_owned()];
    while let Some(name) = open.pop() {
        let path = kept(paths, &name);
        if path.is_symlink() || name == "files/etc/kubernetes" || !archive::is_valid_name(&name) {
            continue;
        }
        if path.is_dir() {
            for entry in fs::read_dir(&path).map_err(FileError::new("read", &path))? {
                let entry = entry.map_err(FileError::new("read", &path))?;
                open.push(format!("{name}/{}", entry.file_name().to_string_lossy()));
            }
        } else if path.is_file() {
            found.insert(format!("{CONVERSION_BACKUP}/{name}"), path);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink},
        path::Path,
    };

    use quorate_backup::{
        archive::SNAPSHOT,
        format_1::{BackupError, read_backup},
        keys::{self, Identities, KeyError},
    };
    use quorate_base::sha256::Sha256;
    use quorate_plan::protocol::wire::BACKUP_PART_BYTES_MAX;

    use super::*;
    use crate::{
        facts::NOTE,
        testing::{self, Machine},
    };

    fn snapshot() -> (Vec<u8>, String) {
        // Longer than a part, and than a chunk of age.
        let data = vec![7u8; 600 << 10];
        let sum = Sha256::digest(&data);
        ([data.as_slice(), &sum].concat(), facts::hex(&sum))
    }

    fn backed_up_node() -> Machine {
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
                assert_eq!(digest, &*Sha256::digest(&sealed));
                return Some(sealed);
            }
            let (part, rest) = rest.split_at_checked(length as usize)?;
            sealed.extend_from_slice(part);
            stream = rest;
        }
    }

    /// The archive of format 1, before its encryption.
    fn format_1(machine: &Machine) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        archive.follow_symlinks(false);
        let path = |name: &str| kept(&machine.paths, name);
        for name in [NOTE, SNAPSHOT] {
            archive.append_path_with_name(path(name), name).unwrap();
        }
        archive.append_dir_all("files", path("files")).unwrap();
        archive.into_inner().unwrap()
    }

    #[test]
    fn format_1_is_opened_and_unpacked() {
        let plain = format_1(&backed_up_node());
        let contents = read_backup(plain.as_slice(), None).unwrap();
        let (bytes, sha256) = snapshot();
        assert_eq!(contents.snapshot, Some((bytes.len() as u64, sha256)));

        let folder = tempfile::tempdir().unwrap();
        let into = folder.path().join("opened");
        read_backup(plain.as_slice(), Some(&into)).unwrap();
        assert_eq!(fs::read(into.join("etcd.snapshot")).unwrap(), bytes);
        let key = into.join("files/etc/kubernetes/pki/ca.key");
        assert_eq!(fs::read(&key).unwrap(), b"very secret");
        assert_eq!(fs::metadata(&key).unwrap().mode() & 0o777, 0o600);
        assert!(into.join("files/etc/kubernetes/link").is_symlink());
        assert_eq!(fs::metadata(&into).unwrap().mode() & 0o777, 0o700);
        let again = read_backup(plain.as_slice(), Some(&into));
        assert!(again.is_err(), "written over what is there");
    }

    #[test]
    fn a_damaged_snapshot_in_format_1_is_refused() {
        let machine = backed_up_node();
        let (mut bytes, _) = snapshot();
        bytes[5] ^= 1;
        machine.write("/var/lib/quorate/conversion/etcd.snapshot", &bytes);
        let read = read_backup(format_1(&machine).as_slice(), None);
        assert!(matches!(read, Err(BackupError::Snapshot { .. })));
    }

    #[test]
    fn only_recipients_open_the_parts_and_damage_is_reported() {
        let [one, other, outsider] = [(); 3].map(|()| Identities::generate());
        let parse = |text: &str| Identities::parse(Path::new("key"), text);
        let mut stream = Vec::new();
        let recipients = [one.1.clone(), other.1.clone()];
        let mut out = keys::encrypt(&recipients, Parts::new(&mut stream)).unwrap();
        out.write_all(&format_1(&backed_up_node())).unwrap();
        let offer = out.finish().unwrap().end().unwrap();
        let sealed = joined(&stream).unwrap();
        assert_eq!(offer.bytes, sealed.len() as u64);

        for (text, _) in [&one, &other] {
            let identities = parse(text).unwrap();
            let read = |bytes: &[u8]| read_backup(identities.decrypt(bytes).unwrap(), None);
            read(&sealed).unwrap();
            read(&sealed[..sealed.len() - 1]).unwrap_err();
            let mut flipped = sealed.clone();
            flipped[300 << 10] ^= 1;
            read(&flipped).unwrap_err();
        }
        // Without the check, the library would search minutes for the end of this header.
        let endless = [
            b"age-encryption.org/v1\n-> X25519 ".as_slice(),
            &[b'A'; 60_000],
        ]
        .concat();
        let outsider = parse(&outsider.0).unwrap();
        for bytes in [sealed.as_slice(), endless.as_slice(), b"hello".as_slice()] {
            assert!(matches!(outsider.decrypt(bytes), Err(KeyError::Decrypt(_))));
        }
        assert!(matches!(parse("# nothing\n"), Err(KeyError::Identity(_))));
        let encrypt = |to: &[String]| keys::encrypt(to, io::sink()).err();
        assert!(matches!(encrypt(&[]), Some(KeyError::Encrypt(_))));
        let invalid = encrypt(&["age1\u{1b}".into()]);
        assert!(matches!(invalid, Some(KeyError::Recipient(_))));
    }

    #[test]
    fn the_archive_gets_the_originals_that_other_backups_lack() {
        let machine = backed_up_node();
        for name in ["files/etc/hosts", "objects/kube-proxy.json", OFFER] {
            machine.write(&format!("/var/lib/quorate/conversion/{name}"), "{}");
        }
        assert_eq!(
            Vec::from_iter(originals(&machine.paths).unwrap().into_keys()),
            [
                "conversion/files/etc/hosts",
                "conversion/objects/kube-proxy.json"
            ]
        );
    }

    #[tokio::test]
    async fn nothing_is_sent_without_a_conversion() {
        let (machine, mut stream) = (testing::machine(), Vec::new());
        let sent = send_backup(&machine.paths, &[Identities::generate().1], &mut stream).await;
        assert!(sent.unwrap_err().to_string().contains("no saved settings"));
        assert!(stream.is_empty());
    }
}
