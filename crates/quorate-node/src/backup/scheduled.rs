//! The backup that a systemd timer starts. Start at [`run_scheduled`].

use std::{fs::File, io::BufWriter, time::Duration};

use quorate_backup::{
    Hashed,
    bucket::Bucket,
    store::{Record, Store},
};
use quorate_plan::{
    ClusterName,
    observation::HostMark,
    schedule::{BackupSchedule, ScheduledBackups},
};

use super::{
    programs::wait_for_quorum,
    snapshot::{Reserving, has_room_for},
    take::{Origin, QUORUM_WITHIN, Taken, WORK_FOLDER, WorkFolder},
    turn::{self, Turn},
};
use crate::{
    clients,
    durable::{self, FileError},
    error::ActionError,
    facts::{self, backups},
    paths::Paths,
    shown,
};

pub(super) fn store(paths: &Paths, cluster: &ClusterName) -> Store {
    Store {
        folder: paths.state(backups::FOLDER),
        cluster: cluster.clone(),
    }
}

/// Takes a backup in this node's turn, keeps it, deletes expired ones, uploads it, and records the result for `quorate status`.
///
/// # Errors
/// If the backup failed, or was taken without a quorum.
pub async fn run_scheduled(paths: &Paths, say: &dyn Fn(&str)) -> Result<(), ActionError> {
    record(paths, Box::pin(run(paths, say)).await, say)
}

/// Cleans up after the service, with the values of systemd's `SERVICE_RESULT` and `EXIT_STATUS`. A process that was killed has neither removed its
/// unencrypted snapshot nor recorded its failure.
///
/// # Errors
/// If the backup was killed, unless by a shutdown or `systemctl stop`; or if its files cannot be removed.
pub fn after_scheduled(
    paths: &Paths,
    result: &str,
    status: &str,
    say: &dyn Fn(&str),
) -> Result<(), ActionError> {
    WorkFolder::remove_unused(paths, WORK_FOLDER)?;
    if matches!(
        (result, status),
        ("success" | "exit-code", _) | ("signal", "TERM")
    ) {
        return Ok(());
    }
    let killed = ActionError::unexpected(
        "a finished backup",
        format!("it was killed ({result}, {status})"),
        "check this host's free memory and the speed of its disk",
    );
    record(paths, Err(killed), say)
}

/// Records the result of a backup for `quorate status` and in the metrics, and returns it.
fn record(
    paths: &Paths,
    result: Result<(), ActionError>,
    say: &dyn Fn(&str),
) -> Result<(), ActionError> {
    if matches!(backups::look(paths), Ok(None)) {
        return result;
    }
    let failure = paths.state(backups::FAILURE);
    let recorded = match &result {
        Ok(()) => durable::remove(&failure),
        Err(error) => durable::write(
            &failure,
            shown::line(&shown::chain(error)).as_bytes(),
            0o600,
        ),
    };
    if let Err(error) = super::metrics::update(paths) {
        say(&format!(
            "metrics were not written: {}",
            shown::chain(&error)
        ));
    }
    result.and(recorded.map_err(Into::into))
}

fn schedule(paths: &Paths) -> Result<(HostMark, Box<ScheduledBackups>), ActionError> {
    facts::mark(paths)?
        .zip(backups::look(paths)?)
        .ok_or_else(|| {
            ActionError::unexpected(
                "a backup schedule on this host",
                "none",
                "run `quorate backup schedule`",
            )
        })
}

async fn run(paths: &Paths, say: &dyn Fn(&str)) -> Result<(), ActionError> {
    let (mark, _) = schedule(paths)?;
    let etcd = clients::etcd(paths, clients::LOCAL_ETCD)?;
    // A backup that was missed runs at boot, when etcd may not serve yet.
    let _checked_again_below = wait_for_quorum(&etcd, Duration::from_secs(300)).await;
    let turn = Turn::take(&etcd, &mark.node, turn::LIMITS, say).await;
    if let Err(why) = &turn {
        say(&format!(
            "continuing without the turn: {}",
            shown::chain(why)
        ));
    }
    let in_turn = async {
        let origin = match wait_for_quorum(&etcd, QUORUM_WITHIN).await {
            Ok(()) => Origin::Member,
            Err(_) => Origin::IsolatedMember,
        };
        // The schedule may have changed during the wait.
        let (mark, own) = schedule(paths)?;
        if origin == Origin::IsolatedMember {
            let status = etcd.status(QUORUM_WITHIN).await;
            let status = status.map_err(ActionError::etcd("its status"))?;
            // Copies of unchanged data would displace all earlier backups during a long outage.
            let revision = status.revision.unsigned_abs();
            if own
                .stored
                .first()
                .is_some_and(|one| one.revision == revision)
            {
                return Err(no_quorum(revision));
            }
        }
        let saved = Box::pin(keep(paths, &mark, &own.schedule, origin, say)).await?;
        Ok((saved, own.schedule.s3, origin))
    };
    let kept = in_turn.await;
    // A slow bucket must not hold up the other nodes.
    if let Ok(turn) = turn {
        turn.release(say).await;
    }
    let (saved, s3, origin) = kept?;
    if let Some(url) = &s3 {
        let upload = async {
            let bucket = Bucket::open(url, &mark.cluster).await?;
            let archive = store(paths, &mark.cluster).path(&saved.summary);
            bucket.upload(&archive, &saved, &mut drop).await
        };
        Box::pin(upload).await.map_err(ActionError::Upload)?;
        say(&format!("uploaded it to {url}"));
    }
    match origin {
        Origin::IsolatedMember => Err(no_quorum(saved.summary.revision)),
        Origin::Member | Origin::DataDirectory => Ok(()),
    }
}

/// The other members may have continued without this one, so its backup does not count as a success.
fn no_quorum(revision: u64) -> ActionError {
    ActionError::unexpected(
        "a quorum of etcd",
        "none",
        format!("this node's data is saved up to revision {revision}, and may lack later writes"),
    )
}

/// Takes a backup, stores it on this node, and deletes expired ones.
async fn keep(
    paths: &Paths,
    mark: &HostMark,
    schedule: &BackupSchedule,
    origin: Origin,
    say: &dyn Fn(&str),
) -> Result<Record, ActionError> {
    let taken = Taken::new(paths, &mark.cluster, &mark.node, origin, say).await?;
    let store = store(paths, &mark.cluster);
    let failed = |doing| FileError::new(doing, &store.folder);
    durable::private_folder(&store.folder)?;
    let summary = taken.description.summary.clone();
    let partial = store.folder.join(".partial");
    durable::write(&partial, &[], 0o600)?;
    let write = || -> Result<Record, ActionError> {
        has_room_for(&store.folder, summary.snapshot_bytes)?;
        let mut file = BufWriter::new(File::create(&partial).map_err(failed("write to"))?);
        let to = Hashed::new(Reserving::new(&mut file, &store.folder));
        let (bytes, sha256) = taken.write(&schedule.recipients, to)?.sum();
        let file = file.into_inner().map_err(Into::into);
        file.and_then(|file| file.sync_all())
            .map_err(failed("write to"))?;
        let record = Record {
            summary,
            bytes,
            sha256,
        };
        if !record.matches(&partial).map_err(failed("read"))? {
            return Err(FileError::senseless(&partial, "it differs from what was written").into());
        }
        store.add(&partial, &record).map_err(failed("write to"))?;
        say(&format!("saved {}", store.path(&record.summary).display()));
        Ok(record)
    };
    let written = write();
    durable::remove(&partial)?;
    let saved = written?;
    for record in store.expired(schedule.keep).map_err(failed("read"))? {
        store
            .delete(&record)
            .map_err(failed("delete a backup in"))?;
    }
    Ok(saved)
}
