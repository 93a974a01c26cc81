//! The backup schedule of this host, its backups, and its last restore.

use quorate_backup::store::Store;
use quorate_plan::{
    control_plane::restore::RestoreRecord,
    spec::schedule::{BackupSummary, ScheduledBackups},
};

use super::usable::has_content;
use crate::system::{
    durable::{self, FileError},
    paths::Paths,
};

/// Names in Quorate's state.
pub(crate) const FOLDER: &str = "backups";
pub(crate) const SCHEDULE: &str = "backup-schedule.json";
pub(crate) const FAILURE: &str = "backup-failure.txt";
pub(crate) const RESTORE: &str = "restore.json";

/// The systemd timer.
pub(crate) const TIMER: &str = "quorate-backup.timer";

/// The unit that it starts.
pub(crate) const SERVICE: &str = "quorate-backup.service";

pub(crate) fn look(paths: &Paths) -> Result<Option<Box<ScheduledBackups>>, FileError> {
    let Some(mut own) =
        durable::read_derived_json::<Box<ScheduledBackups>>(&paths.state(SCHEDULE))?
    else {
        return Ok(None);
    };
    own.stored = stored(paths)?;
    own.enabled = paths.unit("timers.target.wants").join(TIMER).is_symlink()
        && has_content(&paths.unit(TIMER))?
        && has_content(&paths.unit(SERVICE))?;
    let service = durable::read_text(&paths.unit(SERVICE))?.unwrap_or_default();
    if paths.is_host() && !crate::programs::binary::is_startable(paths, &service, &own.binary) {
        own.binary.clear();
    }
    own.failure = durable::read_text(&paths.state(FAILURE))?;
    Ok(Some(own))
}

pub(crate) fn restore(paths: &Paths) -> Result<Option<Box<RestoreRecord>>, FileError> {
    durable::read_json(&paths.state(RESTORE))
}

/// The backups of a host without a schedule.
pub(super) fn kept(paths: &Paths) -> Result<Vec<BackupSummary>, FileError> {
    match paths.state(FOLDER).exists() && !has_content(&paths.state(SCHEDULE))? {
        true => stored(paths),
        false => Ok(Vec::new()),
    }
}

fn stored(paths: &Paths) -> Result<Vec<BackupSummary>, FileError> {
    let Some(mark) = super::mark(paths)? else {
        return Ok(Vec::new());
    };
    let store = Store {
        folder: paths.state(FOLDER),
        cluster: mark.cluster,
    };
    let records = store
        .list()
        .map_err(FileError::new("read", &store.folder))?;
    Ok(records.into_iter().map(|record| record.summary).collect())
}
