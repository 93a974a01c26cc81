//! Writes the files of a bundle's directory. Each file is written atomically, and only one process can write at a time. Start at [`Folder::lock`].

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use quorate_base::{file, lock::FileLock};
use tempfile::TempDir;
use thiserror::Error;

use crate::digest::{Content, hash_file};
use crate::manifest::{BundlePath, FileEntry, Manifest};

/// The manifest's file name.
pub(crate) const MANIFEST: &str = "manifest.json";
/// Lists the finished files of an incomplete bundle. At the end the manifest replaces it.
pub(crate) const UNFINISHED: &str = ".unfinished.json";
/// The prefix of temporary files and directories. The next run removes those of a killed run.
const SCRATCH: &str = ".scratch-";
/// The directory for downloads that are not complete and verified yet.
pub(crate) const PARTIAL: &str = ".partial";

/// Why a bundle's directory cannot be written.
#[derive(Debug, Error)]
pub enum FolderError {
    /// The directory has other files and is not a bundle.
    #[error("{0} has files in it and is not a bundle\nhint: name an empty or a new folder")]
    NotABundle(PathBuf),
    /// Another process is writing this bundle.
    #[error("another quorate is writing the bundle {0}\nhint: wait until it has finished")]
    Busy(PathBuf),
    /// A file operation failed.
    #[error("cannot {doing} {path}")]
    Io {
        /// The operation.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        err: io::Error,
    },
}

/// Adds the operation and the path to an I/O error.
pub(crate) fn at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FolderError {
    let path = path.to_owned();
    move |err| FolderError::Io { doing, path, err }
}

/// A bundle's directory. This process holds its lock until the value is dropped.
#[derive(Debug)]
pub(crate) struct Folder {
    dir: PathBuf,
    /// The entries of the bundle that was here before, complete or not. They are reused where they match.
    pub(crate) previous: Vec<FileEntry>,
    /// Whether the previous manifest, if any, still exists.
    sealed: Cell<bool>,
    _lock: FileLock,
}

impl Folder {
    /// Creates the directory if it does not exist, and locks it for writing.
    ///
    /// # Errors
    /// If the directory has files that are not a bundle, or another process has locked it.
    pub(crate) fn lock(dir: &Path) -> Result<Self, FolderError> {
        fs::create_dir_all(dir).map_err(at("create", dir))?;
        let lock = File::open(dir).map_err(at("open", dir))?;
        let lock = FileLock::try_exclusive(lock).map_err(at("lock", dir))?;
        let lock = lock.ok_or_else(|| FolderError::Busy(dir.to_owned()))?;
        let mut ours = false;
        let mut others = false;
        for entry in fs::read_dir(dir).map_err(at("list", dir))? {
            let entry = entry.map_err(at("list", dir))?;
            let name = entry.file_name();
            match name.to_str() {
                Some(MANIFEST | UNFINISHED) => ours = true,
                Some(name) if is_scratch(name) => {
                    let left = entry.path();
                    let folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
                    let removed = if folder {
                        fs::remove_dir_all(&left)
                    } else {
                        fs::remove_file(&left)
                    };
                    removed.map_err(at("remove", &left))?;
                }
                Some(PARTIAL) => {}
                _ => others = true,
            }
        }
        if others && !ours {
            return Err(FolderError::NotABundle(dir.to_owned()));
        }
        // Treat unreadable files as absent. Everything is then built or fetched again.
        let read = |name: &str| fs::read(dir.join(name)).ok();
        let unfinished = read(UNFINISHED)
            .and_then(|bytes| serde_json::from_slice::<Vec<FileEntry>>(&bytes).ok());
        let finished = || {
            read(MANIFEST)
                .and_then(|bytes| Manifest::from_bytes(&bytes).ok())
                .map(|m| m.files)
        };
        let previous = unfinished.or_else(finished).unwrap_or_default();
        Ok(Self {
            dir: dir.to_owned(),
            previous,
            sealed: Cell::new(true),
            _lock: lock,
        })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Creates a temporary directory on the same file system.
    pub(crate) fn scratch(&self) -> Result<TempDir, FolderError> {
        tempfile::Builder::new()
            .prefix(SCRATCH)
            .tempdir_in(&self.dir)
            .map_err(at("create a scratch folder in", &self.dir))
    }

    /// Whether the file of an entry exists with exactly this content.
    pub(crate) fn holds(&self, entry: &FileEntry) -> bool {
        let path = entry.path.under(&self.dir);
        let Ok(meta) = fs::symlink_metadata(&path) else {
            return false;
        };
        let fits =
            meta.is_file() && meta.len() == entry.size && (!entry.role.runs() || runnable(&meta));
        fits && hash_file(&path, &mut |_| {}).is_ok_and(|content| content.sha256 == entry.sha256)
    }

    /// Writes a file atomically: under a temporary name, then renamed.
    pub(crate) fn write(
        &self,
        path: &BundlePath,
        runs: bool,
        fill: impl FnOnce(&mut dyn Write) -> io::Result<Content>,
    ) -> Result<Content, FolderError> {
        self.unseal()?;
        let target = path.under(&self.dir);
        let parent = target
            .parent()
            .expect("a bundle path has a folder above it");
        fs::create_dir_all(parent).map_err(at("create", parent))?;
        let scratch = self.scratch()?;
        let fresh = scratch.path().join("file");
        let write = || -> io::Result<Content> {
            // Use 1 MiB, because tar writes small pieces and disks are faster with large ones.
            let mut out = BufWriter::with_capacity(1 << 20, File::create(&fresh)?);
            let content = fill(&mut out)?;
            out.flush()?;
            place(&fresh, &target, runs)?;
            Ok(content)
        };
        write().map_err(at("write", &target))
    }

    /// Removes the old manifest before the first of its files is replaced. So a directory that can be opened is always complete.
    fn unseal(&self) -> Result<(), FolderError> {
        if self.sealed.get() {
            self.record(&self.previous)
        } else {
            Ok(())
        }
    }

    /// Moves a finished file from the same file system into place.
    pub(crate) fn take(
        &self,
        from: &Path,
        path: &BundlePath,
        runs: bool,
    ) -> Result<(), FolderError> {
        self.unseal()?;
        let target = path.under(&self.dir);
        let parent = target
            .parent()
            .expect("a bundle path has a folder above it");
        fs::create_dir_all(parent).map_err(at("create", parent))?;
        place(from, &target, runs).map_err(at("write", &target))
    }

    /// Records the finished files. From now on until [`Folder::finish`] the directory cannot be opened as a bundle.
    pub(crate) fn record(&self, entries: &[FileEntry]) -> Result<(), FolderError> {
        let bytes = serde_json::to_vec(entries).expect("entries serialize");
        write_whole(&self.dir.join(UNFINISHED), &bytes)?;
        self.sealed.set(false);
        remove(&self.dir.join(MANIFEST))
    }

    /// Completes the bundle: removes files that only the previous bundle had, and writes the manifest last. Does not rewrite a manifest with the same
    /// bytes.
    pub(crate) fn finish(&self, manifest: &[u8], files: &[FileEntry]) -> Result<(), FolderError> {
        for old in self
            .previous
            .iter()
            .filter(|old| !files.iter().any(|file| file.path == old.path))
        {
            remove(&old.path.under(&self.dir))?;
        }
        let partial = self.dir.join(PARTIAL);
        match fs::remove_dir_all(&partial) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => {
                return Err(at("remove", &partial)(err));
            }
            _ => {}
        }
        let path = self.dir.join(MANIFEST);
        if !fs::read(&path).is_ok_and(|old| old == manifest) {
            write_whole(&path, manifest)?;
        }
        remove(&self.dir.join(UNFINISHED))
    }
}

/// Gives a finished file its mode and its name. It is on disk before the manifest lists it.
fn place(from: &Path, to: &Path, runs: bool) -> io::Result<()> {
    let mode = if runs { 0o755 } else { 0o644 };
    fs::set_permissions(from, fs::Permissions::from_mode(mode))?;
    File::open(from)?.sync_all()?;
    file::rename(from, to)
}

/// Whether a path relative to the bundle is a temporary file of this program and not part of the bundle.
pub(crate) fn is_work(path: &Path) -> bool {
    path.to_str()
        .is_some_and(|name| name == PARTIAL || name == UNFINISHED || is_scratch(name))
}

/// What a killed process may leave in the folder.
fn is_scratch(name: &str) -> bool {
    name.starts_with(SCRATCH) || file::is_unfinished(name)
}

/// Whether all users may execute a file.
pub(crate) fn runnable(meta: &fs::Metadata) -> bool {
    meta.permissions().mode() & 0o111 == 0o111
}

fn remove(path: &Path) -> Result<(), FolderError> {
    match fs::remove_file(path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(at("remove", path)(err)),
        _ => Ok(()),
    }
}

/// Replaces a small file atomically.
pub(crate) fn write_whole(path: &Path, bytes: &[u8]) -> Result<(), FolderError> {
    file::replace(path, bytes, 0o644).map_err(at("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Role, tests::manifest_of};

    #[test]
    fn a_folder_of_something_else_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("thesis.tex"), "precious").unwrap();
        assert!(matches!(
            Folder::lock(dir.path()),
            Err(FolderError::NotABundle(_))
        ));
    }

    #[test]
    fn one_writer_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let first = Folder::lock(dir.path()).unwrap();
        assert!(matches!(
            Folder::lock(dir.path()),
            Err(FolderError::Busy(_))
        ));
        drop(first);
        Folder::lock(dir.path()).unwrap();
    }

    #[test]
    fn an_interrupted_run_is_continued_and_its_scratch_removed() {
        let dir = tempfile::tempdir().unwrap();
        let entries = manifest_of(&[("bin/a", Role::Binary, b"a")]).files;
        let folder = Folder::lock(dir.path()).unwrap();
        let kept = folder.scratch().unwrap().keep();
        folder.record(&entries).unwrap();
        drop(folder);
        let folder = Folder::lock(dir.path()).unwrap();
        assert_eq!(folder.previous, entries);
        assert!(!kept.exists());
    }

    #[test]
    fn files_no_longer_listed_go_with_the_next_manifest() {
        let dir = tempfile::tempdir().unwrap();
        let old = manifest_of(&[("bin/a", Role::Binary, b"a"), ("bin/b", Role::Binary, b"b")]);
        let folder = Folder::lock(dir.path()).unwrap();
        for entry in &old.files {
            folder
                .write(&entry.path, true, |out| {
                    out.write_all(b"x").map(|()| Content {
                        size: 1,
                        sha256: entry.sha256,
                    })
                })
                .unwrap();
        }
        folder.finish(&old.to_bytes(), &old.files).unwrap();
        drop(folder);

        let new = manifest_of(&[("bin/b", Role::Binary, b"b")]);
        let folder = Folder::lock(dir.path()).unwrap();
        folder.finish(&new.to_bytes(), &new.files).unwrap();
        assert!(!dir.path().join("bin/a").exists());
        assert!(dir.path().join("bin/b").exists());
        assert_eq!(fs::read(dir.path().join(MANIFEST)).unwrap(), new.to_bytes());
    }
}
