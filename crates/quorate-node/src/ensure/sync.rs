//! Writes to the disk what kubeadm, systemctl, containerd and rpm leave to the kernel. Otherwise a power loss after a step could leave empty files.

use std::{
    fs::{self, File},
    io,
    path::Path,
    time::{Duration, SystemTime},
};

use nix::unistd::syncfs;

use crate::system::{durable::FileError, paths::Paths};

/// The folders in which those programs configure a node.
const FOLDERS: [&str; 9] = [
    "/etc/firewalld/zones",
    "/etc/ufw",
    "/etc/kubernetes",
    "/etc/kubernetes/pki",
    "/etc/systemd/system/multi-user.target.wants",
    "/etc/systemd/system/quorate-keepalived.service.wants",
    "/etc/systemd/system/timers.target.wants",
    "/var/lib/kubelet",
    "/var/lib/kubelet/pki",
];

/// How long a change may stay in the kernel's cache: four times the default.
const CACHED_MAX: Duration = Duration::from_secs(120);

/// Syncs the node's configuration, as far as it has changed recently. Syncing the whole file system would stall an etcd on it.
pub(super) fn configuration(paths: &Paths) -> Result<(), FileError> {
    for folder in FOLDERS.map(|folder| paths.at(folder)) {
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        let files = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
        for path in files.map(|entry| entry.path()).chain([folder]) {
            unless_absent(&path, sync_if_recent(&path))?;
        }
    }
    Ok(())
}

fn sync_if_recent(path: &Path) -> io::Result<()> {
    let age = SystemTime::now().duration_since(fs::metadata(path)?.modified()?);
    if age.unwrap_or_default() < CACHED_MAX {
        File::open(path)?.sync_all()?;
    }
    Ok(())
}

/// Syncs the whole file system of a folder, if that exists.
pub(super) async fn file_system(paths: &Paths, folder: &str) -> Result<(), FileError> {
    let folder = paths.at(folder);
    let sync = move || {
        unless_absent(
            &folder,
            File::open(&folder).and_then(|open| Ok(syncfs(open)?)),
        )
    };
    tokio::task::spawn_blocking(sync)
        .await
        .expect("syncing does not panic")
}

fn unless_absent(path: &Path, result: io::Result<()>) -> Result<(), FileError> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(FileError::new("sync", path)),
    }
}
