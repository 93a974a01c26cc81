//! An archive that is still being written into this node's store.

use std::{
    fs::File,
    io::{BufWriter, Write},
};

use quorate_backup::store::{Record, Store};

use super::snapshot::{Reserving, has_room_for};
use crate::{
    error::ActionError,
    system::durable::{self, FileError},
};

/// It is removed unless [`Partial::add`] succeeds.
pub(super) struct Partial<'a> {
    store: &'a Store,
    buffer: BufWriter<File>,
    archive: quorate_backup::Partial,
}

impl<'a> Partial<'a> {
    /// Fails if the disk has no room for `bytes`.
    pub(super) fn create(store: &'a Store, bytes: u64) -> Result<Self, ActionError> {
        let failed = || FileError::new("write to", &store.folder);
        durable::private_folder(&store.folder)?;
        let archive = quorate_backup::Partial::create(&store.folder).map_err(failed())?;
        has_room_for(&store.folder, bytes)?;
        Ok(Self {
            store,
            buffer: BufWriter::new(archive.file().try_clone().map_err(failed())?),
            archive,
        })
    }

    /// A writer that leaves the disk's reserve free.
    pub(super) fn writer(&mut self) -> impl Write {
        Reserving::new(&mut self.buffer, &self.store.folder)
    }

    /// Syncs the file, reads it again, and adds it to the store if it matches the record.
    pub(super) fn add(mut self, record: &Record) -> Result<(), FileError> {
        let failed = |doing| FileError::new(doing, &self.store.folder);
        let flushed = self.buffer.flush();
        flushed
            .and_then(|()| self.archive.file().sync_all())
            .map_err(failed("write to"))?;
        let path = self.archive.path();
        if !record.matches(path).map_err(failed("read"))? {
            return Err(FileError::senseless(path, "its checksum is wrong"));
        }
        self.store.add(path, record).map_err(failed("write to"))
    }
}
