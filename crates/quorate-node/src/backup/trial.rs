//! Restores a stored archive into a temporary etcd on the operator's machine or on a control-plane node. Start at [`try_restore`].

use std::{io::Read, path::Path};

use quorate_backup::{SecretsCheck, archive};
use quorate_etcd::Client;
use quorate_plan::Missing;

use super::{
    files,
    objects::Objects,
    programs::{self, EtcdPrograms},
    secrets,
    take::{WorkFolder, count_keys},
};
use crate::{
    error::ActionError,
    facts,
    system::{command::Tools, paths::Paths},
};

/// Extracts a decrypted archive below `work`, serves its snapshot with its own certificates and the `etcd` and `etcdutl` in `programs`, and compares
/// revision and number of keys with its description. The extracted files are removed afterwards. Without `programs`, `work` is the root of a
/// control-plane node, whose member provides programs and certificates.
///
/// # Errors
/// If the archive could not restore a cluster, or this machine has no room for it.
pub async fn try_restore(
    archive: impl Read,
    snapshot_bytes: u64,
    programs: Option<&Path>,
    work: &Path,
    say: &dyn Fn(&str),
) -> Result<SecretsCheck, ActionError> {
    let paths = Paths::below(work);
    let folder = WorkFolder::new(&paths, "trial", say)?;
    super::snapshot::has_room_for(&folder.path, 2 * snapshot_bytes)?;
    let (extracted, data) = (folder.path.join("extracted"), folder.path.join("data"));
    let description = archive::read(archive, Some(&extracted))?.description;
    let saved = Paths::below(extracted.join(archive::FILES));
    let tools = Tools::default();
    let programs = if let Some(programs) = programs {
        programs::certificates_are_valid(
            &saved,
            "this test needs them, but `quorate restore` does not: verify without --restore",
        )?;
        EtcdPrograms::in_folder(&saved, &tools, programs)
    } else {
        let etcd = facts::manifests(&paths)?
            .remove("etcd")
            .ok_or_else(|| Missing::not_looked("etcd's manifest"))?;
        let database = paths
            .at(etcd.flag("data-dir").unwrap_or(facts::ETCD_DATA))
            .join("member/snap/db");
        EtcdPrograms::of_member(&paths, &tools, &etcd.image, &database, &folder.path).await?
    };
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
        let check = secrets::check(&Objects::new(etcd, &description.manifests, &files)?).await?;
        secrets::require_readable(check, "a restore needs the keys from another place")
    };
    Box::pin(programs.serve(&data, compare)).await
}
