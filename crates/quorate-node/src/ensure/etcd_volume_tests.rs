//! Tests with a real block device: a loop device over a file, in a separate mount namespace. A script replaces systemd.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::PathBuf,
    process::{Command as Process, Stdio},
};

use quorate_plan::{Claim, NodeName, Observation, Seen, observation::Look};

use super::*;
use crate::{
    ensure::Progress,
    seal::Identity,
    system::command::Tools,
    testing::{self, Machine},
};

const DEVICE: &str = "/dev/disk/by-id/etcd";

/// Reads the mount units like systemd, below the test's root, and records its arguments.
const SYSTEMCTL: &str = r#"#!/bin/sh
root=$(dirname "$(dirname "$0")")
units=$root/etc/systemd/system
echo "$*" >> "$root/asked"
verb=$1
shift
value() { sed -n "s/^$1=//p" "$units/$2"; }
for unit in "$@"; do
  case $verb in
  start)
    where=$root$(value Where "$unit")
    mountpoint -q "$where" && continue
    mkdir -p "$where"
    what=$(value What "$unit")
    # Without udev nobody makes links by UUID.
    case $what in /dev/disk/by-uuid/*) what=/dev/disk/by-id/etcd ;; esac
    mount -t "$(value Type "$unit")" -o "$(value Options "$unit")" "$(readlink -f "$root$what")" "$where" || exit 1 ;;
  stop) umount "$root$(value Where "$unit")" || exit 1 ;;
  enable)
    mkdir -p "$units/multi-user.target.wants"
    ln -sf "../$unit" "$units/multi-user.target.wants/$unit" ;;
  esac
done
"#;

/// See [`testing::in_namespace`].
fn is_inside(test: &str) -> bool {
    testing::in_namespace(&format!("ensure::etcd_volume::tests::{test}"))
}

/// A host with a disk for etcd.
struct Host {
    machine: Machine,
    tools: Tools,
    /// The device is detached when this value is dropped.
    device: PathBuf,
    _folder: tempfile::TempDir,
}

impl Drop for Host {
    fn drop(&mut self) {
        for place in [facts::ETCD_DATA, TOP] {
            let _ = Process::new("umount")
                .arg(self.machine.paths.at(place))
                .stderr(Stdio::null())
                .status();
        }
        let _ = Process::new("losetup").arg("-d").arg(&self.device).status();
    }
}

impl Host {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let image = folder.path().join("disk");
        fs::File::create(&image).unwrap().set_len(64 << 20).unwrap();
        let out = Process::new("losetup")
            .args(["--find", "--show"])
            .arg(&image)
            .output()
            .unwrap();
        assert!(
            out.status.success(),
            "{}",
            String::from_utf8_lossy(&out.stderr)
        );
        let device = PathBuf::from(String::from_utf8(out.stdout).unwrap().trim());
        let mut host = Self {
            machine: testing::machine(),
            tools: Tools::default(),
            device,
            _folder: folder,
        };
        host.fit();
        host
    }

    /// Adds the disk and the tools to the machine.
    fn fit(&mut self) {
        let link = self.machine.paths.at(DEVICE);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        symlink(&self.device, link).unwrap();
        self.machine.write("/bin/systemctl", SYSTEMCTL);
        let bin = self.machine.paths.at("/bin");
        fs::set_permissions(bin.join("systemctl"), fs::Permissions::from_mode(0o755)).unwrap();
        self.tools.first = Some(bin);
        self.belongs_to("demo", "cp-1");
    }

    fn belongs_to(&self, cluster: &str, node: &str) {
        let mark =
            format!("{{\"cluster\":\"{cluster}\",\"node\":\"{node}\",\"disposable\":false}}");
        self.machine.write("/var/lib/quorate/mark.json", mark);
    }

    /// Replaces the machine by another one, which gets its disk.
    fn recreate(&mut self) {
        for place in [facts::ETCD_DATA, TOP] {
            self.run("umount", &[self.machine.paths.at(place).to_str().unwrap()]);
        }
        self.machine = testing::machine();
        self.fit();
    }

    fn run(&self, program: &str, args: &[&str]) {
        let out = Process::new(program)
            .args(args)
            .stdin(Stdio::null())
            .output()
            .unwrap();
        assert!(
            out.status.success(),
            "{program}: {}",
            String::from_utf8_lossy(&out.stderr)
        );
    }

    fn on_device(&self, program: &str, args: &[&str]) {
        let device = self.device.to_str().unwrap();
        let args: Vec<&str> = args.iter().copied().chain([device]).collect();
        self.run(program, &args);
    }

    async fn sees(&self) -> EtcdVolume {
        view(
            &self.machine.paths,
            &self.tools,
            &EtcdDevice::named(DEVICE),
            TOOL_WITHIN,
        )
        .await
        .unwrap()
    }

    /// What a host does with a request: it observes itself and executes the action.
    async fn ensure(&self) -> Result<(), ActionError> {
        let paths = &self.machine.paths;
        let node: NodeName = "cp-1".parse().unwrap();
        let device = EtcdDevice::named(DEVICE);
        let look = Look {
            compatibility: false,
            proxy_mode: false,
            cluster: "demo".parse().unwrap(),
            endpoint: None,
            dns: None,
            etcd_device: Some(device.clone()),
            conversion: None,
        };
        let mut report = facts::report(paths, &look, "00", &facts::SessionCache::default()).await;
        // The observation uses its own tools, which do not include the test's systemctl.
        report.facts.etcd_volume = Seen::now(Some(self.sees().await));
        let mut seen = Observation::default();
        seen.record(&node, Seen::now(report));
        let intent = testing::intent();
        let claim = Claim {
            fence: quorate_plan::Fence(1),
            operator: quorate_plan::Operator {
                user: "ann".into(),
                machine: "desk".into(),
                pid: 1,
                run: "r".into(),
            },
            since: 0,
            intent,
        };
        let work = Work {
            paths,
            node: &node,
            seen: &seen,
            claim: &claim,
            tools: &self.tools,
            identity: &Identity::generate(),
            sealed: Vec::new(),
            receipt: None,
            progress: &Progress(tokio::sync::mpsc::unbounded_channel().0),
            patience: Duration::ZERO,
        };
        let peer = Peer {
            name: node.clone(),
            address: [10, 0, 0, 1].into(),
        };
        ensure(&work, &peer, &device).await
    }

    /// Checks that the action is refused twice with these words, and that the disk stays unchanged.
    async fn refuses(&self, words: &str) {
        let before = fs::read(&self.device).unwrap();
        for _ in 0..2 {
            let err = self.ensure().await.unwrap_err();
            assert!(matches!(err, ActionError::Refused(_)), "{err}");
            assert!(err.to_string().contains(words), "{err}");
        }
        assert!(
            fs::read(&self.device).unwrap() == before,
            "{words}: the disk was changed"
        );
        assert!(!self.machine.paths.unit(UNITS[0]).exists());
    }
}

fn in_place(volume: &EtcdVolume) -> bool {
    matches!(&volume.content, VolumeContent::InPlace { own: Some(own) } if own.lasts)
}

#[tokio::test]
async fn an_empty_disk_is_formatted_once_and_mounted_for_good() {
    if !is_inside("an_empty_disk_is_formatted_once_and_mounted_for_good") {
        return;
    }
    let host = Host::new();
    assert_eq!(host.sees().await.content, VolumeContent::Blank);
    host.ensure().await.unwrap();
    let first = host.sees().await;
    assert!(in_place(&first), "{first:?}");
    let data = host.machine.paths.at(facts::ETCD_DATA);
    assert!(
        fs::read_dir(&data).unwrap().next().is_none(),
        "no lost+found where etcd's data goes"
    );
    let mode = fs::metadata(&data).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);

    let note = host.machine.read("/var/lib/quorate/etcd-volume.json");
    host.machine
        .write("/var/lib/etcd/member/wal/0.wal", "of this member");
    host.ensure().await.unwrap();
    assert_eq!(host.sees().await, first);
    assert_eq!(host.machine.read("/var/lib/quorate/etcd-volume.json"), note);
    assert_eq!(
        host.machine
            .read("/var/lib/quorate/etcd/data/member/wal/0.wal"),
        "of this member"
    );

    // The unit is removed from those that start at boot.
    let link = host
        .machine
        .paths
        .unit("multi-user.target.wants")
        .join(UNITS[0]);
    fs::remove_file(&link).unwrap();
    assert!(!in_place(&host.sees().await));
    host.ensure().await.unwrap();
    assert!(in_place(&host.sees().await));

    // After a boot without the mount, the action restores the host's own data, and archives or hides nothing.
    for place in [facts::ETCD_DATA, TOP] {
        host.run("umount", &[host.machine.paths.at(place).to_str().unwrap()]);
    }
    assert_eq!(host.sees().await.content, VolumeContent::Made);
    for _ in 0..2 {
        host.ensure().await.unwrap();
        assert_eq!(
            host.machine.read("/var/lib/etcd/member/wal/0.wal"),
            "of this member"
        );
    }
}

#[tokio::test]
async fn what_was_interrupted_goes_on() {
    if !is_inside("what_was_interrupted_goes_on") {
        return;
    }
    let host = Host::new();
    // Interrupted after the record was written and before the file system was created, and then after that.
    host.machine.write(
        "/var/lib/quorate/etcd-volume.json",
        "{\"uuid\":\"never made\"}",
    );
    assert_eq!(host.sees().await.content, VolumeContent::Blank);
    let uuid = "6ba7b810-9dad-11d1-80b4-00c04fd430c8";
    host.on_device("mkfs.ext4", &["-q", "-L", LABEL, "-U", uuid]);
    let note = format!("{{\"uuid\":\"{uuid}\"}}");
    host.machine
        .write("/var/lib/quorate/etcd-volume.json", &note);
    assert_eq!(host.sees().await.content, VolumeContent::Made);
    // Then interrupted with one of the two mounts.
    let [(top, text), ..] = lasting(uuid);
    write_unit(&host.machine.paths, top, &text).unwrap();
    host.run(
        host.machine.paths.at("/bin/systemctl").to_str().unwrap(),
        &["start", top],
    );
    for _ in 0..2 {
        host.ensure().await.unwrap();
        assert!(in_place(&host.sees().await));
    }
    assert!(
        host.machine
            .read("/etc/systemd/system/var-lib-quorate-etcd.mount")
            .contains(uuid),
        "it was not formatted again"
    );
}

#[tokio::test]
async fn the_owners_mount_options_stay() {
    if !is_inside("the_owners_mount_options_stay") {
        return;
    }
    let (host, unit) = (
        Host::new(),
        "/etc/systemd/system/var-lib-quorate-etcd.mount",
    );
    host.ensure().await.unwrap();
    let edited = host
        .machine
        .read(unit)
        .replace("noatime", "noatime,discard");
    host.machine.write(unit, &edited);
    assert!(in_place(&host.sees().await));
    host.ensure().await.unwrap();
    assert_eq!(host.machine.read(unit), edited);
    host.machine
        .write(unit, edited.replace("by-uuid/", "by-uuid/0"));
    assert!(!in_place(&host.sees().await));
}

#[tokio::test]
async fn what_anybody_could_want_back_is_refused() {
    if !is_inside("what_anybody_could_want_back_is_refused") {
        return;
    }
    let host = Host::new();
    host.on_device("mkfs.ext4", &["-q", "-L", "photos"]);
    host.refuses("ext4 with the label `photos`").await;
    // With its magic number wiped, no tool recognises the file system, but its data still exists.
    host.on_device("wipefs", &["-q", "--all"]);
    host.refuses("unrecognized data").await;
    host.run(
        "dd",
        &[
            "if=/dev/zero",
            &format!("of={}", host.device.display()),
            "bs=1M",
            "status=none",
            "count=64",
        ],
    );
    // A partition table with one Linux partition.
    let mut table = [0; 512];
    table[446..462].copy_from_slice(&[0, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 0, 1, 0]);
    table[510..].copy_from_slice(&[0x55, 0xaa]);
    fs::write(&host.device, table).unwrap();
    host.refuses("dos").await;
    host.run(
        "dd",
        &[
            "if=/dev/zero",
            &format!("of={}", host.device.display()),
            "bs=1M",
            "status=none",
            "count=64",
        ],
    );
    // An empty disk, whose mount would hide a member's data.
    host.machine.write("/var/lib/etcd/member/wal/0.wal", "x");
    host.refuses("a mount would hide").await;
    assert_eq!(host.machine.read("/var/lib/etcd/member/wal/0.wal"), "x");
}

#[tokio::test]
async fn the_disk_of_an_earlier_machine_is_taken_over_with_its_data_archived() {
    if !is_inside("the_disk_of_an_earlier_machine_is_taken_over_with_its_data_archived") {
        return;
    }
    let mut host = Host::new();
    host.ensure().await.unwrap();
    host.machine
        .write("/var/lib/etcd/member/wal/0.wal", "of the old member");
    host.recreate();
    assert_eq!(host.sees().await.content, VolumeContent::Earlier);
    for _ in 0..2 {
        host.ensure().await.unwrap();
        assert!(in_place(&host.sees().await));
        assert!(
            fs::read_dir(host.machine.paths.at(facts::ETCD_DATA))
                .unwrap()
                .next()
                .is_none()
        );
        let archive_dir = host
            .machine
            .paths
            .at("/var/lib/quorate/etcd/.quorate-aside");
        let kept: Vec<PathBuf> = fs::read_dir(archive_dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect();
        let [kept] = kept.as_slice() else {
            panic!("{kept:?}");
        };
        assert_eq!(
            fs::read_to_string(kept.join("data/member/wal/0.wal")).unwrap(),
            "of the old member"
        );
    }

    // The same disk in a machine of another cluster, or with another node name.
    for (cluster, node) in [("prod", "cp-1"), ("demo", "cp-2")] {
        host.recreate();
        host.belongs_to(cluster, node);
        for _ in 0..2 {
            let err = host.ensure().await.unwrap_err();
            assert!(matches!(err, ActionError::Refused(_)), "{err}");
            assert!(
                err.to_string().contains("the disk of demo as cp-1"),
                "{err}"
            );
            assert!(!host.machine.paths.unit(UNITS[0]).exists());
            assert_eq!(
                host.sees().await.content,
                VolumeContent::Earlier,
                "not left mounted"
            );
        }
        // Prepare the disk for the next case.
        host.belongs_to("demo", "cp-1");
        host.ensure().await.unwrap();
    }
}

#[tokio::test]
async fn what_somebody_mounted_himself_is_left_as_it_is() {
    if !is_inside("what_somebody_mounted_himself_is_left_as_it_is") {
        return;
    }
    let host = Host::new();
    host.on_device("mkfs.ext4", &["-q"]);
    let top = host.machine.paths.at("/mnt/etcd");
    let data = host.machine.paths.at(facts::ETCD_DATA);
    fs::create_dir_all(&top).unwrap();
    host.run(
        "mount",
        &[host.device.to_str().unwrap(), top.to_str().unwrap()],
    );
    // The disk is not compared byte by byte, since the kernel writes to the mounted file system.
    let err = host.ensure().await.unwrap_err();
    assert!(err.to_string().contains("mounted on"), "{err}");
    fs::create_dir_all(top.join("data")).unwrap();
    fs::create_dir_all(&data).unwrap();
    host.run(
        "mount",
        &[
            "--bind",
            top.join("data").to_str().unwrap(),
            data.to_str().unwrap(),
        ],
    );
    for _ in 0..2 {
        assert_eq!(
            host.sees().await.content,
            VolumeContent::InPlace { own: None }
        );
        host.ensure().await.unwrap();
    }
    assert!(
        !host.machine.paths.at("/asked").exists(),
        "systemd was asked for nothing"
    );
    host.run("umount", &[data.to_str().unwrap()]);
    host.run("umount", &[top.to_str().unwrap()]);
}
