//! The results of scheduled backups, for node_exporter's textfile collector.

use crate::{
    facts::backups,
    system::{durable::FileError, paths::Paths, textfile},
};

const FILE: &str = "quorate-backup.prom";

/// Writes the metrics. Without a schedule, it removes them.
pub(crate) fn update(paths: &Paths) -> Result<(), FileError> {
    let Some(own) = backups::look(paths)? else {
        return textfile::remove(paths, FILE);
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
    textfile::write(paths, FILE, &text)
}
