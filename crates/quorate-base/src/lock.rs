//! Locks between processes, and between threads that each open the file (`flock`).

use std::{
    fs::{File, TryLockError},
    io,
};

/// The lock on a file or a folder. It is released when this value is dropped, or when the process ends for any reason.
///
/// Never remove a lock file that is still needed: two processes could then lock two different files with the same name.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Waits for an exclusive lock.
    ///
    /// # Errors
    /// If the file system cannot lock files.
    pub fn exclusive(file: File) -> io::Result<Self> {
        file.lock()?;
        Ok(Self(file))
    }

    /// Waits for a shared lock, which excludes only exclusive ones.
    ///
    /// # Errors
    /// Like [`Self::exclusive`].
    pub fn shared(file: File) -> io::Result<Self> {
        file.lock_shared()?;
        Ok(Self(file))
    }

    /// Takes an exclusive lock, unless the file is locked.
    ///
    /// # Errors
    /// Like [`Self::exclusive`].
    pub fn try_exclusive(file: File) -> io::Result<Option<Self>> {
        match file.try_lock() {
            Ok(()) => Ok(Some(Self(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(err)) => Err(err),
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that another thread is starting shares the lock until it executes its program.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_lock_excludes_only_exclusive_ones() {
        let dir = tempfile::tempdir().unwrap();
        let open = || File::open(dir.path()).unwrap();
        let one = FileLock::shared(open()).unwrap();
        let two = FileLock::shared(open()).unwrap();
        drop(one);
        assert!(FileLock::try_exclusive(open()).unwrap().is_none());
        drop(two);
        assert!(FileLock::try_exclusive(open()).unwrap().is_some());
    }

    #[test]
    fn an_inherited_descriptor_does_not_keep_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let open = || File::open(dir.path()).unwrap();
        let file = open();
        let _inherited = file.try_clone().unwrap();
        let lock = FileLock::exclusive(file).unwrap();
        assert!(FileLock::try_exclusive(open()).unwrap().is_none());
        drop(lock);
        assert!(FileLock::try_exclusive(open()).unwrap().is_some());
    }
}
