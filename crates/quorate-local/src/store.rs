//! Atomic file writes (write a temporary file, sync, rename), and locks between commands.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use quorate_base::file;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{During, Error, Result};

/// Creates a directory and its missing parents; only root can access the new ones.
pub(crate) fn private_dir(path: &Path) -> Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .during("create", path)
}

/// Creates a directory and its missing parents, readable by all users: for the file systems of hosts.
pub(crate) fn public_dir(path: &Path) -> Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(path)
        .during("create", path)
}

/// Replaces the file at `path` atomically: readers find either the old or the new content, even after a power failure.
pub(crate) fn write(path: &Path, content: &[u8], mode: u32) -> Result<()> {
    file::replace(path, content, mode).during("write", path)
}

/// Writes a value as JSON, readable only by root.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<()> {
    let mut text = serde_json::to_vec_pretty(value).map_err(|source| Error::State {
        path: path.to_owned(),
        source,
    })?;
    text.push(b'\n');
    write(path, &text, 0o600)
}

/// Reads a value written by [`write_json`]; `None` if the file does not exist.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let text = match fs::read(path) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        other => other.during("read", path)?,
    };
    serde_json::from_slice(&text)
        .map(Some)
        .map_err(|source| Error::State {
            path: path.to_owned(),
            source,
        })
}

/// The content of a file; `None` if it does not exist.
pub(crate) fn read_optional(path: &Path) -> Result<Option<String>> {
    match fs::read(path) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(None),
        other => Ok(Some(
            String::from_utf8_lossy(&other.during("read", path)?).into_owned(),
        )),
    }
}

/// The sorted entry names of a directory; empty if it does not exist.
pub(crate) fn entries(dir: &Path) -> Result<Vec<String>> {
    let listing = match fs::read_dir(dir) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.during("list", dir)?,
    };
    let mut names = Vec::new();
    for entry in listing {
        names.push(
            entry
                .during("list", dir)?
                .file_name()
                .to_string_lossy()
                .into_owned(),
        );
    }
    names.sort();
    Ok(names)
}

/// Removes a directory with all its content. Succeeds if it does not exist; fails if it contains a mount point.
pub(crate) fn remove_tree(path: &Path) -> Result<()> {
    if let Some(at) = mounted_below(path)? {
        return Err(Error::Mounted { at });
    }
    match fs::remove_dir_all(path) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other.during("remove", path),
    }
}

/// Removes a file. Succeeds if it does not exist.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other.during("remove", path),
    }
}

fn mounted_below(path: &Path) -> Result<Option<PathBuf>> {
    let table = Path::new("/proc/self/mountinfo");
    let text = fs::read_to_string(table).during("read", table)?;
    let mounted = text
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .map(PathBuf::from);
    Ok(mounted.into_iter().find(|at| at.starts_with(path)))
}

/// Takes a lock with one of the functions of [`quorate_base::lock::FileLock`]. Creates the file and its directory if they do not exist.
pub(crate) fn lock<T>(path: &Path, take: fn(File) -> io::Result<T>) -> Result<T> {
    if let Some(parent) = path.parent() {
        private_dir(parent)?;
    }
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(path)
        .during("open", path)?;
    take(file).during("lock", path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use quorate_base::lock::FileLock;

    use super::*;

    #[test]
    fn a_file_left_half_written_is_never_read() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("state.json");
        write_json(&path, &vec![1, 2]).expect("written");
        fs::write(dir.path().join(".state.json.quorate-new"), b"[3,").expect("a crash's leftover");
        assert_eq!(read_json::<Vec<u8>>(&path).expect("read"), Some(vec![1, 2]));
        write_json(&path, &vec![4]).expect("written over the leftover");
        assert_eq!(read_json::<Vec<u8>>(&path).expect("read"), Some(vec![4]));
        assert_eq!(entries(dir.path()).expect("listed"), ["state.json"]);
        let mode = fs::metadata(&path).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn an_absent_file_is_none_and_a_broken_one_an_error_naming_it() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("state.json");
        assert_eq!(read_json::<u8>(&path).expect("read"), None);
        fs::write(&path, b"{").expect("written");
        let err = read_json::<u8>(&path).expect_err("broken");
        assert_eq!(
            err.to_string(),
            format!("cannot parse the state file {}", path.display())
        );
    }

    #[test]
    fn a_lock_creates_its_directory() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("locks/a");
        let _held = lock(&path, FileLock::exclusive).expect("free");
        let second = lock(&path, FileLock::try_exclusive);
        assert!(second.expect("no I/O error").is_none());
    }
}
