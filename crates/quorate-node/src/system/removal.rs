//! Deletes folders with their content. No other code does that. The deletion stays in the file system in which it starts: if another one is mounted
//! below, it is not touched, and the error names it. Start at [`remove_folder`].

use std::{
    ffi::OsStr,
    fs, io,
    os::fd::{AsRawFd as _, OwnedFd},
    path::{Path, PathBuf},
};

use nix::{
    fcntl::{OFlag, open, openat, renameat},
    sys::stat::Mode,
    unistd::{UnlinkatFlags, unlinkat},
};

use crate::system::{
    durable::FileError,
    mounts::{self, Mounts, Uses},
};

/// Maximum number of nested folders to keep open. Deeper ones are first moved to the top: a pod may have created any number of them.
const DEPTH_MAX: usize = 100;

/// A folder at the top of every ext4 file system.
const LOST_AND_FOUND: &str = "lost+found";

/// Removes a folder with its content. It is no error if the folder does not exist. If it is a mount point or a link, the administrator has created
/// it: it stays, and its content, or that of the link's target, is removed.
///
/// # Errors
/// If a file system is mounted below the folder. Nothing is deleted in that case.
pub(crate) fn remove_folder(path: &Path) -> Result<(), FileError> {
    remove(path).map_err(FileError::new("remove", path))
}

fn remove(path: &Path) -> io::Result<()> {
    let there = match fs::symlink_metadata(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    let folder = match path.canonicalize() {
        // The target of the link does not exist.
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    if there.is_symlink() && holds(&folder, path)? {
        let what = format!("it is a link to {}, which holds it", folder.display());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
    }
    let mounts = Mounts::read().map_err(|err| err.source)?;
    let below = mounts.below(&folder);
    if !below.is_empty() {
        return Err(mounted(&below));
    }
    let is_mount = mounts.at(&folder).is_some();
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let top = open(&folder, flags, Mode::empty())?;
    let mut removal = Removal {
        mount: mount_of(&top)?,
        top: &top,
        lifted: 0,
        keeps: is_mount.then_some(LOST_AND_FOUND),
    };
    loop {
        let lifted = removal.lifted;
        removal.empty(&top, &folder, 0)?;
        if removal.lifted == lifted {
            break;
        }
    }
    if there.is_symlink() || is_mount {
        return Ok(());
    }
    fs::remove_dir(path)
}

/// Whether removing the folder's content would also remove the link.
fn holds(folder: &Path, link: &Path) -> io::Result<bool> {
    let parent = link.parent().unwrap_or(link);
    Ok(parent.canonicalize()?.starts_with(folder))
}

fn mounted(places: &[&Path]) -> io::Error {
    let uses = Uses::read();
    let places = places
        .iter()
        .map(|place| mounts::told(place, &uses.of(place)));
    let places: Vec<String> = places.collect();
    let what = format!("mounted below it: {}; unmount it first", places.join(", "));
    io::Error::new(io::ErrorKind::ResourceBusy, what)
}

/// The ID of the mount that contains an open folder. It also distinguishes bind mounts, which have the same device.
fn mount_of(folder: &OwnedFd) -> io::Result<u64> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", folder.as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    id.and_then(|id| id.trim().parse().ok())
        .ok_or_else(|| io::Error::other("the kernel does not report its mount"))
}

struct Removal<'a> {
    /// The mount that the deletion must not leave.
    mount: u64,
    top: &'a OwnedFd,
    /// Number of folders that were moved to the top so far.
    lifted: usize,
    /// The entry of the top folder that stays.
    keeps: Option<&'static str>,
}

impl Removal<'_> {
    /// Removes the content of a folder. Every folder is opened by its name in its parent and never through a link, even if other programs change
    /// something meanwhile.
    fn empty(&mut self, folder: &OwnedFd, place: &Path, depth: usize) -> io::Result<()> {
        let entries = fs::read_dir(format!("/proc/self/fd/{}", folder.as_raw_fd()))?;
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            let path = place.join(&name);
            if depth == 0 && self.keeps.is_some_and(|keeps| name == keeps) {
                continue;
            }
            let removed = match entry.file_type() {
                Ok(kind) if kind.is_dir() => self.folder(folder, &name, &path, depth),
                Ok(_) => unlinkat(folder, name.as_os_str(), UnlinkatFlags::NoRemoveDir)
                    .map_err(|err| told(&path, err.into())),
                Err(err) => Err(told(&path, err)),
            };
            match removed {
                // Another process has removed it meanwhile.
                Err(err) if err.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
        Ok(())
    }

    fn folder(
        &mut self,
        above: &OwnedFd,
        name: &OsStr,
        path: &Path,
        depth: usize,
    ) -> io::Result<()> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let inner =
            openat(above, name, flags, Mode::empty()).map_err(|err| told(path, err.into()))?;
        if mount_of(&inner)? != self.mount {
            return Err(mounted(&[path]));
        }
        if depth == DEPTH_MAX {
            let up = PathBuf::from(format!(".quorate-removes-{}", self.lifted));
            if renameat(above, name, self.top, &up).is_ok() {
                self.lifted += 1;
                return Ok(());
            }
        }
        self.empty(&inner, path, depth + 1)?;
        drop(inner);
        unlinkat(above, name, UnlinkatFlags::RemoveDir).map_err(|err| told(path, err.into()))
    }
}

fn told(path: &Path, err: io::Error) -> io::Error {
    io::Error::new(err.kind(), format!("{}: {err}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::mount::{MntFlags, MsFlags, mount, umount2};

    use super::*;
    use crate::testing;

    fn write(path: &Path) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "orders").unwrap();
    }

    #[test]
    fn a_folder_goes_and_what_links_lead_to_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, others) = (dir.path().join("kubelet"), dir.path().join("others"));
        write(&folder.join("pods/a/b"));
        write(&others.join("data"));
        symlink(&others, folder.join("pods/link")).unwrap();
        symlink("nowhere", folder.join("broken")).unwrap();
        for _ in 0..2 {
            remove_folder(&folder).unwrap();
            assert!(!folder.exists() && others.join("data").exists());
        }
    }

    #[test]
    fn a_link_stays_and_its_target_is_emptied() {
        let dir = tempfile::tempdir().unwrap();
        let (link, disk) = (dir.path().join("kubelet"), dir.path().join("disk"));
        write(&disk.join("kubelet/cpu_manager_state"));
        write(&disk.join("other"));
        symlink("disk/kubelet", &link).unwrap();
        for _ in 0..2 {
            remove_folder(&link).unwrap();
            assert!(link.is_symlink());
            assert_eq!(fs::read_dir(&link).unwrap().count(), 0);
        }
        assert!(disk.join("other").exists());
        fs::remove_dir(disk.join("kubelet")).unwrap();
        remove_folder(&link).unwrap();
        // Removing the content would also remove the files beside the link.
        fs::remove_file(&link).unwrap();
        symlink(".", &link).unwrap();
        let err = remove_folder(&link).unwrap_err();
        assert!(err.source.to_string().contains("which holds it"), "{err:?}");
        assert!(disk.join("other").exists());
    }

    #[test]
    fn a_file_is_no_folder() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        write(&file);
        assert!(remove_folder(&file).is_err());
        assert!(file.exists());
    }

    /// More nested folders than a process may have open.
    #[test]
    fn depth_is_no_obstacle() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("deep");
        fs::create_dir(&top).unwrap();
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY;
        let mut at = open(&top, flags, Mode::empty()).unwrap();
        for _ in 0..3000 {
            nix::sys::stat::mkdirat(&at, "d", Mode::S_IRWXU).unwrap();
            at = openat(&at, "d", flags, Mode::empty()).unwrap();
        }
        remove_folder(&top).unwrap();
        assert!(!top.exists());
    }

    fn tmpfs(at: &Path) {
        fs::create_dir_all(at).unwrap();
        let none: Option<&str> = None;
        mount(Some("tmpfs"), at, Some("tmpfs"), MsFlags::empty(), none).unwrap();
    }

    fn bind(from: &Path, at: &Path) {
        let none: Option<&str> = None;
        mount(Some(from), at, none, MsFlags::MS_BIND, none).unwrap();
    }

    #[test]
    fn what_is_mounted_below_is_named_and_kept() {
        if !testing::in_namespace("system::removal::tests::what_is_mounted_below_is_named_and_kept")
        {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("kubelet");
        let volume = folder.join("pods/uid/volumes/nfs/da ta");
        tmpfs(&volume);
        write(&volume.join("orders.db"));
        write(&folder.join("config.yaml"));
        let open = fs::File::open(volume.join("orders.db")).unwrap();
        let refused = || {
            let err = remove_folder(&folder).unwrap_err().source.to_string();
            assert!(err.contains("volumes/nfs/da ta"), "{err}");
            assert!(folder.join("config.yaml").exists(), "nothing is deleted");
            err
        };
        assert!(refused().contains(&format!("({})", std::process::id())));
        assert!(volume.join("orders.db").exists());
        drop(open);
        umount2(&volume, MntFlags::empty()).unwrap();

        // A bind mount of a folder, and of a file, from the same file system.
        let others = dir.path().join("others");
        write(&others.join("data"));
        bind(&others, &volume);
        refused();
        umount2(&volume, MntFlags::empty()).unwrap();
        let file = folder.join("subpath");
        fs::write(&file, "").unwrap();
        bind(&others.join("data"), &file);
        assert!(remove_folder(&folder).is_err());
        umount2(&file, MntFlags::empty()).unwrap();

        remove_folder(&folder).unwrap();
        assert!(!folder.exists() && others.join("data").exists());
    }

    /// A file system that was mounted after the list was read.
    #[test]
    fn another_mount_is_not_entered() {
        if !testing::in_namespace("system::removal::tests::another_mount_is_not_entered") {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().canonicalize().unwrap();
        write(&folder.join("others/data"));
        fs::create_dir(folder.join("late")).unwrap();
        bind(&folder.join("others"), &folder.join("late"));
        let top = open(&folder, OFlag::O_DIRECTORY, Mode::empty()).unwrap();
        let mut removal = Removal {
            mount: mount_of(&top).unwrap(),
            top: &top,
            lifted: 0,
            keeps: Some("others"),
        };
        let err = removal.empty(&top, &folder, 0).unwrap_err();
        assert!(err.to_string().contains("late"), "{err}");
        assert!(folder.join("others/data").exists());
        umount2(&folder.join("late"), MntFlags::empty()).unwrap();
    }

    #[test]
    fn a_mount_point_is_emptied() {
        if !testing::in_namespace("system::removal::tests::a_mount_point_is_emptied") {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("kubelet");
        tmpfs(&folder);
        write(&folder.join("pods/a"));
        write(&folder.join("lost+found/x"));
        for _ in 0..2 {
            remove_folder(&folder).unwrap();
            let left = fs::read_dir(&folder).unwrap();
            let left: Vec<_> = left.map(|one| one.unwrap().file_name()).collect();
            assert_eq!(left, ["lost+found"]);
        }
        umount2(&folder, MntFlags::empty()).unwrap();
    }
}
