//! An archive that is still being written into this node's store.

use std::{
    fs::File,
    io::{BufWriter, Write},
    path::PathBuf,
};

use quorate_backup::store::{Record, Store};

use super::snapshot::{Reserving, has_room_for};
use crate::{
    durable::{self, FileError},
    error::ActionError,
};

/// It is removed unless [`Partial::add`] succeeds. Only the backup service writes one, so its name is fixed.
pub(super) struct Partial<'a> {
    store: &'a Store,
    path: PathBuf,
    file: BufWriter<File>,
}

impl<'a> Partial<'a> {
    /// Fails if the disk has no room for `bytes`.
    pub(super) fn create(store: &'a Store, bytes: u64) -> Result<Self, ActionError> {
        durable::private_folder(&store.folder)?;
        let path = store.folder.join(".partial");
        durable::write(&path, &[], 0o600)?;
        let file = File::create(&path).map_err(FileError::new("write to", &store.folder))?;
        let partial = Self {
            store,
            path,
            file: BufWriter::new(file),
        };
        has_room_for(&store.folder, bytes)?;
        Ok(partial)
    }

    /// A writer that leaves the disk's reserve free.
    pub(super) fn writer(&mut self) -> impl Write {
        Reserving::new(&mut self.file, &self.store.folder)
    }

    /// Syncs the file, reads it again, and adds it to the store if it matches the record.
    pub(super) fn add(mut self, record: &Record) -> Result<(), FileError> {
        let failed = |doing| FileError::new(doing, &self.store.folder);
        let flushed = self.file.flush();
        flushed
            .and_then(|()| self.file.get_ref().sync_all())
            .map_err(failed("write to"))?;
        if !record.matches(&self.path).map_err(failed("read"))? {
            return Err(FileError::senseless(&self.path, "its checksum is wrong"));
        }
        let added = self.store.add(&self.path, record);
        added.map_err(failed("write to"))
    }
}

impl Drop for Partial<'_> {
    fn drop(&mut self) {
        let _or_the_next_backup_overwrites_it = durable::remove(&self.path);
    }
}
