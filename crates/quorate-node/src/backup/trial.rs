//! Restores a stored archive into a temporary etcd on the operator's machine. Start at [`try_restore`].

use std::{io::Read, path::Path};

use quorate_backup::archive;
use quorate_etcd::Client;

use super::{
    files,
    objects::Objects,
    programs::{self, EtcdPrograms},
    secrets::{self, SecretsCheck},
    take::{WorkFolder, count_keys},
};
use crate::{command::Tools, error::ActionError, paths::Paths};

/// Extracts a decrypted archive below `work`, serves its snapshot with its own certificates and the `etcd` and `etcdutl` in `programs`, and compares
/// revision and number of keys with its description. The extracted files are removed afterwards.
///
/// # Errors
/// If the archive could not restore a cluster, or this machine has no room for it.
pub async fn try_restore(
    archive: impl Read,
    snapshot_bytes: u64,
    programs: &Path,
    work: &Path,
    say: &dyn Fn(&str),
) -> Result<SecretsCheck, ActionError> {
    let folder = WorkFolder::new(&Paths::below(work), "trial", say)?;
    super::snapshot::has_room_for(&folder.path, 2 * snapshot_bytes)?;
    let (extracted, data) = (folder.path.join("extracted"), folder.path.join("data"));
    let description = archive::read(archive, Some(&extracted))?.description;
    let saved = Paths::below(extracted.join(archive::FILES));
    programs::certificates_are_valid(
        &saved,
        "this test needs them, but `quorate restore` does not: verify without --restore",
    )?;
    let tools = Tools::default();
    let programs = EtcdPrograms::in_folder(&saved, &tools, programs);
    say("restoring the snapshot into a temporary etcd");
    let snapshot = extracted.join(archive::SNAPSHOT);
    programs.restore(&snapshot, &data, &[]).await?;
    let files = files::to_back_up(&saved, &description.manifests, say)?;
    let compare = async |etcd: &Client| {
        let wanted = (description.summary.revision, description.summary.keys);
        let found = count_keys(etcd).await?;
        if found != wanted {
            let shown = |(revision, keys)| format!("{keys} keys at revision {revision}");
            let next = "use another backup";
            return Err(ActionError::new(
                format!(
                    "the restored snapshot has {}, but the backup recorded {}",
                    shown(found),
                    shown(wanted)
                ),
                next,
            ));
        }
        secrets::check(&Objects::new(etcd, &description.manifests, &files)?)
            .await?
            .require_readable("a restore needs the keys from another place")
    };
    Box::pin(programs.serve(&data, compare)).await
}
