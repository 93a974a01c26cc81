//! The default schedule of a new cluster whose file has no `backups`. Start at [`plan`].
//!
//! The schedule is set after the bootstrap, when the hosts no longer show that the cluster is new. So the operator's machine remembers it, for an
//! `apply` or a play that is interrupted in between.

use std::{fs, io::ErrorKind};

use quorate_base::file;
use quorate_exec::{Environment, Hosts, Infra, operation::Planned};
use quorate_plan::{
    Goal, Intent, Observation, planner::creates_cluster, spec::schedule::BackupSchedule,
};

use crate::{
    cluster::ClusterFile, commands::operation, console::Console, exit::Exit, failure::Failure,
};

/// Plans an operation. If the default schedule is due, the file and the intent continue as if they had `backups: {}`.
/// If the plan `is_not_run`, it has a placeholder for a key that this machine lacks.
///
/// # Errors
/// When the operator interrupts it, or the key cannot be read.
pub(in crate::commands) async fn plan<H: Hosts, I: Infra>(
    cluster: &mut ClusterFile,
    intent: &mut Intent,
    world: &Environment<H, I>,
    is_not_run: bool,
    console: &mut Console,
) -> Result<Planned, Failure> {
    loop {
        let planned =
            operation::plan_for(Some(cluster), intent, world, is_not_run, console).await?;
        let gets_default = intent.spec.backups.is_none() && is_due(cluster, intent, &planned.seen);
        if gets_default {
            cluster.spec.backups = Some(BackupSchedule::default());
            intent.spec.backups = Some(BackupSchedule::default());
            intent.own_recipients = cluster.own_recipients()?;
        }
        let needs_key = intent.goal == Goal::Converge
            && cluster.schedules_without_recipients()
            && intent.own_recipients.is_empty()
            && planned.seen.backup_schedule(&intent.spec).is_none();
        let is_over = planned.planning.plan.is_empty() && !planned.planning.waiting.is_empty();
        if needs_key {
            intent.own_recipients = super::recipients::own(cluster, is_not_run, console)?;
        }
        // Hosts that did not respond in time are not waited for twice.
        if is_over || !(gets_default || needs_key) {
            return Ok(planned);
        }
    }
}

fn is_due(cluster: &ClusterFile, intent: &Intent, seen: &Observation) -> bool {
    if intent.goal != Goal::Converge {
        return false;
    }
    let is_new = creates_cluster(intent, seen)
        || cluster.state().schedule_pending().exists()
        || lock_has_default(seen);
    // Another operator may have finished the creation and chosen a schedule.
    let is_default = |own: &BackupSchedule| {
        BackupSchedule::default()
            .with_recipients(Some(own), &[])
            .as_ref()
            == Some(own)
    };
    cluster.default_backups && is_new && seen.backup_schedule(&intent.spec).is_none_or(is_default)
}

/// Whether an unfinished `apply` with the default schedule holds the lock. Another operator may only finish it with the same intent.
fn lock_has_default(seen: &Observation) -> bool {
    seen.hosts
        .values()
        .filter_map(|host| host.get().ok()?.fencing.get().ok()?.claim.as_ref())
        .any(|claim| {
            claim.intent.goal == Goal::Converge
                && claim.intent.spec.backups == Some(BackupSchedule::default())
        })
}

/// Before a run: remembers that it creates a cluster with a schedule.
///
/// # Errors
/// If that cannot be written.
pub(in crate::commands) fn begin(
    cluster: &ClusterFile,
    intent: &Intent,
    seen: &Observation,
) -> Result<(), Failure> {
    if intent.spec.backups.is_none() || !creates_cluster(intent, seen) {
        return Ok(());
    }
    let state = cluster.state();
    state.make()?;
    let path = state.schedule_pending();
    file::replace(&path, b"", 0o600).map_err(|error| {
        let doing = format!("could not write `{}`", path.display());
        Failure::doing(Exit::Unexpected, doing, &error)
    })
}

/// After an operation has reached its goal: the default is no longer due if that goal has decided on the schedule.
///
/// # Errors
/// If that cannot be recorded.
pub(in crate::commands) fn end(cluster: &ClusterFile, intent: &Intent) -> Result<(), Failure> {
    let applied = intent.goal == Goal::Converge
        && (intent.spec.backups.is_some() || !cluster.default_backups);
    if !applied && !matches!(intent.goal, Goal::ScheduleBackups { .. }) {
        return Ok(());
    }
    forget(cluster)
}

/// After the lock of a relayed operation was released, which also happens before its goal is reached: the default is no longer due if that operation
/// was to set no schedule, or all control-plane nodes have one.
///
/// # Errors
/// If that cannot be recorded.
pub(in crate::commands) fn released(
    cluster: &ClusterFile,
    intent: &Intent,
    seen: &Observation,
) -> Result<(), Failure> {
    let all_have_one = intent.spec.control_plane.keys().all(|node| {
        seen.host(node)
            .is_ok_and(|facts| matches!(facts.backups.get(), Ok(Some(own)) if own.enabled))
    });
    if intent.goal == Goal::Converge && (intent.spec.backups.is_none() || all_have_one) {
        forget(cluster)?;
    }
    Ok(())
}

fn forget(cluster: &ClusterFile) -> Result<(), Failure> {
    let path = cluster.state().schedule_pending();
    match fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            let doing = format!("could not remove `{}`", path.display());
            Err(Failure::doing(Exit::Unexpected, doing, &error))
        }
        _ => Ok(()),
    }
}
