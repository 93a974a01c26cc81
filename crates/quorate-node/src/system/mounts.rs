//! The kernel's list of mounts, and the programs that keep a mount in use. Start at [`Mounts::read`].

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};

use crate::system::{durable::FileError, paths::Paths, process::Process, shown};

/// One mount.
#[derive(Debug, PartialEq, Eq)]
struct Mount {
    /// Device number of its file system.
    device: u64,
    /// Its mount point.
    place: PathBuf,
}

/// All mounts, in the order in which they were mounted. If several have the same mount point, the last one is visible.
#[derive(Debug)]
pub(crate) struct Mounts(Vec<Mount>);

impl Mounts {
    /// Reads the mounts of the current thread: tests use separate mount namespaces.
    pub(crate) fn read() -> Result<Self, FileError> {
        let path = Path::new("/proc/thread-self/mountinfo");
        let text = fs::read(path).map_err(FileError::new("read", path))?;
        Ok(Self::parse(&text))
    }

    /// Parses the text of `mountinfo`. Skips invalid lines.
    pub(crate) fn parse(text: &[u8]) -> Self {
        let mount = |line: &[u8]| {
            let mut words = line.split(|byte| *byte == b' ').skip(2);
            let device = std::str::from_utf8(words.next()?).ok()?;
            let (major, minor) = device.split_once(':')?;
            Some(Mount {
                device: nix::sys::stat::makedev(major.parse().ok()?, minor.parse().ok()?),
                // The next word is the root of the mount within its file system.
                place: unescaped(words.nth(1)?),
            })
        };
        Self(
            text.split(|byte| *byte == b'\n')
                .filter_map(mount)
                .collect(),
        )
    }

    /// The device that is mounted at a path.
    pub(crate) fn at(&self, place: &Path) -> Option<u64> {
        let mut mounts = self.0.iter().rev();
        mounts.find_map(|mount| (mount.place == place).then_some(mount.device))
    }

    /// Another mount point of that device than `place`.
    pub(crate) fn elsewhere(&self, device: u64, place: &Path) -> Option<&Path> {
        let mut mounts = self.0.iter();
        mounts.find_map(|mount| {
            (mount.device == device && mount.place != place).then_some(mount.place.as_path())
        })
    }

    /// The mount points below a folder, whose path must not contain links. A mount on the folder itself is not included.
    pub(crate) fn below(&self, folder: &Path) -> Vec<&Path> {
        let places = self.0.iter().map(|mount| mount.place.as_path());
        places
            .filter(|place| *place != folder && place.starts_with(folder))
            .collect()
    }
}

/// Decodes a path: the kernel writes white space and backslashes as three octal digits.
fn unescaped(word: &[u8]) -> PathBuf {
    let mut out = Vec::with_capacity(word.len());
    let mut rest = word;
    while let [first, after @ ..] = rest {
        let octal = |digits: &[u8]| {
            let text = std::str::from_utf8(digits).ok()?;
            u8::from_str_radix(text, 8).ok()
        };
        match (first, after.get(..3).and_then(octal)) {
            (b'\\', Some(byte)) => {
                out.push(byte);
                rest = &after[3..];
            }
            _ => {
                out.push(*first);
                rest = after;
            }
        }
    }
    OsString::from_vec(out).into()
}

/// Files that the host's own programs have open. Programs in containers have separate mount namespaces, and do not keep the host's mounts in use.
pub(crate) struct Uses(Vec<(String, PathBuf)>);

impl Uses {
    /// Reads the open files of all programs except the kubelet, which releases its mounts itself. A program that ends meanwhile is ignored.
    pub(crate) fn read() -> Self {
        let own = fs::read_link("/proc/thread-self/ns/mnt").ok();
        let mut found = Vec::new();
        for process in Process::all(&Paths::host()).unwrap_or_default() {
            if fs::read_link(process.entry("ns/mnt")).ok() != own {
                continue;
            }
            let name = process.name();
            if name == "kubelet" {
                continue;
            }
            let program = shown::line(&format!("{name} ({})", process.id));
            let links = ["cwd", "root", "exe"].map(|link| fs::read_link(process.entry(link)));
            let places = process.open_files().chain(links.into_iter().flatten());
            found.extend(places.map(|place| (program.clone(), place)));
        }
        Self(found)
    }

    /// Programs that have a file open at or below a path, by name and process ID.
    pub(crate) fn of(&self, place: &Path) -> BTreeSet<String> {
        let there = self.0.iter().filter(|(_, open)| open.starts_with(place));
        there.map(|(program, _)| program.clone()).collect()
    }
}

/// Describes a mount for a message, with the programs that keep it in use.
pub(crate) fn told(place: &Path, users: &BTreeSet<String>) -> String {
    let place = shown::line(&place.to_string_lossy());
    let users: Vec<&str> = users.iter().map(String::as_str).collect();
    if users.is_empty() {
        place
    } else {
        format!("{place} (in use by {})", users.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_by_place_and_device() {
        let mounts = Mounts::parse(
            b"24 1 259:1 / / rw - ext4 /dev/root rw\n\
              31 24 259:5 / /var/lib/quorate/etcd rw,noatime shared:1 - ext4 /dev/nvme1n1 rw\n\
              32 24 259:5 /data /var/lib/etcd rw,noatime shared:1 master:3 - ext4 /dev/nvme1n1 rw\n\
              40 24 0:50 / /var/lib/etcd/a\\040b\\134c rw - tmpfs tmpfs rw\n\
              nonsense\n",
        );
        let disk = nix::sys::stat::makedev(259, 5);
        let top = Path::new("/var/lib/quorate/etcd");
        let data = Path::new("/var/lib/etcd");
        assert_eq!(mounts.at(data), Some(disk));
        assert_eq!(mounts.at(Path::new("/var/lib")), None);
        assert_eq!(mounts.elsewhere(disk, top), Some(data));
        assert_eq!(mounts.elsewhere(disk + 1, top), None);
        assert_eq!(mounts.below(data), [Path::new("/var/lib/etcd/a b\\c")]);
        assert!(mounts.below(Path::new("/var/lib/et")).is_empty());
    }

    #[test]
    fn who_has_something_open() {
        let folder = tempfile::tempdir().unwrap();
        let place = folder.path().canonicalize().unwrap();
        assert!(Uses::read().of(&place).is_empty());
        let open = fs::File::create(place.join("x")).unwrap();
        let users = Uses::read().of(&place);
        let own = format!("({})", std::process::id());
        assert!(users.iter().any(|user| user.ends_with(&own)), "{users:?}");
        assert!(told(&place, &users).contains("in use by "));
        drop(open);
        assert_eq!(told(Path::new("/a\u{1b}"), &BTreeSet::new()), "/a\\u{1b}");
    }
}
