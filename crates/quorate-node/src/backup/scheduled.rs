//! The backup that a systemd timer starts. Start at [`run_scheduled`].

use std::{io::ErrorKind, time::Duration};

use futures_util::future::join_all;
use quorate_backup::{
    Hashed,
    bucket::Bucket,
    store::{Record, Store},
};
use quorate_etcd::Client;
use quorate_plan::{
    ClusterName,
    observation::HostMark,
    spec::{
        ports::BACKUP_COPY,
        s3_url::S3Url,
        schedule::{BackupSchedule, ScheduledBackups},
    },
};

use super::{
    copy::{self, Channel, CopyError, Offer, Received, Receiver, Terms},
    partial::Partial,
    programs::wait_for_quorum,
    take::{Origin, QUORUM_WITHIN, Taken, WORK_FOLDER, WorkFolder},
    turn::{self, Turn},
};
use crate::{
    error::ActionError,
    facts::{self, backups},
    kubernetes::clients,
    system::{
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
    utc,
};

pub(super) fn store(paths: &Paths, cluster: &ClusterName) -> Store {
    Store {
        folder: paths.state(backups::FOLDER),
        cluster: cluster.clone(),
    }
}

/// Takes a backup in this node's turn, unless the node that has the turn sends a copy first. Then it deletes expired backups, uploads the new one, and
/// records the result for `quorate status`.
///
/// # Errors
/// If the backup failed, or was taken without a quorum.
pub async fn run_scheduled(paths: &Paths, say: &dyn Fn(&str)) -> Result<(), ActionError> {
    let current = || Some(backups::look(paths).ok()??.schedule);
    loop {
        let before = current();
        let result = Box::pin(run(paths, say)).await;
        // A command that changes the schedule waits for this service, and takes its result for that of the new schedule.
        match current() {
            now @ Some(_) if now != before => say("the schedule has changed: starting again"),
            Some(_) | None => return record(paths, result, say),
        }
    }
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
    let killed = ActionError::new(
        format!("the backup was killed ({result}, {status})"),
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
            ActionError::new(
                "this host has no backup schedule",
                "run `quorate backup schedule`",
            )
        })
}

async fn run(paths: &Paths, say: &dyn Fn(&str)) -> Result<(), ActionError> {
    let (mark, own) = schedule(paths)?;
    let store = store(paths, &mark.cluster);
    let etcd = clients::etcd(paths, clients::LOCAL_ETCD)?;
    let turn = async {
        // A backup that was missed runs at boot, when etcd may not serve yet.
        let _checked_again_later = wait_for_quorum(&etcd, Duration::from_secs(300)).await;
        Turn::take(&etcd, &mark.node, turn::LIMITS, say).await
    };
    // Only a backup of its own shows that a node has overcome a failure.
    let turn = tokio::select! {
        biased;
        received = Box::pin(wait_for_copy(paths, &etcd, &store, &own.schedule, say)), if own.failure.is_none() => Err(received),
        turn = Box::pin(turn) => Ok(turn),
    };
    match turn {
        Ok(turn) => {
            let turn = turn.inspect_err(|why| {
                let why = shown::chain(why);
                say(&format!("continuing without the turn: {why}"));
            });
            Box::pin(take_and_share(paths, &etcd, turn.ok(), say)).await
        }
        Err(mut received) => {
            let summary = &received.record.summary;
            let (from, path) = (&summary.node, store.path(summary));
            say(&format!("received {} from {from}", path.display()));
            prune(&store, &schedule(paths)?.1.schedule, &received.record)?;
            match &own.schedule.s3 {
                Some(url) if !received.is_uploaded().await => {
                    Box::pin(upload(url, &store, &received.record, say)).await
                }
                Some(_) | None => Ok(()),
            }
        }
    }
}

/// Waits for a copy from the node that has the turn. If none can arrive, it waits forever, so that this node takes its own backup.
async fn wait_for_copy(
    paths: &Paths,
    etcd: &Client,
    store: &Store,
    schedule: &BackupSchedule,
    say: &dyn Fn(&str),
) -> Received {
    let receive = async {
        let (channel, listener) = (Channel::new(paths)?, copy::listen(BACKUP_COPY).await?);
        let status = etcd.status(QUORUM_WITHIN).await;
        let own = Terms {
            cluster_id: status.map_err(ActionError::etcd("its status"))?.cluster_id,
            schedule: schedule.clone(),
        };
        let received = channel.receive(&listener, store, &own, say);
        Ok::<_, CopyError>(received.await?)
    };
    match receive.await {
        Ok(received) => received,
        Err(error) => {
            let why = shown::chain(&error);
            say(&format!(
                "cannot receive a copy on port {BACKUP_COPY}: {why}"
            ));
            std::future::pending().await
        }
    }
}

/// Takes a backup, sends it to the nodes that wait, releases the turn, and uploads the backup.
async fn take_and_share(
    paths: &Paths,
    etcd: &Client,
    turn: Option<Turn>,
    say: &dyn Fn(&str),
) -> Result<(), ActionError> {
    let in_turn = async {
        let origin = match wait_for_quorum(etcd, QUORUM_WITHIN).await {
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
                .newest(utc::now())
                .is_some_and(|one| one.revision == revision)
            {
                return Err(no_quorum(revision));
            }
        }
        let store = store(paths, &mark.cluster);
        let record = Box::pin(take(paths, &mark, &own.schedule, origin, say)).await?;
        let mut receivers = Vec::new();
        if origin == Origin::Member {
            match Box::pin(send_copies(
                paths,
                etcd,
                &store,
                &record,
                &own.schedule,
                say,
            ))
            .await
            {
                Ok(stored) => receivers = stored,
                Err(error) => say(&format!("no copies: {}", shown::chain(&error))),
            }
        }
        Ok((store, record, own.schedule, origin, receivers))
    };
    let taken = in_turn.await;
    // A slow bucket must not hold up the other nodes.
    if let Some(turn) = turn {
        turn.release(say).await;
    }
    let (store, record, schedule, origin, receivers) = taken?;
    prune(&store, &schedule, &record)?;
    if let Some(url) = &schedule.s3 {
        Box::pin(upload(url, &store, &record, say)).await?;
        join_all(receivers.into_iter().map(Receiver::confirm_upload)).await;
    }
    match origin {
        Origin::IsolatedMember => Err(no_quorum(record.summary.revision)),
        Origin::Member | Origin::DataDirectory => Ok(()),
    }
}

/// Sends a backup to all other members, and returns those that have stored it. A node without a copy is no failure of this one: it takes its own
/// backup, or `quorate status` reports it.
async fn send_copies(
    paths: &Paths,
    etcd: &Client,
    store: &Store,
    record: &Record,
    schedule: &BackupSchedule,
    say: &dyn Fn(&str),
) -> Result<Vec<Receiver>, CopyError> {
    let channel = &Channel::new(paths)?;
    let own = etcd.status(QUORUM_WITHIN).await;
    let own = own.map_err(ActionError::etcd("its status"))?;
    let offer = &Offer {
        record: record.clone(),
        terms: Terms {
            cluster_id: own.cluster_id,
            schedule: schedule.clone(),
        },
    };
    let members = etcd.members(false, QUORUM_WITHIN).await;
    let members = members.map_err(ActionError::etcd("its members"))?;
    let others = members.iter().filter(|member| member.id != own.member_id);
    let sent = others.map(|member| async move {
        let url: http::Uri = member.peer_urls.first()?.parse().ok()?;
        let host = url.host()?.trim_matches(['[', ']']);
        let sent = channel.send((host, BACKUP_COPY), store, offer).await;
        let name = shown::line(&member.name);
        say(&match &sent {
            Ok(_) => format!("copied it to {name}"),
            Err(CopyError::Io(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                format!("no copy for {name}: it does not wait for one")
            }
            Err(error) => format!("no copy for {name}: {}", shown::chain(error)),
        });
        sent.ok()
    });
    Ok(join_all(sent).await.into_iter().flatten().collect())
}

async fn upload(
    url: &S3Url,
    store: &Store,
    record: &Record,
    say: &dyn Fn(&str),
) -> Result<(), ActionError> {
    let upload = async {
        let bucket = Bucket::open(url, Some(&store.cluster)).await?;
        let archive = store.path(&record.summary);
        bucket.upload(&archive, record, &mut drop).await
    };
    upload.await.map_err(ActionError::Upload)?;
    say(&format!("uploaded it to {url}"));
    Ok(())
}

/// The other members may have continued without this one, so its backup does not count as a success.
fn no_quorum(revision: u64) -> ActionError {
    ActionError::new(
        "etcd has no quorum",
        format!("this node's data is saved up to revision {revision}, and may lack later writes"),
    )
}

/// Takes a backup, and stores it on this node.
async fn take(
    paths: &Paths,
    mark: &HostMark,
    schedule: &BackupSchedule,
    origin: Origin,
    say: &dyn Fn(&str),
) -> Result<Record, ActionError> {
    let taken = Taken::new(
        paths,
        &mark.cluster,
        &mark.node,
        origin,
        &schedule.recipients,
        say,
    )
    .await?;
    let store = store(paths, &mark.cluster);
    let summary = taken.description.summary.clone();
    let mut partial = Partial::create(&store, summary.snapshot_bytes)?;
    let to = Hashed::new(partial.writer());
    let (bytes, sha256) = taken.write(to)?.sum();
    let record = Record {
        summary,
        bytes,
        sha256,
    };
    partial.add(&record)?;
    say(&format!("saved {}", store.path(&record.summary).display()));
    Ok(record)
}

/// Deletes the expired backups. The `new` one stays whatever its date, because it is not uploaded yet.
fn prune(store: &Store, schedule: &BackupSchedule, new: &Record) -> Result<(), FileError> {
    let failed = |doing| FileError::new(doing, &store.folder);
    for record in store
        .expired(schedule.keep, utc::now())
        .map_err(failed("read"))?
        .into_iter()
        .filter(|record| record != new)
    {
        store
            .delete(&record)
            .map_err(failed("delete a backup in"))?;
    }
    Ok(())
}
