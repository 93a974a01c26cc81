//! Transfers backup archives: from a control-plane node to this machine, and for a restore to every member.

use std::{
    fmt,
    io::{self, Read},
    sync::{Arc, OnceLock},
    time::Duration,
};

use quorate_backup::{
    Partial,
    store::{Record, Store},
};
use quorate_base::escape;
use quorate_plan::{
    NodeName,
    backup::BackupSummary,
    protocol::wire::{BackupLine, BackupOrder},
};
use tokio::{
    io::AsyncWriteExt as _,
    time::{Instant, timeout},
};

use super::{
    SshHosts,
    channel::Process,
    command::node_script,
    failure::SshFailure,
    fetch::{PROGRESS_EVERY, begin, download, greeted},
};

/// How long a host may work on a database without a message. SSH notices a lost connection much earlier.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(7200);

const SENDING: &str = "sending the backup";

/// The backup of a restore on this machine.
#[derive(Clone)]
pub struct RestoreSource {
    /// The size of its snapshot, for which a host needs space.
    pub snapshot_bytes: u64,
    /// Opens the decrypted archive. Hosts get that inside SSH, and never the identity.
    pub open: Arc<dyn Fn() -> io::Result<Box<dyn Read>> + Send + Sync>,
}

impl fmt::Debug for RestoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RestoreSource")
    }
}

impl SshHosts {
    /// Sets the backup that hosts get for a restore.
    #[must_use]
    pub fn restoring(self, restore: Arc<OnceLock<RestoreSource>>) -> Self {
        Self { restore, ..self }
    }

    /// Gets a backup from a host that was observed before into a temporary file in the store's folder.
    ///
    /// # Errors
    /// If the host fails, or the archive does not arrive intact on this machine's disk. The store is unchanged then.
    pub async fn get_backup(
        &self,
        order: &BackupOrder,
        store: &Store,
        progress: &mut dyn FnMut(String),
    ) -> Result<(Record, Partial), SshFailure> {
        let partial = begin(&store.folder)?;
        let mut process = self.start(&order.node, "send-archive").await?;
        let mut stdin = process.stdin.take().expect("it was just started");
        let json = serde_json::to_vec(order).expect("an order is plain data");
        if stdin.write_all(&json).await.is_err() {
            return Err(process.failure().await);
        }
        drop(stdin);
        let summary = summary(&mut process, store, progress).await?;
        let (bytes, sha256) = download(&mut process, &partial, progress).await?;
        let record = Record {
            summary,
            bytes,
            sha256,
        };
        Ok((record, partial))
    }

    /// Gives a host the backup of the restore.
    pub(super) async fn send_backup(
        &self,
        node: &NodeName,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), SshFailure> {
        let source = self.restore.get().ok_or_else(|| SshFailure::Here {
            detail: "this command has no backup: run `quorate restore`".into(),
        })?;
        let process = self
            .upload(node, "receive-archive", source, progress)
            .await?;
        last_line(process, SENDING).await.map(drop)
    }

    /// Lets a control-plane node restore a backup into a temporary etcd. Returns its sentence about the backup's Secrets.
    ///
    /// # Errors
    /// If the transfer or the restore fails.
    pub async fn try_restore(
        &self,
        node: &NodeName,
        source: &RestoreSource,
        progress: &mut dyn FnMut(String),
    ) -> Result<String, SshFailure> {
        let process = self.upload(node, "try-restore", source, progress).await?;
        last_line(process, "restoring the backup").await
    }

    /// Starts a command on a host, with the decrypted archive as its input.
    async fn upload(
        &self,
        node: &NodeName,
        command: &str,
        source: &RestoreSource,
        progress: &mut dyn FnMut(String),
    ) -> Result<Process, SshFailure> {
        let unreadable = |error| SshFailure::Here {
            detail: format!("cannot read the backup: {error}"),
        };
        let mut archive = (source.open)().map_err(unreadable)?;
        let mut process = self
            .start(node, &format!("{command} {}", source.snapshot_bytes))
            .await?;
        let mut stdin = process.stdin.take().expect("it was just started");
        let (mut block, mut sent_bytes, mut reported) = (vec![0; 64 << 10], 0, Instant::now());
        loop {
            let read = archive.read(&mut block).map_err(unreadable)?;
            // If the host has ended, its own error explains why.
            if read == 0 || stdin.write_all(&block[..read]).await.is_err() {
                break;
            }
            sent_bytes += read;
            if reported.elapsed() >= PROGRESS_EVERY {
                reported = Instant::now();
                progress(format!("{SENDING}: {} MB", sent_bytes / 1_000_000));
            }
        }
        drop(stdin);
        Ok(process)
    }

    async fn start(&self, node: &NodeName, arguments: &str) -> Result<Process, SshFailure> {
        let (access, hashes) = (
            self.host(node)?.access.look()?,
            self.common.binaries.hashes(),
        );
        let mut process = Process::start(
            &self.common.control,
            &access,
            &node_script(hashes, arguments),
        )?;
        greeted(&mut process, hashes).await?;
        Ok(process)
    }
}

/// Reports the host's progress until it announces the archive.
async fn summary(
    process: &mut Process,
    store: &Store,
    progress: &mut dyn FnMut(String),
) -> Result<BackupSummary, SshFailure> {
    loop {
        let line =
            timeout(SILENCE_MAX, process.line())
                .await
                .map_err(|_| SshFailure::TimedOut {
                    detail: format!("no backup within {} s", SILENCE_MAX.as_secs()),
                })?;
        let line = line.ok().flatten().unwrap_or_default();
        match serde_json::from_str(&line) {
            Ok(BackupLine::Progress(line)) => progress(escape::line(&line)),
            // The summary becomes a file name.
            Ok(BackupLine::Archive(summary))
                if summary.is_plausible() && summary.cluster == store.cluster =>
            {
                return Ok(summary);
            }
            Ok(BackupLine::Archive(_)) | Err(_) => {
                process.success("taking the backup").await?;
                return Err(SshFailure::NotUnderstood {
                    expected: "the summary of a backup",
                    seen: escape::line(&line),
                });
            }
        }
    }
}

/// Waits until a command has succeeded. A host syncs its files before it closes its output.
async fn last_line(mut process: Process, doing: &'static str) -> Result<String, SshFailure> {
    let mut last = String::new();
    while let Ok(Some(line)) = process.line().await {
        last = escape::line(&line);
    }
    process.success(doing).await.map(|()| last)
}
