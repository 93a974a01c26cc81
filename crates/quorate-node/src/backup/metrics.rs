//! The results of scheduled backups, for node_exporter's textfile collector.

use std::path::PathBuf;

use crate::{
    facts::backups,
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

/// The collector's directory in Debian's package, and the usual one elsewhere.
const FOLDERS: [&str; 2] = [
    "/var/lib/prometheus/node-exporter",
    "/var/lib/node_exporter/textfile_collector",
];

fn files(paths: &Paths) -> impl Iterator<Item = PathBuf> {
    let folders = FOLDERS.map(|folder| paths.at(folder)).into_iter();
    folders
        .filter(|folder| folder.is_dir())
        .map(|folder| folder.join("quorate-backup.prom"))
}

/// Writes the metrics into each of those directories that exists. Without a schedule, it removes them.
pub(crate) fn update(paths: &Paths) -> Result<(), FileError> {
    let Some(own) = backups::look(paths)? else {
        return files(paths).try_for_each(|file| durable::remove(&file));
    };
    let newest = own.newest(crate::utc::now());
    let gauges = [
        (
            "last_success_timestamp_seconds",
            "When the newest verified backup was taken, or 0.",
            newest.map_or(0, |one| one.created_s),
        ),
        (
            "last_failed",
            "Whether the last backup failed.",
            own.failure.is_some().into(),
        ),
        (
            "interval_seconds",
            "The time between backups.",
            u64::from(own.schedule.every_hours) * 3600,
        ),
        (
            "snapshot_bytes",
            "The size of the newest snapshot.",
            newest.map_or(0, |one| one.snapshot_bytes),
        ),
        (
            "stored",
            "The number of backups on this node.",
            own.stored.len() as u64,
        ),
    ];
    let gauges = gauges.map(|(name, help, value)| {
        let name = format!("quorate_backup_{name}");
        format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
    });
    let text = gauges.concat() + "# EOF\n";
    files(paths).try_for_each(|file| durable::write(&file, text.as_bytes(), 0o644))
}
