//! Reads and writes files on a host, with errors that contain the path. [`quorate_base::file`] writes them atomically.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::{
        fd::AsRawFd as _,
        unix::fs::{FileTypeExt as _, PermissionsExt},
    },
    path::{Path, PathBuf},
};

use quorate_base::file;
use serde::{Serialize, de::DeserializeOwned};

use crate::system::{links, shown};

/// Maximum size of a file that is read completely, in bytes. Certificates, manifests and state files have less than 100 KiB.
pub(crate) const FILE_BYTES_MAX: u64 = 8 << 20;

/// A file or folder that could not be used. The message never contains its content.
#[derive(Debug, thiserror::Error)]
#[error("cannot {doing} `{}`", path.display())]
pub struct FileError {
    /// The failed action, as a verb such as `read`.
    pub doing: &'static str,
    /// The path.
    pub path: PathBuf,
    /// The reason.
    #[source]
    pub source: io::Error,
}

impl FileError {
    pub(crate) fn new(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
        let path = path.to_owned();
        move |source| FileError {
            doing,
            path,
            source,
        }
    }

    /// A file whose content is invalid.
    pub(crate) fn senseless(
        path: &Path,
        why: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        FileError {
            doing: "understand",
            path: path.to_owned(),
            source: io::Error::new(io::ErrorKind::InvalidData, why),
        }
    }
}

/// Replaces `path` by a file with this content and mode. Creates missing parent folders with mode 0755.
pub(crate) fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), FileError> {
    let folder = path
        .parent()
        .expect("a file to write has a parent directory");
    fs::create_dir_all(folder).map_err(FileError::new("make the folder", folder))?;
    file::replace(path, bytes, mode).map_err(FileError::new("write", path))
}

/// Like [`write()`], but only if the content or the mode differs. Returns whether it changed the file.
pub(crate) fn write_if_different(path: &Path, bytes: &[u8], mode: u32) -> Result<bool, FileError> {
    let same_mode = fs::metadata(path).is_ok_and(|meta| meta.permissions().mode() & 0o7777 == mode);
    if same_mode && read(path)?.as_deref() == Some(bytes) {
        return Ok(false);
    }
    write(path, bytes, mode)?;
    Ok(true)
}

/// Renames a file or folder durably. A file is synced first, because kubeadm does not do that.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    if from.symlink_metadata().is_ok_and(|about| about.is_file()) {
        File::open(from)
            .and_then(|file| file.sync_all())
            .map_err(FileError::new("sync", from))?;
    }
    file::rename(from, to).map_err(FileError::new("move into place", to))
}

/// Syncs the entries of a folder.
pub(crate) fn sync_folder(folder: &Path) -> Result<(), FileError> {
    file::sync_folder(folder).map_err(FileError::new("sync the folder", folder))
}

/// Removes a file. It is no error if the file does not exist.
pub(crate) fn remove(path: &Path) -> Result<(), FileError> {
    match fs::remove_file(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(FileError::new("remove", path)),
    }
}

/// Creates a folder that only root can enter.
pub(crate) fn private_folder(path: &Path) -> Result<(), FileError> {
    fs::create_dir_all(path)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o700)))
        .map_err(FileError::new("make the folder", path))
}

/// Opens a regular file for reading. Nothing else is opened: a pipe would block, and opening a device can trigger it, such as a watchdog.
///
/// Only root's links are followed: see [`links`]. Files that a pod controls are opened by [`crate::system::beneath::open`] instead.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    regular(&links::resolve(path)?)
}

/// Opens the file behind a descriptor of `O_PATH` for reading, if it is a regular one. Replacing the file meanwhile has no effect.
pub(crate) fn regular(handle: &File) -> io::Result<File> {
    let kind = handle.metadata()?.file_type();
    if kind.is_file() {
        File::open(format!("/proc/self/fd/{}", handle.as_raw_fd()))
    } else if kind.is_dir() {
        Err(no_file("a folder"))
    } else if kind.is_fifo() {
        Err(no_file("a pipe"))
    } else if kind.is_socket() {
        Err(no_file("a socket"))
    } else if kind.is_symlink() {
        Err(no_file("a link"))
    } else {
        Err(no_file("a device"))
    }
}

/// An error whose text names the actual file type.
fn no_file(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("it is {what}, not a file"),
    )
}

/// The content of a file. `None`: the file does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    let file = match open(path) {
        Err(err)
            if matches!(
                err.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            return Ok(None);
        }
        result => result.map_err(FileError::new("read", path))?,
    };
    // Some files contain keys. A buffer that grows would leave copies of them in memory.
    let size = file.metadata().map_or(0, |about| about.len());
    let mut bytes = Vec::with_capacity(size.min(FILE_BYTES_MAX) as usize + 1);
    file.take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(FileError::new("read", path))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(FileError::senseless(path, "it exceeds the size limit"));
    }
    Ok(Some(bytes))
}

/// The text of a file. `None`: the file does not exist. Invalid UTF-8 is replaced.
pub(crate) fn read_text(path: &Path) -> Result<Option<String>, FileError> {
    Ok(read(path)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

/// A value from a JSON file. `None`: the file does not exist.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, FileError> {
    let Some(bytes) = read(path)? else {
        return Ok(None);
    };
    // The parser's message would quote the unexpected content.
    serde_json::from_slice(&bytes).map(Some).map_err(|err| {
        let place = shown::place(err.line() as u64, err.column() as u64);
        FileError::senseless(path, format!("it is not the expected JSON{place}"))
    })
}

/// Like [`read_json`], for a file that Quorate can write again. An empty one counts as missing.
pub(crate) fn read_derived_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, FileError> {
    match fs::metadata(path) {
        Ok(about) if about.is_file() && about.len() == 0 => Ok(None),
        Ok(_) | Err(_) => read_json(path),
    }
}

/// Stores a value as JSON that only root can read.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<(), FileError> {
    let mut bytes = serde_json::to_vec_pretty(value).expect("what we keep has a JSON form");
    bytes.push(b'\n');
    write(path, &bytes, 0o600)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_exact_and_changed_when_wrong() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b/key");
        assert!(write_if_different(&path, b"x", 0o600).unwrap());
        assert!(!write_if_different(&path, b"x", 0o600).unwrap());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(write_if_different(&path, b"x", 0o600).unwrap());
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o600);
    }

    #[test]
    fn absent_is_none_and_garbage_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        assert!(read_json::<u32>(&path).unwrap().is_none());
        fs::write(&path, b"{").unwrap();
        let err = read_json::<u32>(&path).unwrap_err();
        assert!(err.to_string().starts_with("cannot understand"), "{err}");
        fs::write(&path, "\n  \"hunter2\"").unwrap();
        let err = shown::chain(&read_json::<u32>(&path).unwrap_err());
        assert!(err.contains("line 2") && !err.contains("hunter2"), "{err}");
    }

    #[test]
    fn only_files_are_read_and_nothing_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let place = |name: &str| dir.path().join(name);
        let _socket = std::os::unix::net::UnixListener::bind(place("socket")).unwrap();
        nix::unistd::mkfifo(&place("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::create_dir(place("folder")).unwrap();
        for name in ["socket", "pipe", "folder"] {
            let err = shown::chain(&read(&place(name)).unwrap_err());
            assert!(
                err.contains(&format!("it is a {name}, not a file")),
                "{err}"
            );
        }
    }

    #[test]
    fn a_link_is_only_followed_to_a_regular_file() {
        let dir = tempfile::tempdir().unwrap();
        let place = |name: &str| dir.path().join(name);
        fs::write(place("file"), "text").unwrap();
        std::os::unix::fs::symlink("file", place("to-file")).unwrap();
        assert_eq!(read_text(&place("to-file")).unwrap().unwrap(), "text");
        // Without a terminal, opening this device would fail with another error.
        std::os::unix::fs::symlink("/dev/tty", place("to-device")).unwrap();
        let err = shown::chain(&read(&place("to-device")).unwrap_err());
        assert!(err.contains("it is a device, not a file"), "{err}");
    }
}
