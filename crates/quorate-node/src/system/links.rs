//! Resolves a path on the host, and follows only links that no other user than root can have created. Start at [`resolve`].
//!
//! Hosts need links: `/etc/resolv.conf`, `/etc/os-release` and the kubelet's certificate are links, and owners move `/etc/kubernetes` to another disk.
//! But another user's link could make root read a file of that user's choice. The user who runs this process counts as root.

use std::{
    ffi::{OsStr, OsString},
    fs::{File, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{OFlag, open, openat, readlinkat},
    sys::{
        stat::Mode,
        statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, fstatfs},
    },
    unistd::{getegid, geteuid},
};

use crate::system::shown;

/// Maximum number of links to follow, as in the kernel.
const LINKS_MAX: usize = 40;

/// A descriptor with these flags only names a file. No pipe or device notices it.
const HANDLE: OFlag = OFlag::O_PATH.union(OFlag::O_CLOEXEC);

/// An `O_PATH` descriptor for the file at this path. Each step starts at the descriptor of the previous one, so a change meanwhile cannot bypass a check.
pub(crate) fn resolve(path: &Path) -> io::Result<File> {
    let start = if path.is_absolute() { "/" } else { "." };
    let mut at = File::from(open(start, HANDLE, Mode::empty())?);
    // In reverse order: the last element is the next one.
    let mut left: Vec<OsString> = reversed(path).collect();
    let mut links = 0;
    while let Some(name) = left.pop() {
        let next = entry(&at, &name)?;
        let about = next.metadata()?;
        if !about.is_symlink() {
            at = next;
        } else if [PROC_SUPER_MAGIC, SYSFS_MAGIC].contains(&fstatfs(&at)?.filesystem_type()) {
            // Only the kernel creates these links, and only it can resolve all of them.
            at = openat(&at, name.as_os_str(), HANDLE, Mode::empty())?.into();
        } else {
            links += 1;
            if links > LINKS_MAX {
                return Err(Errno::ELOOP.into());
            }
            let target = PathBuf::from(readlinkat(&next, "")?);
            if !is_safe(Access::of(&at.metadata()?), Access::of(&about)) {
                let name = shown::line(&name.to_string_lossy());
                let why = format!(
                    "the link `{name}` does not belong to root, and other users can change its folder"
                );
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
            }
            left.extend(reversed(&target));
        }
    }
    Ok(at)
}

/// An `O_PATH` descriptor for an entry of a folder. If that is a link, it is the link itself.
pub(crate) fn entry(folder: &File, name: &OsStr) -> io::Result<File> {
    let flags = HANDLE | OFlag::O_NOFOLLOW;
    // An automount point is only mounted if it is opened as a folder.
    let handle = match openat(folder, name, flags | OFlag::O_DIRECTORY, Mode::empty()) {
        Err(Errno::ENOTDIR | Errno::ELOOP) => openat(folder, name, flags, Mode::empty()),
        result => result,
    };
    Ok(handle?.into())
}

/// An absolute path begins with the name `/`, which `openat` resolves from any folder.
fn reversed(path: &Path) -> impl Iterator<Item = OsString> {
    path.components()
        .rev()
        .map(|part| part.as_os_str().to_owned())
}

/// Who can change a file.
#[derive(Clone, Copy)]
struct Access {
    owned_by_root: bool,
    others_write: bool,
}

impl Access {
    fn of(about: &Metadata) -> Self {
        // Kubernetes' packages have folders that the group root can write to.
        let own_group = [0, getegid().as_raw()].contains(&about.gid());
        Self {
            owned_by_root: [0, geteuid().as_raw()].contains(&about.uid()),
            others_write: about.mode() & if own_group { 0o002 } else { 0o022 } != 0,
        }
    }
}

/// Whether a link in this folder may be followed.
fn is_safe(folder: Access, link: Access) -> bool {
    // Root has chosen the target of its own link. Some installers give `/etc/kubernetes` to a service user, and link `pki` to `/etc/kubernetes/ssl`.
    link.owned_by_root || (folder.owned_by_root && !folder.others_write)
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt as _, lchown, symlink},
    };

    use super::*;
    use crate::{system::durable, testing};

    #[test]
    fn links_that_others_can_create_are_not_safe() {
        let access = |owned_by_root, others_write| Access {
            owned_by_root,
            others_write,
        };
        let (root, user) = (access(true, false), access(false, false));
        let shared = access(true, true);
        for folder in [root, user, shared] {
            assert!(is_safe(folder, root));
        }
        assert!(is_safe(root, user));
        assert!(!is_safe(user, user));
        assert!(!is_safe(shared, user));
    }

    #[test]
    fn every_link_on_the_way_is_checked() {
        let machine = testing::machine();
        let at = |path: &str| machine.paths.at(path);
        let read = |path: &str| durable::read_text(&at(path)).map_err(|error| shown::chain(&error));
        machine.write("/data/kubernetes/admin.conf", "text");
        machine.write("/etc/hosts", "");
        symlink(at("/data/kubernetes"), at("/etc/kubernetes")).unwrap();
        symlink("../etc/kubernetes/admin.conf", at("/data/config")).unwrap();
        symlink("round", at("/data/round")).unwrap();
        symlink("nowhere", at("/data/dangling")).unwrap();
        assert_eq!(read("/data/config").unwrap().unwrap(), "text");
        assert!(read("/data/round").is_err());
        assert_eq!(read("/data/dangling").unwrap(), None);
        assert_eq!(read("/etc/hosts/below").unwrap(), None);

        fs::set_permissions(at("/etc"), fs::Permissions::from_mode(0o777)).unwrap();
        assert_eq!(read("/data/config").unwrap().unwrap(), "text");
        if lchown(at("/etc/kubernetes"), Some(65534), None).is_err() {
            println!("SKIPPED: only root can give a link to another user");
            return;
        }
        for path in ["/etc/kubernetes/admin.conf", "/data/config"] {
            let error = read(path).unwrap_err();
            assert!(error.contains("the link `kubernetes`"), "{error}");
        }
        assert_eq!(read("/etc/hosts").unwrap().unwrap(), "");
    }

    #[test]
    fn links_of_the_kernel_are_followed() {
        let status = durable::read_text(Path::new("/proc/self/status")).unwrap();
        assert!(status.unwrap().contains("Pid:"));
    }
}
