//! Archives files instead of deleting them. Each action has its own folder, which only root can read and which Quorate never empties. Start at
//! [`ArchiveDir::open`].
//!
//! Everything is renamed within its file system, so it is always in exactly one place and nothing is copied. Files that are not on the file system of
//! Quorate's state, and the content of mount points, stay on their own file system, in a folder with a dot before its name.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use crate::{
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
    utc,
};

/// The archive folder in Quorate's state directory.
const FOLDER: &str = "aside";

/// The archive folder on other file systems.
const ELSEWHERE: &str = ".quorate-aside";

/// The folder for everything that one action archives. It is created with the first file.
pub(crate) struct ArchiveDir<'a> {
    paths: &'a Paths,
    /// The UTC time at which the action started. It is the name of the folder.
    name: String,
}

impl<'a> ArchiveDir<'a> {
    /// An archive whose name is the current time.
    pub(crate) fn new(paths: &'a Paths) -> Self {
        Self::open(paths, utc::stamp(utc::now()))
    }

    /// An archive with that name, with which an interrupted action continues.
    pub(crate) fn open(paths: &'a Paths, name: String) -> Self {
        Self { paths, name }
    }

    /// Archives a file or folder of the machine. Returns its new path. `None`: it did not exist.
    pub(crate) fn take(&self, absolute: &str) -> Result<Option<PathBuf>, FileError> {
        let from = self.paths.at(absolute);
        let there = match fs::symlink_metadata(&from) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.map_err(FileError::new("look at", &from))?,
        };
        let parent = from
            .parent()
            .expect("an archived path has a parent directory");
        if there.is_dir() && device(&from)? != device(parent)? {
            return self.take_from_mount(&from);
        }
        let ours = self.paths.state("");
        fs::create_dir_all(&ours).map_err(FileError::new("make the folder", &ours))?;
        let into = if device(parent)? == device(&ours)? {
            let inside = absolute.trim_start_matches('/');
            private(self.paths.state(FOLDER))?
                .join(&self.name)
                .join(inside)
        } else {
            let name = from.file_name().expect("it has a name");
            private(parent.join(ELSEWHERE))?.join(&self.name).join(name)
        };
        shift(&from, &free(into))
    }

    /// Archives the content of a mount point within its file system. The mount point itself stays.
    fn take_from_mount(&self, from: &Path) -> Result<Option<PathBuf>, FileError> {
        let into = from.join(ELSEWHERE).join(&self.name);
        let mut moved = None;
        for name in names(from)? {
            // Every ext4 has `lost+found` in its top folder, and the other name is the archive itself.
            if name != "lost+found" && name != ELSEWHERE {
                private(from.join(ELSEWHERE))?;
                shift(&from.join(&name), &free(into.join(&name)))?;
                moved = Some(into.clone());
            }
        }
        Ok(moved)
    }
}

/// Creates a folder that only root can enter, whatever permissions its content has.
fn private(folder: PathBuf) -> Result<PathBuf, FileError> {
    durable::private_folder(&folder)?;
    Ok(folder)
}

fn device(path: &Path) -> Result<u64, FileError> {
    let meta = fs::metadata(path).map_err(FileError::new("look at", path))?;
    Ok(meta.dev())
}

fn names(folder: &Path) -> Result<Vec<std::ffi::OsString>, FileError> {
    fs::read_dir(folder)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect())
        .map_err(FileError::new("read", folder))
}

/// Returns a free path. If an interrupted action is repeated, it may already have archived a file with the same name.
fn free(wanted: PathBuf) -> PathBuf {
    let name = wanted.file_name().expect("it has a name").to_os_string();
    let mut place = wanted.clone();
    let mut times = 1;
    while fs::symlink_metadata(&place).is_ok() {
        times += 1;
        let mut numbered = name.clone();
        numbered.push(format!(".{times}"));
        place = wanted.with_file_name(numbered);
    }
    place
}

/// Renames a file or folder and syncs both parent folders.
fn shift(from: &Path, to: &Path) -> Result<Option<PathBuf>, FileError> {
    let folder = to.parent().expect("it has a parent directory");
    durable::private_folder(folder)?;
    rename(from, to)?;
    durable::sync_folder(folder)?;
    durable::sync_folder(from.parent().expect("it has a parent directory"))?;
    Ok(Some(to.to_owned()))
}

/// An overlay file system cannot rename a folder that also exists in a lower layer. Such a folder is created again, and its content is moved.
fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    match fs::rename(from, to) {
        Err(err) if err.kind() == io::ErrorKind::CrossesDevices && from.is_dir() => {
            let meta = fs::metadata(from).map_err(FileError::new("look at", from))?;
            fs::create_dir(to)
                .and_then(|()| fs::set_permissions(to, meta.permissions()))
                .map_err(FileError::new("make the folder", to))?;
            for name in names(from)? {
                rename(&from.join(&name), &to.join(&name))?;
            }
            durable::sync_folder(to)?;
            fs::remove_dir(from).map_err(FileError::new("remove", from))
        }
        result => result.map_err(FileError::new("archive", from)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::testing;

    #[test]
    fn what_is_archived_is_whole_and_roots_alone() {
        let machine = testing::machine();
        machine.write("/etc/kubernetes/pki/ca.key", "key");
        machine.write("/etc/kubernetes/admin.conf", "conf");
        let archive_dir = ArchiveDir::open(&machine.paths, "2024-02-29-23-59-59".into());
        assert_eq!(archive_dir.take("/etc/nothing").unwrap(), None);
        assert!(!machine.paths.state("aside").exists(), "nothing to keep");

        let place = archive_dir.take("/etc/kubernetes").unwrap().unwrap();
        let inside = "/var/lib/quorate/aside/2024-02-29-23-59-59/etc/kubernetes";
        assert_eq!(place, machine.paths.at(inside));
        assert!(!machine.paths.at("/etc/kubernetes").exists());
        assert_eq!(machine.read(&format!("{inside}/pki/ca.key")), "key");
        let mode = |path: &str| {
            let meta = fs::metadata(machine.paths.at(path)).unwrap();
            meta.permissions().mode() & 0o777
        };
        assert_eq!(mode("/var/lib/quorate/aside"), 0o700);
        assert_eq!(archive_dir.take("/etc/kubernetes").unwrap(), None, "once");
    }

    /// The action is interrupted, another program creates the file again, and the action is repeated.
    #[test]
    fn nothing_archived_is_overwritten() {
        let machine = testing::machine();
        let archive_dir = ArchiveDir::open(&machine.paths, "t".into());
        for n in ["1", "2", "3"] {
            machine.write("/etc/kubernetes/admin.conf", n);
            archive_dir
                .take("/etc/kubernetes/admin.conf")
                .unwrap()
                .unwrap();
        }
        let folder = "/var/lib/quorate/aside/t/etc/kubernetes";
        for (name, text) in [("", "1"), (".2", "2"), (".3", "3")] {
            assert_eq!(machine.read(&format!("{folder}/admin.conf{name}")), text);
        }
    }

    #[test]
    fn a_mount_point_stays_and_keeps_what_was_in_it() {
        let machine = testing::machine();
        for path in ["member/wal/0.wal", "lost+found/x"] {
            machine.write(&format!("/var/lib/etcd/{path}"), path);
        }
        let data = machine.paths.at("/var/lib/etcd");
        let archive_dir = ArchiveDir::open(&machine.paths, "t".into());
        let place = archive_dir.take_from_mount(&data).unwrap().unwrap();
        assert_eq!(place, data.join(".quorate-aside/t"));
        assert!(place.join("member/wal/0.wal").exists());
        assert!(data.join("lost+found/x").exists());
        assert!(!data.join("member").exists());
        assert_eq!(archive_dir.take_from_mount(&data).unwrap(), None);
    }
}
