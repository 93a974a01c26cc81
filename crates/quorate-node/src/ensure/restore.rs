//! The phases of a restore on this host. Each ends by recording itself, and can be repeated after a kill at any point.
//!
//! The staged and the previous data are inside etcd's data directory, which ignores them. So every move is a rename within one file system, also
//! if that directory is a mount point.

use std::path::{Path, PathBuf};

use quorate_backup::archive;
use quorate_plan::{
    Goal, Missing, Permit, Refusal,
    control_plane::{
        pods::STATIC_PODS,
        restore::{Restore, RestorePhase, RestoreRecord},
    },
    observation::Manifest,
    state::{self, initial_cluster},
};

use super::{Act, Work, cas, encryption, etcd_member, kubelet, own_api, required};
use crate::{
    backup::{files, programs::EtcdPrograms, snapshot, transfer},
    error::ActionError,
    facts::{self, backups::RESTORE},
    kubernetes::clients,
    runtime::containers,
    system::{
        archive_dir::ArchiveDir,
        durable::{self, FileError},
        removal, shown,
    },
    utc,
};

/// Keeps the kubelet from starting, also after a boot.
const DROP_IN: &str = "kubelet.service.d/30-quorate-restore.conf";

/// The staged data directory, inside etcd's own.
const STAGED: &str = ".quorate-restore";

/// A file in a data directory with the token of the restore that created it.
const TOKEN: &str = "member/quorate-restore";

impl Act for state::RestoreStaged {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let programs = work.paths.state("restore-programs");
        durable::private_folder(&programs)?;
        let staged = Box::pin(stage(self, work, &programs)).await;
        // The rename comes first, so that a partly deleted backup is never taken for a complete one.
        let (received, used) = (work.paths.state(transfer::RECEIVED), programs.join("used"));
        removal::remove_folder(&used)?;
        if received.exists() {
            durable::rename(&received, &used)?;
        }
        removal::remove_folder(&programs)?;
        staged?;
        let blocks = facts::backups::restore(work.paths)?.is_some_and(|last| last.blocks_kubelet);
        record(work, &self.restore, RestorePhase::Staged, blocks)
    }
}

async fn stage(
    state: &state::RestoreStaged,
    work: &Work<'_>,
    programs: &Path,
) -> Result<(), ActionError> {
    let (restore, peer_url) = (&state.restore, state.node.peer_url());
    let Goal::Restore { backup, .. } = &work.claim.intent.goal else {
        return Err(Refusal::Unpermitted {
            action: "staging a restore".into(),
        }
        .into());
    };
    let extracted = transfer::received(work.paths, &backup.summary.snapshot_sha256);
    let put_back = || {
        let has_keys = encryption::add_keys_of(work, backup, &extracted)?;
        files::put_back(work.paths, &extracted, has_keys)?;
        cas::renew_restored(work)
    };
    if !restore.members.contains(&state.node) {
        return put_back();
    }
    let etcd = etcd_manifest(work)?;
    let own_url = etcd.flag("initial-advertise-peer-urls").unwrap_or_default();
    if own_url != peer_url || etcd.flag("wal-dir").is_some() {
        return Err(ActionError::because(
            format!(
                "a restore needs etcd at {peer_url} with its log in its data directory, but etcd.yaml differs"
            ),
            format!(
                "{own_url}, --wal-dir {}",
                etcd.flag("wal-dir").unwrap_or("not set")
            ),
            "correct the address in the cluster file, or restore onto a new host",
        ));
    }
    put_back()?;
    let data = data_directory(work)?;
    let staged = data.join(STAGED);
    if !data.exists() {
        durable::private_folder(&data)?;
    }
    removal::remove_folder(&staged)?;
    snapshot::has_room_for(&data, backup.summary.snapshot_bytes)?;
    let programs = EtcdPrograms::of_image(work.paths, work.tools, &etcd.image, programs).await?;
    let flags = [
        format!("--name={}", state.node.name),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--initial-cluster={}", initial_cluster(&restore.members)),
        format!("--initial-cluster-token={}", restore.token()),
        // Every watch from before the restore fails, so that clients list again.
        format!(
            "--bump-revision={}",
            restore.revision.saturating_sub(backup.summary.revision)
        ),
        "--mark-compacted".to_owned(),
    ];
    programs
        .restore(&extracted.join(archive::SNAPSHOT), &staged, &flags)
        .await?;
    durable::write(&staged.join(TOKEN), restore.token().as_bytes(), 0o600)?;
    durable::sync_folder(&staged)?;
    Ok(durable::sync_folder(&data)?)
}

impl Act for state::RestoreStopped {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        required(self, permit)?;
        record(work, &self.restore, RestorePhase::Staged, true)?;
        let text = format!(
            "# Written by Quorate. A restore has stopped this node: run `quorate restore` again to finish it.\n\
             [Unit]\nConditionPathExists=!/etc/systemd/system/{DROP_IN}\n"
        );
        durable::write(&work.paths.unit(DROP_IN), text.as_bytes(), 0o644)?;
        work.systemctl(&["daemon-reload"]).await?;
        work.systemctl(&["stop", "kubelet.service"]).await?;
        stop_control_plane(work).await?;
        record(work, &self.restore, RestorePhase::Stopped, true)
    }
}

/// Kills the four components. An API server would drain for a minute, for writes that the restore discards.
async fn stop_control_plane(work: &Work<'_>) -> Result<(), ActionError> {
    work.wait("the control plane to stop", || async {
        let mut left = Vec::new();
        for name in STATIC_PODS.into_iter().rev() {
            for id in containers::of(work.tools, name, work.node)
                .await
                .map_err(|error| shown::chain(&error))?
            {
                // It may have ended meanwhile. The next round decides.
                let _ = containers::signal(work.tools, &id, "SIGKILL").await;
                left.push(name.to_owned());
            }
        }
        let mut listening = facts::listening(work.paths).map_err(|error| shown::chain(&error))?;
        let processes = [2379, 2380, 6443]
            .into_iter()
            .filter_map(|port| listening.remove(&port));
        left.extend(processes.filter(|process| STATIC_PODS.contains(&process.as_str())));
        match left.is_empty() {
            true => Ok(()),
            false => Err(format!("still running: {}", left.join(", "))),
        }
    })
    .await
}

impl Act for state::RestoreInstalled {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        required(self, permit)?;
        stop_control_plane(work).await?;
        encryption::use_added_keys(work)?;
        if !self.restore.members.contains(&self.node) {
            forget_member(work).await?;
            return record(work, &self.restore, RestorePhase::Installed, false);
        }
        let data = data_directory(work)?;
        if !is_of(&data, &self.restore)? {
            check_data(work, &data.join(STAGED), &self.restore)?;
            archive_data(work, &data)?;
            durable::rename(&data.join(STAGED).join("member"), &data.join("member"))?;
        }
        removal::remove_folder(&data.join(STAGED))?;
        if !work.paths.manifest("etcd").exists() {
            // With `existing`, this manifest never bootstraps a cluster on an empty data directory.
            let members = initial_cluster(&self.restore.members);
            let text =
                etcd_member::render(work, &self.settings, &self.node, &members, "existing").await?;
            durable::write(&work.paths.manifest("etcd"), text.as_bytes(), 0o600)?;
        }
        record(work, &self.restore, RestorePhase::Installed, true)
    }
}

fn archive_data(work: &Work<'_>, data: &Path) -> Result<(), FileError> {
    let member = data.join("member");
    if member.exists() {
        let previous = data.join(format!("member.before-restore-{}", utc::stamp(utc::now())));
        durable::rename(&member, &previous)?;
        work.progress
            .say(format!("the previous data is in {}", previous.display()));
    }
    Ok(())
}

/// Leaves a stopped node as its join expects it. Its certificates and all other static pods stay. The kubelet is blocked until etcd has no manifest.
async fn forget_member(work: &Work<'_>) -> Result<(), ActionError> {
    let facts = work.seen.host(work.node)?;
    let data = clients::flag_of(facts.manifests.get()?, "etcd", "data-dir");
    archive_data(work, &work.paths.at(data.unwrap_or(facts::ETCD_DATA)))?;
    let archive = ArchiveDir::new(work.paths);
    for file in facts::copies_of(work.paths, "etcd")?
        .into_iter()
        .chain(["etcd.yaml".to_owned()])
    {
        archive.take(&format!("/etc/kubernetes/manifests/{file}"))?;
    }
    archive.take("/var/lib/quorate/etcd-member.json")?;
    work.systemctl(&["disable", "kubelet.service"]).await?;
    durable::remove(&work.paths.unit(DROP_IN))?;
    work.systemctl(&["daemon-reload"]).await
}

impl Act for state::RestoreStarted {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        required(self, permit)?;
        check_data(work, &data_directory(work)?, &self.restore)?;
        // The record comes first: from now on this member may vote.
        record(work, &self.restore, RestorePhase::Started, true)?;
        durable::remove(&work.paths.unit(DROP_IN))?;
        work.systemctl(&["daemon-reload"]).await?;
        if work.paths.at("/var/lib/kubelet/config.yaml").exists() {
            super::kubelet_exits::unless_they_last(work, kubelet::start(work)).await?;
        } else {
            let kubelet = state::Kubelet {
                settings: self.settings.clone(),
                node: self.node.clone(),
            };
            Box::pin(kubelet.act(work, None)).await?;
        }
        record(work, &self.restore, RestorePhase::Started, false)
    }
}

impl Act for state::RestoreFinished {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let units = work.seen.host(work.node)?.units.get()?;
        if self.restarts_kubelet && units.contains_key("kubelet") {
            work.systemctl(&["try-restart", "kubelet.service"]).await?;
        }
        // A new node of a recovery has started Flannel after the Nodes were deleted, and the survivor has restarted it in the first plan.
        let phase = work.seen.host(work.node)?.phase_of(&self.restore)?;
        if !self.restore.former.is_empty()
            && !matches!(phase, Some(RestorePhase::Staged | RestorePhase::Joining))
        {
            super::pod_subnet::renew_routes(work).await;
        }
        super::pod_subnet::follow(work).await?;
        if self.restore.nodes().next() == Some(work.node) {
            // The backup may be from before the CA was re-signed.
            cas::publish(work, &own_api(work)?).await?;
        }
        record(work, &self.restore, self.phase(), false)
    }
}

/// Removes the traces of a restore from a host whose data is archived.
pub(super) async fn forget(work: &Work<'_>) -> Result<(), ActionError> {
    if work.paths.unit(DROP_IN).exists() {
        durable::remove(&work.paths.unit(DROP_IN))?;
        work.systemctl(&["daemon-reload"]).await?;
    }
    removal::remove_folder(&work.paths.state(transfer::RECEIVED))?;
    Ok(durable::remove(&work.paths.state(RESTORE))?)
}

fn record(
    work: &Work<'_>,
    restore: &Restore,
    phase: RestorePhase,
    blocks_kubelet: bool,
) -> Result<(), ActionError> {
    let record = RestoreRecord {
        restore: restore.clone(),
        phase,
        blocks_kubelet,
    };
    Ok(durable::write_json(&work.paths.state(RESTORE), &record)?)
}

/// etcd's manifest, or on a new host the one that it will get.
fn etcd_manifest<'a>(work: &Work<'a>) -> Result<&'a Manifest, Missing> {
    let facts = work.seen.host(work.node)?;
    let rendered = || facts.rendered.get().ok()?.as_ref()?.manifests.get("etcd");
    let manifest = facts.manifests.get()?.get("etcd").or_else(rendered);
    manifest.ok_or_else(|| Missing::not_looked("etcd's manifest"))
}

fn data_directory(work: &Work<'_>) -> Result<PathBuf, Missing> {
    Ok(work.paths.at(etcd_manifest(work)?
        .flag("data-dir")
        .unwrap_or(facts::ETCD_DATA)))
}

fn is_of(data: &Path, restore: &Restore) -> Result<bool, FileError> {
    Ok(durable::read_text(&data.join(TOKEN))? == Some(restore.token()))
}

/// The record alone is no proof: the data may be on a disk that was replaced or not mounted.
fn check_data(work: &Work<'_>, data: &Path, restore: &Restore) -> Result<(), ActionError> {
    match is_of(data, restore)? {
        true => Ok(()),
        false => Err(Refusal::RestoreDataLost {
            node: work.node.clone(),
        }
        .into()),
    }
}
