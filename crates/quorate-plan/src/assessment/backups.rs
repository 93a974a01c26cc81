//! Scheduled backups that are missing or have failed.

use super::{Problem, ProblemKind};
use crate::{Intent, Observation, spec::schedule::BackupSchedule};

pub(super) fn problems(intent: &Intent, seen: &Observation) -> Vec<Problem> {
    if intent.spec.backups.is_none() && seen.backup_schedule(&intent.spec).is_none() {
        return Vec::new();
    }
    let differs = |own: &BackupSchedule| {
        let file = intent.spec.backups.as_ref();
        file.is_some_and(|file| file.with_recipients(Some(own), &[]).as_ref() != Some(own))
    };
    let problem = |node| {
        // Hosts that were not observed are reported elsewhere.
        let facts = seen.host(node).ok()?;
        let fault = match facts.backups.get() {
            Ok(Some(own)) if differs(&own.schedule) => {
                "the schedule differs from the cluster file".to_owned()
            }
            Ok(Some(own)) => own.fault(facts.machine.get().ok()?.clock_ms)?,
            Ok(None) => "there is no schedule".to_owned(),
            Err(missing) => missing.to_string(),
        };
        Some(Problem::on(
            ProblemKind::Backups,
            "backups",
            format!("on {node}, {fault}"),
        ))
    };
    let misdated = |node| {
        let facts = seen.host(node).ok()?;
        let first = facts.backups.get().ok()?.as_ref()?.stored.first()?;
        first.is_from_the_future(facts.machine.get().ok()?.clock_ms / 1000).then(|| {
  let what = format!("on {node}, backup {:.8} has a date in the future", quorate_base::escape::line(&first.snapshot_sha256));
  Problem::on(ProblemKind::Backups, "backups", what).by_hand(format!("correct the clock of {node}, or move that backup out of /var/lib/quorate/backups there"))
 })
    };
    let nodes = || intent.spec.control_plane.keys();
    nodes()
        .filter_map(problem)
        .chain(nodes().filter_map(misdated))
        .collect()
}
