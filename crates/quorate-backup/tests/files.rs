//! Archives open with the content that was written, or not at all. Retention keeps intact archives.

use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    io::{self, Write as _},
    num::NonZeroU16,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
};

use quorate_backup::{
    Hashed,
    archive::{self, ArchiveError, Contents},
    keys::{self, Identities},
    store::{self, Record, Store},
};
use quorate_plan::backup::BackupDescription;
use serde_json::json;

const KEY: &str = "files/etc/kubernetes/pki/ca.key";

/// The keys of format 2, which every later version has to read.
fn description() -> BackupDescription {
    serde_json::from_value(json!({
        "cluster": "demo", "node": "cp-1", "createdS": 1_800_000_000, "revision": 700, "keys": 300,
        "snapshotBytes": 4128, "snapshotSha256": "ab".repeat(32),
        "kubeadm": { "kubernetes": "1.35.4", "endpoint": "api.demo.test:6443", "adopted": null },
        "etcdVersion": "3.6.16", "members": ["cp-1"], "authority": "a", "clusterCa": "c",
        "addresses": ["10.0.0.11"], "manifests": {}, "images": [],
    }))
    .unwrap()
}

fn plain() -> Vec<u8> {
    let folder = tempfile::tempdir().unwrap();
    let (snapshot, key) = (folder.path().join("s"), folder.path().join("k"));
    let pages: Vec<u8> = (0..4128u32).map(|n| (n * n / 7) as u8).collect();
    fs::write(&snapshot, pages).unwrap();
    fs::write(&key, "private").unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    let files = BTreeMap::from([
        (archive::SNAPSHOT.to_owned(), snapshot),
        (KEY.to_owned(), key),
    ]);
    let mut out = Vec::new();
    archive::write(&mut out, &description(), &files).unwrap();
    out
}

#[test]
fn an_extracted_archive_passes_sha256sum() {
    let folder = tempfile::tempdir().unwrap();
    let into = folder.path().join("new");
    let contents = archive::read(plain().as_slice(), Some(&into)).unwrap();
    assert_eq!(contents.description, description());
    assert_eq!(fs::read_to_string(into.join(KEY)).unwrap(), "private");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&into), mode(&into.join(KEY))), (0o700, 0o600));
    let checked = Command::new("sha256sum")
        .args(["--check", "--strict", "--quiet", "SHA256SUMS"])
        .current_dir(&into)
        .status();
    assert!(checked.unwrap().success());
    let again = archive::read(plain().as_slice(), Some(&into));
    assert!(matches!(again, Err(ArchiveError::Write(..))));
}

#[test]
fn no_mutation_of_an_archive_is_accepted() {
    let (text, recipient) = Identities::generate();
    let identities = Identities::parse(Path::new("key"), &text).unwrap();
    let mut writer = keys::encrypt(&[recipient], Vec::new()).unwrap();
    writer.write_all(&plain()).unwrap();
    let original = writer.finish().unwrap();
    let open = |bytes: &[u8]| -> Result<Contents, Box<dyn Error>> {
        Ok(archive::read(identities.decrypt(bytes)?, None)?)
    };
    open(&original).unwrap();
    let mut seed = 1u64;
    for round in 0..2000 {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let at = (seed >> 33) as usize % original.len();
        let mut bytes = original.clone();
        match round % 5 {
            0 => bytes[at] ^= 1 << (round % 8),
            1 => bytes.truncate(at),
            2 => bytes.insert(at, 0),
            3 => drop(bytes.remove(at)),
            _ => bytes.extend_from_slice(&original[at..]),
        }
        assert!(open(&bytes).is_err(), "round {round}, byte {at}");
    }
}

/// Reads the archive after a text in its tar file was replaced.
fn read_edited(old: &str, new: &str) -> String {
    let mut tar = zstd::decode_all(plain().as_slice()).unwrap();
    let at = tar
        .windows(old.len())
        .position(|bytes| bytes == old.as_bytes())
        .unwrap();
    tar[at..at + old.len()].copy_from_slice(new.as_bytes());
    let edited = zstd::encode_all(tar.as_slice(), 1).unwrap();
    archive::read(edited.as_slice(), None)
        .unwrap_err()
        .to_string()
}

#[test]
fn errors_name_their_cause() {
    assert!(read_edited("private", "changed").contains("checksums"));
    assert!(read_edited("\"format\": 2", "\"format\": 3").contains("it has format 3"));
    assert!(read_edited("\"abab", "\"../b").contains("`backup.json` is invalid"));
    let (identity, _) = Identities::generate();
    let private = identity.lines().last().unwrap();
    let error = keys::recipient(private).unwrap_err().to_string();
    assert!(!error.contains(private), "a private key is never repeated");
}

#[test]
fn nothing_is_extracted_outside_the_folder() {
    for (name, kind) in [
        ("../outside", tar::EntryType::Regular),
        ("link", tar::EntryType::Symlink),
    ] {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(kind);
        header.set_size(0);
        header.set_cksum();
        let bytes = zstd::encode_all(header.as_bytes().as_slice(), 1).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let read = archive::read(bytes.as_slice(), Some(&folder.path().join("new")));
        assert!(matches!(read, Err(ArchiveError::Damaged(_))), "{read:?}");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}

#[test]
fn retention_counts_intact_archives_of_one_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store {
        folder: folder.path().to_owned(),
        cluster: "demo".parse().unwrap(),
    };
    let add = |cluster: &str, hour: u64| {
        let mut summary = description().summary;
        summary.cluster = cluster.parse().unwrap();
        summary.created_s += hour * 3600;
        let mut hashed = Hashed::new(io::sink());
        hashed.write_all(b"archive").unwrap();
        let (bytes, sha256) = hashed.sum();
        let record = Record {
            summary,
            bytes,
            sha256,
        };
        let partial = folder.path().join("partial");
        fs::write(&partial, "archive").unwrap();
        store.add(&partial, &record).unwrap();
        record
    };
    let other = add("other", 0);
    let conversion = store::conversion_name("cp-1.example.org", &other.sha256);
    for name in [&conversion, "cp-1-notes.age", "\x1b-0123456789ab.age"] {
        fs::write(folder.path().join(name), "archive").unwrap();
    }
    let [oldest, intact, damaged] = [1, 2, 3].map(|hour| add("demo", hour));
    fs::write(store.path(&damaged.summary), "arch1ve").unwrap();
    let expired = store.expired(NonZeroU16::MIN).unwrap();
    assert_eq!(expired, [oldest]);
    store.delete(&expired[0]).unwrap();
    assert_eq!(store.list().unwrap(), [damaged, intact]);
    assert!(store.path(&other.summary).exists());
    assert_eq!(store.conversions().unwrap(), [conversion]);
}
