//! An archive that is still arriving. Its name is only known at the end, when [`crate::store::Store::add`] renames it.

use std::{
    fs::{self, DirBuilder, DirEntry, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::Path,
    time::Duration,
};

use tempfile::NamedTempFile;

const PREFIX: &str = ".partial-";

/// A process locks its file before it writes to it, and within this time.
const LOCKED_WITHIN: Duration = Duration::from_secs(60);

/// An incomplete file that only its owner can read. It is locked while it is in use, and removed when this value is dropped.
#[derive(Debug)]
pub struct Partial(NamedTempFile);

impl Partial {
    /// Creates the file, and a private folder if there is none. First removes the files of processes that were killed, because a backup may have
    /// gigabytes.
    ///
    /// # Errors
    /// If the folder cannot be created, read or changed.
    pub fn create(folder: &Path) -> io::Result<Self> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)?;
        for entry in fs::read_dir(folder)? {
            // It may be gone already, or belong to another user.
            let _ = remove_if_abandoned(&entry?);
        }
        let file = NamedTempFile::with_prefix_in(PREFIX, folder)?;
        // On a file system without locks, no other process can take the lock either.
        let _ = file.as_file().lock();
        Ok(Self(file))
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// The file, open for reading and writing.
    pub fn file(&self) -> &File {
        self.0.as_file()
    }
}

fn remove_if_abandoned(entry: &DirEntry) -> io::Result<()> {
    if !entry.file_name().to_str().is_some_and(is_partial) {
        return Ok(());
    }
    let about = entry.metadata()?;
    let is_old = (about.modified()?.elapsed()).is_ok_and(|age| age >= LOCKED_WITHIN);
    let was_locked = about.len() > 0 || is_old;
    if about.is_file() && was_locked && File::open(entry.path())?.try_lock().is_ok() {
        fs::remove_file(entry.path())?;
    }
    Ok(())
}

/// The last two names are those of earlier releases.
fn is_partial(name: &str) -> bool {
    name.starts_with(PREFIX)
        || name == ".partial"
        || (name.starts_with('.') && name.ends_with(".age.partial"))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, io::Write as _, time::SystemTime};

    use super::*;

    #[test]
    fn only_files_of_killed_processes_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let names = || {
            let entries = fs::read_dir(folder.path()).unwrap();
            let names = entries.map(|one| one.unwrap().file_name().into_string().unwrap());
            names.collect::<BTreeSet<String>>()
        };
        let kept = ["cp-1-0123456789ab.age", "notes.age.partial"];
        let abandoned = [".partial-a1B2c3", ".partial", ".cp-1.7-0.age.partial"];
        for name in abandoned.iter().chain(&kept) {
            fs::write(folder.path().join(name), "age").unwrap();
        }
        let empty = File::create(folder.path().join(".partial-empty0")).unwrap();
        empty
            .set_modified(SystemTime::now() - 2 * LOCKED_WITHIN)
            .unwrap();
        let unlocked = ".partial-just00";
        File::create(folder.path().join(unlocked)).unwrap();

        let one = Partial::create(folder.path()).unwrap();
        one.file().write_all(b"age").unwrap();
        let two = Partial::create(folder.path()).unwrap();
        assert!(one.path().exists() && two.path().exists());
        drop((one, two));
        let expected = [kept[0], kept[1], unlocked];
        assert_eq!(names(), expected.map(str::to_owned).into());
    }
}
