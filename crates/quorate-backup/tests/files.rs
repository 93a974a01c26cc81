//! Archives open with the content that was written, or not at all. Retention keeps intact archives.

use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    io::{self, Write as _},
    num::NonZeroU16,
    ops::Range,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
};

use quorate_backup::{
    Hashed,
    archive::{self, ArchiveError, Contents},
    authority,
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

/// Two certificates of one new key, with different serial numbers.
fn signed_twice() -> [String; 2] {
    let key = rcgen::KeyPair::generate().unwrap();
    [1u64, 2].map(|serial| {
        let mut certificate = rcgen::CertificateParams::default();
        certificate.serial_number = Some(serial.into());
        certificate.self_signed(&key).unwrap().pem()
    })
}

/// The digests in [`description`] stand for those of whole certificates, which earlier releases have recorded.
#[test]
fn a_backup_from_before_a_renewal_belongs_to_the_re_signed_cas() {
    let sets = BTreeMap::from(authority::PUBLIC.map(|name| (name, signed_twice())));
    let folder = tempfile::tempdir().unwrap();
    let snapshot = folder.path().join("snapshot");
    fs::write(&snapshot, [0; 4128]).unwrap();
    let mut files = BTreeMap::from([(archive::SNAPSHOT.to_owned(), snapshot)]);
    for (name, [before, _]) in &sets {
        let path = folder.path().join(name.replace('/', "-"));
        fs::write(&path, before).unwrap();
        files.insert(format!("files/etc/kubernetes/pki/{name}"), path);
    }
    let mut out = Vec::new();
    archive::write(&mut out, &description(), &files).unwrap();

    let mut contents = archive::read(out.as_slice(), None).unwrap();
    authority::identify(&mut contents.description, &contents.authority_files);
    let renewed = |name: &str| Some(sets[name][1].as_bytes());
    let identified = contents.description;
    assert_eq!(identified.authority, authority::of_set(renewed));
    assert_eq!(
        identified.cluster_ca,
        renewed("ca.crt").and_then(authority::of_file)
    );

    let [foreign, _] = signed_twice();
    for replaced in authority::PUBLIC {
        let other = authority::of_set(|name| {
            let own = (name != replaced).then(|| renewed(name)).flatten();
            own.or(Some(foreign.as_bytes()))
        });
        assert_ne!(identified.authority, other, "{replaced}");
    }
}

/// Where a tar file has the content of its files.
fn content_ranges(tar: &[u8]) -> Vec<Range<usize>> {
    let (mut archive, mut ranges) = (tar::Archive::new(tar), Vec::new());
    for entry in archive.entries().unwrap() {
        let entry = entry.unwrap();
        let start = entry.raw_file_position() as usize;
        ranges.push(start..start + entry.size() as usize);
    }
    ranges
}

/// The kind of [`mutate_plaintext`] that raises the format.
const NEWER_FORMAT: usize = 5;

/// Changes an archive in one of six ways. None changes only padding, which a reader may ignore.
fn mutate_plaintext(plain: &[u8], kind: usize, random: usize, bit: u8) -> Vec<u8> {
    let mut tar = zstd::decode_all(plain).unwrap();
    let files = content_ranges(&tar);
    let (file, within) = (&files[random % files.len()], random / files.len());
    match kind {
        0 => return plain[..random % plain.len()].to_vec(),
        1 => {
            let flipped = |at: usize| {
                let mut bytes = plain.to_vec();
                bytes[at % plain.len()] ^= bit;
                bytes
            };
            let is_harmless = |bytes: &[u8]| {
                zstd::decode_all(bytes).is_ok_and(|other| {
                    let mut files = files.iter();
                    files.all(|file| other.get(file.clone()) == tar.get(file.clone()))
                })
            };
            let mut candidates = (random..random + plain.len()).map(flipped);
            return candidates.find(|bytes| !is_harmless(bytes)).unwrap();
        }
        2 => tar.truncate(random % files.last().unwrap().end),
        3 => tar[file.start + within % file.len()] ^= bit,
        // A header has 512 bytes, and begins with a name of at least ten.
        4 => tar[file.start - 512 + within % 10] ^= bit,
        _ => {
            let format = b"\"format\": 2";
            let at = tar.windows(format.len()).position(|bytes| bytes == format);
            tar[at.unwrap() + format.len() - 1] = b'3' + (random % 7) as u8;
        }
    }
    zstd::encode_all(tar.as_slice(), 1).unwrap()
}

/// age rejects the 1,250 mutations of the ciphertext. The other 750 are encrypted correctly, so that the archive's own checks have to find them.
#[test]
fn no_mutation_of_an_archive_is_accepted() {
    let (text, recipient) = Identities::generate();
    let identities = Identities::parse(Path::new("key"), &text).unwrap();
    let recipients = [recipient];
    let encrypt = |bytes: &[u8]| {
        let mut writer = keys::encrypt(&recipients, Vec::new()).unwrap();
        writer.write_all(bytes).unwrap();
        writer.finish().unwrap()
    };
    let open = |bytes: &[u8]| -> Result<Contents, Box<dyn Error>> {
        Ok(archive::read(identities.decrypt(bytes)?, None)?)
    };
    let plain = plain();
    let original = encrypt(&plain);
    open(&original).unwrap();
    // Compressing it again is no damage by itself.
    let tar = zstd::decode_all(plain.as_slice()).unwrap();
    open(&encrypt(&zstd::encode_all(tar.as_slice(), 1).unwrap())).unwrap();
    let mut seed = 1u64;
    for round in 0..2000usize {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let (random, bit) = ((seed >> 33) as usize, 1u8 << (round / 16 % 8));
        let (kind, at) = (round % 16, random % original.len());
        let mut bytes = original.clone();
        match kind {
            0..6 => bytes = encrypt(&mutate_plaintext(&plain, kind, random, bit)),
            6 | 7 => bytes[at] ^= bit,
            8 | 9 => bytes.truncate(at),
            10 | 11 => bytes.insert(at, 0),
            12 | 13 => drop(bytes.remove(at)),
            _ => bytes.extend_from_slice(&original[at..]),
        }
        let Err(error) = open(&bytes) else {
            panic!("round {round} of kind {kind} is accepted");
        };
        if kind == NEWER_FORMAT {
            assert!(error.to_string().contains("install a newer"), "{error}");
        }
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
    let future = add("demo", 9000);
    let expired = store
        .expired(NonZeroU16::MIN, damaged.summary.created_s)
        .unwrap();
    assert_eq!(expired, [oldest]);
    store.delete(&expired[0]).unwrap();
    assert_eq!(store.list().unwrap(), [future, damaged, intact]);
    assert!(store.path(&other.summary).exists());
    assert_eq!(store.conversions().unwrap(), [conversion]);
}
