//! Opens a file of a container from the host. Links resolve as inside the container, and never to a file of the host. Start at [`open`].

use std::{
    ffi::OsString,
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Component, Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{OFlag, open as open_folder, openat, readlinkat},
    sys::stat::Mode,
};

use crate::system::durable;

/// Maximum number of links to follow. The files of a mounted ConfigMap need two.
const LINKS_MAX: usize = 10;

/// Opens a regular file by its path below `root`, like a process that has `root` as its root directory. The call never blocks.
pub(crate) fn open(root: &Path, path: &Path) -> io::Result<File> {
    let folder = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let mut above: Vec<OwnedFd> = vec![open_folder(root, folder, Mode::empty())?];
    // In reverse order: the last element is the next one.
    let mut left: Vec<OsString> = reversed(path);
    let mut links = 0;
    while let Some(name) = left.pop() {
        if name == ".." {
            if above.len() > 1 {
                above.pop();
            }
            continue;
        }
        let at = above.last().expect("the root stays");
        match readlinkat(at, name.as_os_str()) {
            Ok(target) => {
                links += 1;
                if links > LINKS_MAX {
                    return Err(Errno::ELOOP.into());
                }
                let target = PathBuf::from(target);
                if target.is_absolute() {
                    above.truncate(1);
                }
                left.extend(reversed(&target));
                continue;
            }
            // It is not a link.
            Err(Errno::EINVAL) => {}
            Err(err) => return Err(err.into()),
        }
        // If another process replaces the file by a link meanwhile, the link is not followed.
        if left.is_empty() {
            let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
            let file = openat(at, name.as_os_str(), flags, Mode::empty())?;
            return durable::regular(&file.into());
        }
        let next = openat(
            at,
            name.as_os_str(),
            folder | OFlag::O_NOFOLLOW,
            Mode::empty(),
        )?;
        above.push(next);
    }
    Err(io::ErrorKind::IsADirectory.into())
}

fn reversed(path: &Path) -> Vec<OsString> {
    let parts = path.components().rev().filter_map(|part| match part {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        Component::CurDir | Component::RootDir | Component::Prefix(_) => None,
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Read as _, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn links_stay_in_the_container() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        let data = root.join("var/lib/kube-proxy/..2026_12_19");
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("kubeconfig.conf"), "inside").unwrap();
        fs::write(dir.path().join("secret"), "outside").unwrap();
        let folder = root.join("var/lib/kube-proxy");
        // The links that the kubelet creates when it mounts a ConfigMap.
        symlink("..2026_12_19", folder.join("..data")).unwrap();
        symlink("..data/kubeconfig.conf", folder.join("kubeconfig.conf")).unwrap();
        let read = |name: &str| -> io::Result<String> {
            let path = Path::new("/var/lib/kube-proxy").join(name);
            let mut text = String::new();
            open(&root, &path)?.read_to_string(&mut text)?;
            Ok(text)
        };
        assert_eq!(read("kubeconfig.conf").unwrap(), "inside");
        let outside = dir.path().join("secret");
        symlink(&outside, folder.join("absolute")).unwrap();
        symlink("../../../../../secret", folder.join("up")).unwrap();
        symlink("round", folder.join("round")).unwrap();
        nix::unistd::mkfifo(&folder.join("pipe"), Mode::S_IRWXU).unwrap();
        for name in ["absolute", "up", "round", "pipe", ".", "none"] {
            assert!(read(name).is_err(), "{name}");
        }
        symlink("/var/lib/kube-proxy/..data", root.join("elsewhere")).unwrap();
        symlink("/elsewhere/kubeconfig.conf", folder.join("far")).unwrap();
        assert_eq!(read("far").unwrap(), "inside");
    }
}
