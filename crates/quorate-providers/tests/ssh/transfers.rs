//! Transfers of files: the binary and bundles to a host, and backups from it.

use std::{collections::BTreeMap, path::Path, time::Instant};

use quorate_base::sha256::Sha256;
use quorate_exec::HostError;
use quorate_plan::{HostState, state};
use quorate_providers::{Backups, NodeBinaries, NodeBinary, SshAccess};

use crate::{Rig, known, node, own_program, serve, why};

pub async fn backup() {
    let step = || {
        HostState::BackupOffHost(state::BackupOffHost {
            node: quorate_plan::kubeadm::Peer {
                name: node(),
                address: [10, 0, 0, 1].into(),
            },
        })
    };
    let folder = tempfile::tempdir().expect("a directory");
    let into = folder.path().join("made/for it");
    for (recipient, whole) in [("age1cut", false), ("age1whole", true)] {
        let rig = Rig::with(|_, settings| {
            settings.backups = Some(Backups {
                folder: into.clone(),
                recipients: std::sync::Arc::new(move || Ok(vec![recipient.to_owned()])),
            });
        });
        known(rig.report().await);
        let (end, lines) = rig.ensure(step()).await;
        let names = || -> Vec<String> {
            let entries = std::fs::read_dir(&into).expect("it was made");
            let names = entries.map(|entry| entry.expect("it can be read").file_name());
            names
                .map(|name| name.into_string().expect("UTF-8"))
                .collect()
        };
        let there: Vec<String> = names()
            .into_iter()
            .filter(|name| name.ends_with(".age"))
            .collect();
        if whole {
            // The receipt has one recipient and the size of the backup.
            assert_eq!(end.expect("made"), 1 + serve::BACKUP.len());
            let [name] = there.as_slice() else {
                panic!("{there:?}");
            };
            let file = into.join(name);
            assert_eq!(std::fs::read(&file).expect("there"), serve::BACKUP);
            use std::os::unix::fs::PermissionsExt as _;
            let mode = |path: &Path| {
                let meta = std::fs::metadata(path).expect("there");
                meta.permissions().mode() & 0o777
            };
            assert_eq!((mode(&file), mode(&into)), (0o600, 0o700));
            assert_eq!(names().len(), 1, "nothing of the attempt before is left");
            assert!(lines.iter().any(|line| line.contains(name)), "{lines:?}");
        } else {
            let Err(HostError::Failed { error, .. }) = end else {
                panic!("{end:?}");
            };
            assert!(error.contains("the disk is broken"), "{error}");
            assert!(there.is_empty(), "{there:?}");
        }
        rig.end().await;
    }
}

pub async fn brought_once() {
    let rig = Rig::new();
    let binary = NodeBinary::open(&own_program()).expect("this program");
    let there = rig.on_host(&format!("/var/lib/quorate/bin/quorate-{}", binary.hash()));
    assert!(!there.exists());
    for (node, end) in rig.hosts.connect().await {
        end.unwrap_or_else(|failure| panic!("{node}: {failure}"));
    }
    use std::os::unix::fs::MetadataExt as _;
    let first = std::fs::metadata(&there).expect("it was brought");
    assert_eq!(
        (first.len(), first.mode() & 0o7777),
        (binary.bytes(), 0o755)
    );
    rig.hosts.close(true).await;
    let cold = Instant::now();
    known(rig.report().await);
    let cold = cold.elapsed();
    rig.hosts.close(false).await;
    let warm = Instant::now();
    known(rig.report().await);
    let warm = warm.elapsed();
    let again = Instant::now();
    known(rig.report().await);
    println!(
        "  report: {} ms with a new connection, {} ms over a shared one, {} ms over an open channel",
        cold.as_millis(),
        warm.as_millis(),
        again.elapsed().as_millis()
    );
    let second = std::fs::metadata(&there).expect("it is there");
    assert_eq!(
        (first.ino(), first.mtime_nsec()),
        (second.ino(), second.mtime_nsec())
    );
    let names: Vec<_> = std::fs::read_dir(there.parent().expect("a directory"))
        .expect("read")
        .flatten()
        .collect();
    assert_eq!(names.len(), 1, "{names:?}");
    rig.end().await;
}

/// The same program, with a header for another processor.
fn for_arm(access: &SshAccess) -> NodeBinary {
    let other = access.known_hosts[0].with_file_name("arm");
    let mut bytes = std::fs::read(own_program()).expect("read");
    bytes[18..20].copy_from_slice(&183u16.to_le_bytes());
    std::fs::write(&other, bytes).expect("written");
    NodeBinary::open(&other).expect("an ELF file")
}

pub async fn two_machines() {
    let own = NodeBinary::open(&own_program()).expect("this program");
    let rig = Rig::with(|access, settings| {
        settings.binaries = NodeBinaries::new(vec![for_arm(access), own.clone()]).expect("two");
    });
    rig.report().await.get().expect("it answers");
    let names = std::fs::read_dir(rig.on_host("/var/lib/quorate/bin")).expect("read");
    assert_eq!(
        Vec::from_iter(names.flatten().map(|file| file.file_name())),
        [format!("quorate-{}", own.hash()).as_str()]
    );
    rig.end().await;
}

pub async fn other_machine() {
    let rig = Rig::with(|access, settings| settings.binaries = for_arm(access).into());
    let why = why(rig.report().await);
    assert!(
        why.contains(
            "it is a Linux x86_64 machine, and the program for hosts is built for Linux aarch64"
        ),
        "{why}"
    );
    assert!(
        !rig.on_host("/var/lib/quorate").exists(),
        "nothing was written"
    );
    rig.end().await;
}

fn hex(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

fn make_bundle(dir: &Path) -> String {
    let large = vec![7; 3 << 20];
    let files: BTreeMap<&str, &[u8]> = [
        ("bin/kubelet", large.as_slice()),
        ("bin/kubeadm", b"kubeadm"),
        ("images/etcd.tar", b"tar"),
    ]
    .into();
    let mut entries = Vec::new();
    for (path, bytes) in files {
        let full = dir.join(path);
        std::fs::create_dir_all(full.parent().expect("a directory")).expect("made");
        std::fs::write(&full, bytes).expect("written");
        entries.push(
            serde_json::json!({"path": path, "size": bytes.len(), "sha256": hex(bytes), "role": "binary"}),
        );
    }
    use std::os::unix::fs::PermissionsExt as _;
    let executable = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(dir.join("bin/kubelet"), executable).expect("changed");
    let manifest = serde_json::json!({"format": 1, "files": entries}).to_string();
    std::fs::write(dir.join("manifest.json"), &manifest).expect("written");
    hex(manifest.as_bytes())
}

pub async fn bundle() {
    let rig = Rig::with(|_, settings| {
        let dir = settings.control.dir.with_file_name("bundle");
        settings.bundle = Some(dir);
    });
    let dir = rig.dir.path().join("bundle");
    let id = make_bundle(&dir);
    let deliver = || rig.ensure(HostState::Bundle(state::Bundle { id: id.clone() }));
    let (end, _) = deliver().await;
    assert_eq!(end.expect("delivered"), 1);
    let there = rig.on_host(&format!("/var/lib/quorate/bundles/{id}.partial"));
    use std::os::unix::fs::MetadataExt as _;
    let look = |path: &str| {
        let metadata = std::fs::metadata(there.join(path)).expect(path);
        (metadata.ino(), metadata.len(), metadata.mode() & 0o777)
    };
    let kubelet = look("bin/kubelet");
    assert_eq!((kubelet.1, kubelet.2), (3 << 20, 0o755));
    assert_eq!(look("bin/kubeadm").2, 0o644);
    // One file is missing and one is damaged but has the right length. Only these two are sent again.
    std::fs::remove_file(there.join("images/etcd.tar")).expect("removed");
    std::fs::write(there.join("bin/kubeadm"), "kubeadX").expect("written");
    let (end, _) = deliver().await;
    assert!(end.is_ok(), "{end:?}");
    assert_eq!(look("bin/kubelet"), kubelet, "left alone");
    assert_eq!(
        std::fs::read_to_string(there.join("bin/kubeadm")).expect("read"),
        "kubeadm"
    );
    assert_eq!(look("images/etcd.tar").1, 3);
    // A file that differs from the manifest is not sent.
    std::fs::write(dir.join("bin/kubeadm"), "other").expect("written");
    let (end, _) = deliver().await;
    let error = end.expect_err("refused here").to_string();
    assert!(error.contains("does not match the manifest"), "{error}");
    rig.end().await;
}
