//! Ensures that this host has a backup of everything that a conversion changes here, before it changes anything: files with their modes, and on a
//! control-plane node etcd's snapshot and kubeadm's ConfigMaps. All of it is read back and compared. The record of the backup is written last.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink},
    path::{Path, PathBuf},
};

use quorate_backup::archive::SNAPSHOT;
use quorate_kube::Client;
use quorate_plan::{
    Permit,
    observation::{Backup, OriginalObjects, Snapshot},
    state,
};

use super::{ANSWER_WITHIN, Act, Work, config_map, own_api};
use crate::{
    backup::snapshot::{has_room_for, save, sum_of_first},
    error::ActionError,
    facts::{self, CONVERSION_BACKUP, NOTE, kept},
    kubernetes::clients,
    system::{
        durable::{self, FileError},
        paths::Paths,
        removal,
    },
};

/// The files and folders to back up, if they exist.
const FILES: [&str; 6] = [
    "/etc/kubernetes",
    "/root/.kube/config",
    "/etc/hosts",
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
    "/var/lib/kubelet/instance-config.yaml",
];

/// The ConfigMaps to back up: namespace and name.
pub(super) const OBJECTS: [(&str, &str); 4] = [
    ("kube-system", "kubeadm-config"),
    ("kube-system", "kubelet-config"),
    ("kube-public", "cluster-info"),
    ("kube-system", "kube-proxy"),
];

impl Act for state::BackedUp {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let control_plane_node = self.control_plane_node;
        let paths = work.paths;
        // An existing backup contains the state before any change. It is never replaced, and never deleted if its record cannot be read.
        if facts::backup(paths)?.is_some() {
            return Ok(());
        }
        let client = if control_plane_node {
            Some(own_api(work)?)
        } else {
            None
        };
        // The remains of an interrupted attempt are worthless: without the record, nothing has been changed yet.
        removal::remove_folder(&paths.state(CONVERSION_BACKUP))?;
        durable::private_folder(&paths.state(CONVERSION_BACKUP))?;
        work.progress.say("backing up original settings");
        for file in FILES {
            copy(&paths.at(file), &file_of(paths, file))?;
        }
        let snapshot = if control_plane_node {
            work.progress.say("taking an etcd snapshot");
            Some(snapshot(work).await?)
        } else {
            None
        };
        let objects = match &client {
            Some(client) => Some(objects(paths, client).await?),
            None => None,
        };
        let backup = Backup {
            snapshot,
            kubeconfigs: facts::kubeconfigs(paths)?,
            serving: facts::certificate_digest(&file_of(
                paths,
                &format!("{}/apiserver.crt", paths.pki_folder()),
            ))?,
            objects,
        };
        Ok(durable::write_json(&kept(paths, NOTE), &backup)?)
    }
}

/// The backup of a file of this host.
pub(super) fn file_of(paths: &Paths, absolute: &str) -> PathBuf {
    kept(paths, "files").join(absolute.trim_start_matches('/'))
}

/// The backup of a ConfigMap.
pub(super) fn object_of(paths: &Paths, name: &str) -> PathBuf {
    kept(paths, "objects").join(format!("{name}.json"))
}

/// Copies a file, link or folder with its modes and owners, and compares the copy with the original. Skips everything else.
fn copy(from: &Path, to: &Path) -> Result<(), FileError> {
    let meta = match fs::symlink_metadata(from) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result.map_err(FileError::new("look at", from))?,
    };
    durable::private_folder(to.parent().expect("a copy has a parent directory"))?;
    if meta.is_symlink() {
        let target = fs::read_link(from).map_err(FileError::new("follow", from))?;
        symlink(target, to).map_err(FileError::new("link", to))?;
    } else if meta.is_dir() {
        durable::private_folder(to)?;
        let entries = fs::read_dir(from).map_err(FileError::new("read", from))?;
        for entry in entries {
            let entry = entry.map_err(FileError::new("read", from))?;
            copy(&entry.path(), &to.join(entry.file_name()))?;
        }
        durable::sync_folder(to)?;
    } else if meta.is_file() {
        fs::copy(from, to).map_err(FileError::new("copy", to))?;
        fs::set_permissions(to, fs::Permissions::from_mode(meta.mode() & 0o7777))
            .map_err(FileError::new("set the mode of", to))?;
        match chown(to, Some(meta.uid()), Some(meta.gid())) {
            Err(err) if err.kind() == io::ErrorKind::PermissionDenied => {}
            result => result.map_err(FileError::new("give away", to))?,
        }
        let file = fs::File::open(to).map_err(FileError::new("read", to))?;
        file.sync_all().map_err(FileError::new("sync", to))?;
        if sum(from)? != sum(to)? {
            return Err(FileError::senseless(
                to,
                "the copy differs from the original",
            ));
        }
    }
    Ok(())
}

fn sum(path: &Path) -> Result<[u8; 32], FileError> {
    sum_of_first(path, u64::MAX)
}

/// Saves etcd's snapshot, which must not fill the disk: etcd's data may be on the same disk, and the kubelet evicts pods when little space is left.
/// An incomplete snapshot is deleted.
async fn snapshot(work: &Work<'_>) -> Result<Snapshot, ActionError> {
    let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
    let path = kept(work.paths, SNAPSHOT);
    let status = etcd
        .status(ANSWER_WITHIN)
        .await
        .map_err(ActionError::etcd("this member's status"))?;
    has_room_for(&work.paths.state(CONVERSION_BACKUP), status.db_size)?;
    let written = save(&etcd, &path).await;
    if written.is_err() {
        durable::remove(&path)?;
    }
    written
}

/// Saves the complete ConfigMaps as JSON.
async fn objects(paths: &Paths, client: &Client) -> Result<OriginalObjects, ActionError> {
    let mut names = BTreeSet::new();
    for (namespace, name) in OBJECTS {
        if let Some(map) = config_map::read(client, namespace, name).await? {
            durable::private_folder(&kept(paths, "objects"))?;
            durable::write_json(&object_of(paths, name), &map)?;
            names.insert(name);
        }
    }
    let config = facts::adopted(client)
        .await
        .map_err(ActionError::kube("reading kubeadm-config"))?;
    let understood = config.and_then(|config| Some((config.endpoint, *config.adopted?)));
    let (endpoint, adopted) = understood.ok_or_else(|| {
        ActionError::new(
            "kubeadm-config is missing or has an unknown format",
            "look at `kubectl -n kube-system get configmap kubeadm-config -o yaml`",
        )
    })?;
    let server = |name: &str, key: &str| -> Result<Option<String>, FileError> {
        let map: Option<serde_json::Value> = durable::read_json(&object_of(paths, name))?;
        Ok(map.and_then(|map| facts::server_of(map["data"][key].as_str()?)))
    };
    Ok(OriginalObjects {
        endpoint,
        adopted,
        cluster_info: server("cluster-info", "kubeconfig")?,
        proxy: server("kube-proxy", "kubeconfig.conf")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_workers_files_are_kept_with_their_modes_and_twice_is_once() {
        let machine = testing::machine();
        machine.write(
            "/etc/kubernetes/kubelet.conf",
            "clusters:\n- name: a\n  cluster:\n    server: https://10.0.0.11:6443\nusers: null\n",
        );
        machine.write("/etc/kubernetes/pki/ca.crt", "not read here");
        machine.write("/etc/hosts", "127.0.0.1 localhost\n");
        let conf = machine.paths.kubernetes("kubelet.conf");
        fs::set_permissions(&conf, fs::Permissions::from_mode(0o640)).unwrap();
        symlink("kubelet.conf", machine.paths.kubernetes("link")).unwrap();
        for _ in 0..2 {
            testing::with_work_async(&machine, "w-1", async |work| {
                let node = testing::peer("w-1");
                let state = state::BackedUp {
                    node,
                    control_plane_node: false,
                };
                state.act(work, None).await.unwrap();
            })
            .await;
            let backup = facts::backup(&machine.paths).unwrap().unwrap();
            let servers = &backup.kubeconfigs["/etc/kubernetes/kubelet.conf"];
            assert!(servers.contains("https://10.0.0.11:6443"));
            assert!(backup.snapshot.is_none() && backup.objects.is_none());
            let copy = file_of(&machine.paths, "/etc/kubernetes/kubelet.conf");
            assert_eq!(fs::metadata(&copy).unwrap().mode() & 0o7777, 0o640);
            assert_eq!(fs::read(&copy).unwrap(), fs::read(&conf).unwrap());
            assert!(file_of(&machine.paths, "/etc/kubernetes/link").is_symlink());
        }
        let folder = machine.paths.state(CONVERSION_BACKUP);
        assert_eq!(fs::metadata(folder).unwrap().mode() & 0o777, 0o700);
    }

    #[tokio::test]
    async fn what_was_interrupted_is_no_backup() {
        let machine = testing::machine();
        machine.write("/var/lib/quorate/conversion/files/etc/hosts", "half");
        assert_eq!(facts::backup(&machine.paths).unwrap(), None);
        machine.write("/var/lib/quorate/conversion/backup.json", "{");
        assert!(
            facts::backup(&machine.paths).is_err(),
            "unknown is not none"
        );
    }
}
