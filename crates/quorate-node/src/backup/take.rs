//! Takes a backup, and proves it: the snapshot must match the checksum that etcd sends with it, and a temporary etcd must restore as many keys as the
//! source had. Start at [`Taken::new`].

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_backup::{archive, keys};
use quorate_base::lock::FileLock;
use quorate_etcd::{AlarmKind, Client, MemberId};
use quorate_plan::{
    ClusterName, NodeName,
    backup::{BackupDescription, BackupSummary, StoredMember},
    observation::{HostReport, Look, Snapshot},
};

use super::{
    describe::describe,
    files, members,
    objects::Objects,
    programs::{DATABASE_WITHIN, EtcdPrograms, certificates_are_valid, wait_for_quorum},
    secrets, snapshot,
};
use crate::{
    error::ActionError,
    facts,
    kubernetes::clients,
    system::{
        command::{Command, Tools},
        durable::{self, FileError},
        paths::Paths,
        removal,
    },
    utc,
};

pub(super) const QUORUM_WITHIN: Duration = Duration::from_secs(15);

/// The name of the [`WorkFolder`] of a backup.
pub(super) const WORK_FOLDER: &str = "backup-work";

/// The data directory of the temporary etcd, in that folder.
const SCRATCH: &str = "data";

/// Where a snapshot comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The running member, which must reach a quorum.
    Member,
    /// The running member, which reaches no quorum. The others may have one, and newer data.
    IsolatedMember,
    /// A copy of the member's data directory. Without a quorum, etcd does not change its data.
    DataDirectory,
}

/// A private folder for one process at a time. It contains Secrets in plaintext, so it is removed before and after its use.
pub(crate) struct WorkFolder {
    pub(super) path: PathBuf,
    _lock: FileLock,
}

impl WorkFolder {
    pub(super) fn new(paths: &Paths, name: &str, say: &dyn Fn(&str)) -> Result<Self, FileError> {
        let lock = if let Some(lock) = Self::lock(paths, name, FileLock::try_exclusive)? {
            lock
        } else {
            say("waiting for another backup on this node");
            Self::lock(paths, name, FileLock::exclusive)?
        };
        let path = paths.state(name);
        removal::remove_folder(&path)?;
        durable::private_folder(&path)?;
        Ok(Self { path, _lock: lock })
    }

    /// Removes what a killed process has left. A process that holds the lock has done that itself.
    pub(super) fn remove_unused(paths: &Paths, name: &str) -> Result<(), FileError> {
        if let Some(_lock) = Self::lock(paths, name, FileLock::try_exclusive)? {
            removal::remove_folder(&paths.state(name))?;
        }
        Ok(())
    }

    fn lock<T>(paths: &Paths, name: &str, take: fn(File) -> io::Result<T>) -> Result<T, FileError> {
        durable::private_folder(&paths.run(""))?;
        let path = paths.run(&format!("{name}.lock"));
        let file = File::create(&path).map_err(FileError::new("open", &path))?;
        take(file).map_err(FileError::new("lock", &path))
    }
}

impl Drop for WorkFolder {
    fn drop(&mut self) {
        // The next use reports a folder that cannot be removed.
        let _ = removal::remove_folder(&self.path);
    }
}

/// A verified backup that is not encrypted yet.
pub(crate) struct Taken {
    pub(super) description: BackupDescription,
    /// The content of the archive, by the names in it.
    pub(crate) files: BTreeMap<String, PathBuf>,
    folder: WorkFolder,
}

impl Taken {
    pub(crate) async fn new(
        paths: &Paths,
        cluster: &ClusterName,
        node: &NodeName,
        origin: Origin,
        recipients: &[String],
        say: &dyn Fn(&str),
    ) -> Result<Self, ActionError> {
        let folder = WorkFolder::new(paths, WORK_FOLDER, say)?;
        let report = observe(paths, cluster).await?;
        let manifests = report.facts.manifests.get()?;
        let etcd = manifests.get("etcd").ok_or_else(|| {
            ActionError::new(
                "this host runs no etcd member: it has no etcd.yaml",
                "run `quorate status` to see the control-plane nodes",
            )
        })?;
        let data = paths.at(etcd.flag("data-dir").unwrap_or(facts::ETCD_DATA));
        let database = data.join("member/snap/db");
        let about = fs::metadata(&database).map_err(FileError::new("look at", &database))?;
        // The snapshot, and the data of the temporary etcd.
        snapshot::has_room_for(&folder.path, 2 * about.len())?;
        let tools = Tools::default();
        let programs =
            EtcdPrograms::of_member(paths, &tools, &etcd.image, &database, &folder.path).await?;
        let (path, scratch) = (
            folder.path.join(archive::SNAPSHOT),
            folder.path.join(SCRATCH),
        );

        // The API server compacts etcd every five minutes. A snapshot from after that may lack the counted revision, and a second one avoids it.
        for _ in 0..2 {
            let created_s = match origin {
                // Its data is as old as its last write. With a later time, it would pass for the newest backup of the cluster.
                Origin::IsolatedMember => modified_s(&about).min(utc::now()),
                Origin::Member | Origin::DataDirectory => utc::now(),
            };
            removal::remove_folder(&scratch)?;
            let (source, snapshot, members) =
                save(paths, &programs, origin, &data, &folder, say).await?;
            let keys = files::pin_keys(paths, manifests, &folder.path)?;
            say("restoring it into a temporary etcd");
            // Saving has verified the checksum from the disk.
            programs
                .restore(&path, &scratch, &["--skip-hash-check".into()])
                .await?;
            let mut files = files::to_back_up(paths, manifests, say)?;
            files.extend(keys);
            let verify = async |etcd: &Client| {
                let (revision, keys) = count_keys(etcd).await?;
                if !has_content(etcd, &source).await? {
                    return Ok(None);
                }
                let objects = Objects::new(etcd, manifests, &files)?;
                let secrets = secrets::check(&objects).await?;
                // A recovery saves whatever is left.
                if origin != Origin::DataDirectory {
                    is_not_corrupt(etcd, &source).await?;
                    super::secrets::require_readable(
                        secrets,
                        "put the configuration that the API server was started with into /etc/kubernetes on this node",
                    )?;
                }
                say(&secrets.to_string());
                let summary = BackupSummary {
                    cluster: cluster.clone(),
                    node: node.clone(),
                    created_s,
                    revision,
                    keys,
                    snapshot_bytes: snapshot.bytes,
                    snapshot_sha256: snapshot.sha256,
                    recipients: recipients.to_vec(),
                    kubernetes: None,
                    upgrading_to: None,
                };
                describe(summary, &members, &report, &objects)
                    .await
                    .map(Some)
            };
            if let Some(description) = Box::pin(programs.serve(&scratch, verify)).await? {
                removal::remove_folder(&scratch)?;
                files.insert(archive::SNAPSHOT.to_owned(), path);
                return Ok(Self {
                    description,
                    files,
                    folder,
                });
            }
        }
        Err(ActionError::new(
            "etcd compacted its history during both attempts at a snapshot",
            "take the backup again",
        ))
    }

    /// Writes the encrypted archive.
    pub(crate) fn write<W: Write>(&self, out: W) -> Result<W, ActionError> {
        let mut encrypted = keys::encrypt(&self.description.summary.recipients, out)?;
        let written = archive::write(&mut encrypted, &self.description, &self.files)
            .and_then(|()| encrypted.finish());
        Ok(written.map_err(FileError::new("write the archive of", &self.folder.path))?)
    }
}

/// Saves the snapshot in the folder. `data` is the member's data directory.
async fn save(
    paths: &Paths,
    programs: &EtcdPrograms<'_>,
    origin: Origin,
    data: &Path,
    folder: &WorkFolder,
    say: &dyn Fn(&str),
) -> Result<(Content, Snapshot, BTreeMap<NodeName, StoredMember>), ActionError> {
    let (path, scratch) = (
        folder.path.join(archive::SNAPSHOT),
        folder.path.join(SCRATCH),
    );
    if origin == Origin::DataDirectory {
        say("taking a snapshot of a copy of etcd's data");
        durable::private_folder(&scratch)?;
        let copy = Command::new("cp", DATABASE_WITHIN)
            .arg("-RL")
            .arg(data.join("member"));
        Tools::default().run(copy.arg(&scratch)).await?;
        let members = members::read(&scratch.join("member/snap/db"))?;
        let (source, snapshot) = programs
            .serve(&scratch, async |etcd| count_and_save(etcd, &path).await)
            .await?;
        removal::remove_folder(&scratch)?;
        return Ok((source, snapshot, members));
    }
    say("taking a snapshot");
    let member = clients::etcd(paths, clients::LOCAL_ETCD)?;
    if origin == Origin::Member {
        wait_for_quorum(&member, QUORUM_WITHIN).await?;
    }
    let (source, snapshot) = count_and_save(&member, &path).await?;
    Ok((source, snapshot, members::read(&path)?))
}

/// A corrupt member's snapshot matches that member, and would displace good backups. The snapshot has the alarms, also without a quorum.
async fn is_not_corrupt(restored: &Client, source: &Content) -> Result<(), ActionError> {
    let alarms = restored.alarms(DATABASE_WITHIN).await;
    let alarms = alarms.map_err(ActionError::etcd("listing the restored alarms"))?;
    // etcd names no member if it cannot tell which one differs.
    match alarms.iter().any(|alarm| {
        alarm.kind == AlarmKind::Corrupt && [source.member, MemberId(0)].contains(&alarm.member)
    }) {
        true => Err(ActionError::new(
            "etcd has raised the alarm CORRUPT for this member",
            "see `quorate explain alarm-raised`",
        )),
        false => Ok(()),
    }
}

async fn observe(paths: &Paths, cluster: &ClusterName) -> Result<HostReport, ActionError> {
    let look = Look {
        compatibility: false,
        proxy_mode: false,
        cluster: cluster.clone(),
        endpoint: None,
        dns: None,
        etcd_device: None,
        conversion: None,
    };
    let report = Box::pin(facts::report(
        paths,
        &look,
        "",
        &facts::SessionCache::default(),
    ))
    .await;
    if let Some(mark) = report.facts.mark.get()?
        && mark.cluster != *cluster
    {
        return Err(ActionError::new(
            format!(
                "this host belongs to cluster {}, not to {cluster}",
                mark.cluster
            ),
            "check the addresses in the cluster file",
        ));
    }
    certificates_are_valid(paths, "run `quorate certs renew`")?;
    Ok(report)
}

/// When a file was last written, in seconds since 1970.
fn modified_s(about: &fs::Metadata) -> u64 {
    about.mtime().try_into().unwrap_or_default()
}

/// What a member had at one revision.
pub(super) struct Content {
    member: MemberId,
    pub(super) revision: i64,
    pub(super) keys: u64,
}

/// Reads what the member has. That needs no quorum. The member does not hash its keys, because all its writes would wait meanwhile.
pub(super) async fn count_and_save(
    etcd: &Client,
    path: &Path,
) -> Result<(Content, Snapshot), ActionError> {
    let status = etcd.status(QUORUM_WITHIN).await;
    let status = status.map_err(ActionError::etcd("its status"))?;
    let keys = etcd.count_local(status.revision, DATABASE_WITHIN).await;
    let keys = keys.map_err(ActionError::etcd("counting its keys"))?;
    Ok((
        Content {
            member: status.member_id,
            revision: status.revision,
            keys,
        },
        snapshot::save(etcd, path).await?,
    ))
}

/// The revision of a restored snapshot, and its number of keys.
pub(super) async fn count_keys(restored: &Client) -> Result<(u64, u64), ActionError> {
    let all = restored.get_prefix(b"", 1, DATABASE_WITHIN).await;
    let all = all.map_err(ActionError::etcd("counting the restored keys"))?;
    Ok((all.revision.unsigned_abs(), all.count))
}

/// Compares the restored keys with those of the source. `false`: a compaction came in between.
pub(super) async fn has_content(restored: &Client, source: &Content) -> Result<bool, ActionError> {
    let revision = source.revision;
    let keys = match restored.count_local(revision, DATABASE_WITHIN).await {
        Err(error) if error.is_compacted() => return Ok(false),
        keys => keys.map_err(ActionError::etcd("counting the restored keys"))?,
    };
    if keys == source.keys {
        return Ok(true);
    }
    Err(ActionError::new(
        format!(
            "the restored snapshot has {keys} keys, but etcd had {} keys at revision {revision}",
            source.keys
        ),
        "check the disk and memory of this host, and take the backup on another one with --node",
    ))
}
