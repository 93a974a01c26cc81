//! Exchanges archives with the operator's machine, on a channel of their own.

use std::{
    cell::RefCell,
    fs::File,
    io::{self, Read, Write},
    path::PathBuf,
};

use quorate_backup::archive;
use quorate_plan::protocol::wire::{BackupLine, BackupOrder, BackupSource};

use super::{
    parts::Parts,
    scheduled,
    take::{Origin, Taken, WorkFolder},
};
use crate::{
    error::ActionError,
    system::{
        durable::{self, FileError},
        paths::Paths,
        removal, shown,
    },
};

/// The folder with the extracted backup of a restore, until its data is staged.
pub(crate) const RECEIVED: &str = "restore-received";

/// Writes [`BackupLine`]s, then an encrypted archive in parts.
///
/// # Errors
/// If the backup fails or is damaged, or the connection closes.
pub async fn send_archive(
    paths: &Paths,
    order: &BackupOrder,
    out: impl Write,
) -> Result<(), ActionError> {
    let out = RefCell::new(out);
    let send = |line: BackupLine| {
        let mut out = out.borrow_mut();
        // A closed connection also fails the archive, after which the snapshot is removed.
        let _ = writeln!(out, "{}", serde_json::json!(line)).and_then(|()| out.flush());
    };
    let (origin, recipients) = match &order.source {
        BackupSource::Member { recipients } => (Origin::Member, recipients),
        BackupSource::DataDirectory { recipients } => (Origin::DataDirectory, recipients),
        BackupSource::Scheduled(summary) => {
            let store = scheduled::store(paths, &order.cluster);
            let path = store.path(summary);
            let records = store
                .list()
                .map_err(FileError::new("read", &store.folder))?;
            let record = records.iter().find(|record| record.summary == *summary);
            let intact = record.map_or(Ok(false), |record| record.matches(&path));
            if !intact.map_err(FileError::new("read", &path))? {
                return Err(FileError::senseless(
                    &path,
                    "it is gone or damaged: fetch another backup",
                )
                .into());
            }
            send(BackupLine::Archive(summary.clone()));
            let mut parts = Parts::new(out.into_inner());
            let sent = File::open(&path).and_then(|mut file| io::copy(&mut file, &mut parts));
            sent.and_then(|_| parts.end())
                .map_err(FileError::new("send", &path))?;
            return Ok(());
        }
    };
    let say = |line: &str| send(BackupLine::Progress(shown::line(line)));
    let taken = Box::pin(Taken::new(
        paths,
        &order.cluster,
        &order.node,
        origin,
        recipients,
        &say,
    ))
    .await?;
    send(BackupLine::Archive(taken.description.summary.clone()));
    let parts = taken.write(Parts::new(out.into_inner()))?;
    parts
        .end()
        .map_err(FileError::new("send the archive from", &paths.state("")))?;
    Ok(())
}

/// The folder of an extracted backup.
pub(crate) fn received(paths: &Paths, snapshot_sha256: &str) -> PathBuf {
    paths.state(RECEIVED).join(snapshot_sha256)
}

/// Extracts and verifies the decrypted archive of a restore.
///
/// # Errors
/// If it is incomplete, or would fill the disk.
pub fn receive_archive(
    paths: &Paths,
    snapshot_bytes: u64,
    from: impl Read,
) -> Result<(), ActionError> {
    let folder = WorkFolder::new(paths, "restore-transfer", &|_| {})?;
    super::snapshot::has_room_for(&folder.path, snapshot_bytes)?;
    let extracted = folder.path.join("extracted");
    let contents = archive::read(from, Some(&extracted))?;
    let place = received(paths, &contents.description.summary.snapshot_sha256);
    // An action of an interrupted run may be reading the same backup.
    if !place.exists() {
        removal::remove_folder(&paths.state(RECEIVED))?;
        durable::private_folder(&paths.state(RECEIVED))?;
        durable::rename(&extracted, &place)?;
    }
    Ok(())
}
