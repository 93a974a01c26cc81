//! Writes files atomically and durably. The new content is written to a temporary file in the same folder, synced, and renamed, and then the folder
//! is synced. A reader finds either the old content or the new one, also after a power loss. The folder of a file must exist.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown, symlink},
    path::{Path, PathBuf},
    process,
    sync::atomic::{AtomicU64, Ordering},
};

use crate::lock::FileLock;

/// Part of the name of every temporary file.
const UNFINISHED: &str = ".quorate-new";

/// Writes the file at `path` with exactly this mode. Replaces an existing file.
///
/// # Errors
/// If the new file cannot be written or renamed. An existing file is unchanged in that case.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut new = Replacement::begin(path)?;
    new.file().write_all(bytes)?;
    new.finish(mode)
}

/// Replaces the content of an existing file, and keeps its mode and owner. If the path is a link, replaces its target.
///
/// # Errors
/// Like [`replace`].
pub fn replace_content(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let about = fs::metadata(path)?;
    let mut new = Replacement::begin(&fs::canonicalize(path)?)?;
    new.file().write_all(bytes)?;
    match fchown(new.file(), Some(about.uid()), Some(about.gid())) {
        // Without root rights, the file already has the correct owner.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        result => result?,
    }
    new.finish(about.mode() & 0o7777)
}

/// Makes `path` a symbolic link to `target`. Replaces an existing file or link.
///
/// # Errors
/// Like [`replace`].
pub fn replace_link(path: &Path, target: &Path) -> io::Result<()> {
    let new = Unfinished::beside(path)?;
    symlink(target, &new.path)?;
    new.rename(path)
}

/// Like [`replace`], for content that arrives in parts. The existing file is unchanged until [`Replacement::finish`].
#[derive(Debug)]
pub struct Replacement {
    to: PathBuf,
    file: File,
    new: Unfinished,
}

impl Replacement {
    /// Creates an empty temporary file for `path`, which only its owner can access.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn begin(path: &Path) -> io::Result<Self> {
        let new = Unfinished::beside(path)?;
        let mut options = OpenOptions::new();
        let options = options.write(true).create_new(true).mode(0o600);
        Ok(Self {
            to: path.to_owned(),
            file: options.open(&new.path)?,
            new,
        })
    }

    /// The temporary file.
    pub fn file(&mut self) -> &mut File {
        &mut self.file
    }

    /// Gives the file exactly this mode, and its name.
    ///
    /// # Errors
    /// Like [`replace`].
    pub fn finish(self, mode: u32) -> io::Result<()> {
        let to = self.to.clone();
        self.close(mode)?.rename(&to)
    }

    /// A program cannot be started while its file is open for writing.
    fn close(self, mode: u32) -> io::Result<Unfinished> {
        // This mode is not reduced by the umask.
        self.file.set_permissions(Permissions::from_mode(mode))?;
        self.file.sync_all()?;
        Ok(self.new)
    }
}

/// Creates the file at `path` with exactly this mode.
///
/// # Errors
/// [`io::ErrorKind::AlreadyExists`] if `path` exists; otherwise like [`replace`].
pub fn create(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut new = Replacement::begin(path)?;
    new.file().write_all(bytes)?;
    let new = new.close(mode)?;
    match fs::hard_link(&new.path, path) {
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => return Err(err),
        // The file system has no hard links. Reserve the name with an empty file instead.
        Err(_) => {
            File::create_new(path)?;
            fs::rename(&new.path, path)?;
        }
        Ok(()) => fs::remove_file(&new.path)?,
    }
    sync(&new.folder)
}

/// Renames a file or folder within its file system, and syncs the folder. The content must be synced already.
///
/// # Errors
/// If it cannot be renamed, or if the folder cannot be synced.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_folder(folder_of(to))
}

/// Syncs the entries of a folder.
///
/// # Errors
/// If the folder cannot be opened or synced.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    sync(&File::open(folder)?)
}

fn sync(folder: &File) -> io::Result<()> {
    match folder.sync_all() {
        // Some network file systems cannot sync a folder.
        Err(err) if err.kind() == io::ErrorKind::InvalidInput => Ok(()),
        result => result,
    }
}

/// Whether this is the name of a temporary file. Such a file remains if the process that wrote it was killed.
pub fn is_unfinished(name: &str) -> bool {
    name.starts_with('.') && name.contains(UNFINISHED)
}

/// The parent folder of a path.
fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    }
}

/// The name of a temporary file. The file is removed when this value is dropped.
#[derive(Debug)]
struct Unfinished {
    path: PathBuf,
    folder: File,
    /// The lock on the folder, unless another writer has it.
    _lock: Option<FileLock>,
}

impl Unfinished {
    fn beside(to: &Path) -> io::Result<Self> {
        let name = to.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        // The leading dot hides the file from the kubelet's manifest folder.
        let mut name = format!(".{}{UNFINISHED}", name.to_string_lossy());
        let folder = File::open(folder_of(to))?;
        // Only the writer that has locked the folder may use the plain name, and remove a file that a killed process left there. All others use a
        // unique name.
        let lock = FileLock::try_exclusive(folder.try_clone()?).unwrap_or(None);
        if lock.is_none() {
            static COUNT: AtomicU64 = AtomicU64::new(0);
            let count = COUNT.fetch_add(1, Ordering::Relaxed);
            name += &format!("-{}-{count}", process::id());
        }
        let path = to.with_file_name(name);
        match fs::remove_file(&path) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(err),
            _ => {}
        }
        Ok(Self {
            path,
            folder,
            _lock: lock,
        })
    }

    fn rename(self, to: &Path) -> io::Result<()> {
        fs::rename(&self.path, to)?;
        sync(&self.folder)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // After a rename, the file does not exist any more.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name();
        entries
            .map(|entry| name(entry).into_string().unwrap())
            .collect()
    }

    #[test]
    fn what_a_killed_process_left_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        replace(&path, b"old", 0o600).unwrap();
        let left = ".state.json.quorate-new";
        assert!(is_unfinished(left) && !is_unfinished("state.json"));
        fs::write(dir.path().join(left), b"ne").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        replace(&path, b"new", 0o640).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o640);
        assert_eq!(names(dir.path()), ["state.json"]);
    }

    #[test]
    fn an_existing_file_is_never_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        create(&path, b"first", 0o600).unwrap();
        let err = create(&path, b"second", 0o600).unwrap_err();
        assert_eq!(err.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!(names(dir.path()), ["key"]);
    }

    #[test]
    fn writers_at_the_same_time_do_not_mix_their_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("shared");
        std::thread::scope(|scope| {
            for byte in 0..8u8 {
                let path = &path;
                scope.spawn(move || {
                    for _ in 0..20 {
                        replace(path, &vec![byte; 10_000], 0o600).unwrap();
                        let seen = fs::read(path).unwrap();
                        assert!(seen.len() == 10_000 && seen.iter().all(|b| *b == seen[0]));
                    }
                });
            }
        });
        assert_eq!(names(dir.path()), ["shared"]);
    }

    #[test]
    fn an_abandoned_replacement_leaves_the_old_file_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("kubelet");
        replace(&path, b"old", 0o755).unwrap();
        let mut new = Replacement::begin(&path).unwrap();
        new.file().write_all(b"half").unwrap();
        assert_eq!(
            new.file().metadata().unwrap().permissions().mode() & 0o077,
            0
        );
        drop(new);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_link_replaces_a_file_or_a_link_without_following_it() {
        let folder = tempfile::tempdir().unwrap();
        let [path, first, second] = ["current", "1", "2"].map(|name| folder.path().join(name));
        replace(&path, b"old", 0o600).unwrap();
        replace(&first, b"first", 0o600).unwrap();
        replace_link(&path, &first).unwrap();
        replace_link(&path, &second).unwrap();
        assert_eq!(fs::read_link(&path).unwrap(), second);
        assert_eq!(fs::read(&first).unwrap(), b"first");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }
}
