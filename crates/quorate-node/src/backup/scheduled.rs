//! The backup that a systemd timer starts. Start at [`run_scheduled`].

use std::{fs::File, io::BufWriter, time::Duration};

use quorate_backup::{
    Hashed,
    bucket::Bucket,
    store::{Record, Store},
};
use quorate_plan::{ClusterName, observation::HostMark, schedule::BackupSchedule};

use super::{
    programs::wait_for_quorum,
    take::{Origin, Taken},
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

/// Takes a backup, keeps it on this node, deletes expired ones, uploads it, and records the result for `quorate status`.
///
/// # Errors
/// If the backup failed.
pub async fn run_scheduled(paths: &Paths, say: &dyn Fn(&str)) -> Result<(), ActionError> {
    let (Some(mark), Some(own)) = (facts::mark(paths)?, backups::look(paths)?) else {
        return Err(ActionError::unexpected(
            "a backup schedule on this host",
            "none",
            "run `quorate backup schedule`",
        ));
    };
    let result = Box::pin(keep(paths, &mark, &own.schedule, say)).await;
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

async fn keep(
    paths: &Paths,
    mark: &HostMark,
    schedule: &BackupSchedule,
    say: &dyn Fn(&str),
) -> Result<(), ActionError> {
    // A backup that was missed runs at boot, when etcd may not serve yet.
    wait_for_quorum(
        &clients::etcd(paths, clients::LOCAL_ETCD)?,
        Duration::from_secs(300),
    )
    .await?;
    let taken = Taken::new(paths, &mark.cluster, &mark.node, Origin::Member, say).await?;
    let store = store(paths, &mark.cluster);
    let failed = |doing| FileError::new(doing, &store.folder);
    durable::private_folder(&store.folder)?;
    let summary = taken.description.summary.clone();
    let partial = store.folder.join(".partial");
    durable::write(&partial, &[], 0o600)?;
    let write = || -> Result<Record, ActionError> {
        super::snapshot::has_room_for(&store.folder, summary.snapshot_bytes)?;
        let mut file = BufWriter::new(File::create(&partial).map_err(failed("write to"))?);
        let (bytes, sha256) = taken
            .write(&schedule.recipients, Hashed::new(&mut file))?
            .sum();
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
    // The plaintext snapshot is not needed during a long upload.
    drop(taken);
    for record in store.expired(schedule.keep).map_err(failed("read"))? {
        store
            .delete(&record)
            .map_err(failed("delete a backup in"))?;
    }
    let Some(url) = &schedule.s3 else {
        return Ok(());
    };
    let upload = async {
        let bucket = Bucket::open(url, &mark.cluster).await?;
        let archive = store.path(&saved.summary);
        bucket.upload(&archive, &saved, &mut drop).await
    };
    Box::pin(upload).await.map_err(ActionError::Upload)?;
    say(&format!("uploaded it to {url}"));
    Ok(())
}
