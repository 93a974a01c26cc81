//! The encryption keys in a restore. A host with an API server adds those of the backup to its own when it stages the snapshot, and new hosts get a
//! copy of the result. Start at [`fit`].

use std::collections::BTreeMap;

use crate::{
    NodeName, Observation, Reason, Refusal,
    backup::BackupDescription,
    control_plane::{
        encryption::Encryption,
        manifest::Manifest,
        pods::API_SERVER,
        restore::{Restore, RestorePhase},
    },
    derived::encryption::{api_server, merges},
    planner::{converge::security, draft::Draft},
};

fn of(manifests: &BTreeMap<String, Manifest>) -> Option<Encryption> {
    manifests.get(API_SERVER)?.encryption_at_rest()
}

/// Whether this host adds the keys of the backup to its own.
fn adds_keys(seen: &Observation, node: &NodeName, backup: &BackupDescription) -> bool {
    let own = api_server(seen, node).and_then(Manifest::encryption_at_rest);
    own.zip(of(&backup.manifests))
        .is_some_and(|(own, saved)| merges(&own, &saved))
}

/// The member whose keys new hosts get. `None`: they get the files of the backup.
pub(super) fn source<'a>(
    seen: &Observation,
    restore: &'a Restore,
    backup: &BackupDescription,
) -> Option<&'a NodeName> {
    restore.nodes().find(|node| adds_keys(seen, node, backup))
}

/// Checks that the members, with the manifests that they have or will get, can read the backup and each other.
pub(super) fn fit(
    seen: &Observation,
    restore: &Restore,
    backup: &BackupDescription,
    members: &BTreeMap<&NodeName, BTreeMap<String, Manifest>>,
    source: Option<&NodeName>,
) -> Result<(), Refusal> {
    let saved = of(&backup.manifests);
    let mut all = BTreeMap::new();
    for (&node, manifests) in members {
        let facts = seen.host(node)?;
        let own = match (adds_keys(seen, node, backup), facts.phase_of(restore)?) {
            (true, Some(RestorePhase::Staged)) => facts.pki.get()?.encryption.as_deref().cloned(),
            (true, _) => of(manifests)
                .zip(saved.as_ref())
                .map(|(own, saved)| own.reading(saved)),
            (false, _) if source.is_some() && api_server(seen, node).is_none() => None,
            (false, _) => of(manifests),
        };
        all.extend(own.map(|own| (node, own)));
    }
    for (&node, own) in &all {
        let stored = saved
            .as_ref()
            .and_then(|saved| own.cannot_read_stored(saved));
        let mut others = all.iter();
        let written = || {
            others.find_map(|(writer, other)| Some((writer.to_string(), own.cannot_read(other)?)))
        };
        if let Some((writer, what)) = stored
            .map(|what| ("the backup".to_owned(), what))
            .or_else(written)
        {
            let node = node.clone();
            return Err(Refusal::EncryptionDiffers { node, writer, what });
        }
    }
    Ok(())
}

/// Gives the members without an API server the keys of `source`.
pub(super) fn copy(
    seen: &Observation,
    restore: &Restore,
    source: Option<&NodeName>,
    draft: &mut Draft,
) {
    const TITLE: &str = "Copy the encryption keys";
    let new = restore
        .nodes()
        .filter(|node| source.is_some() && api_server(seen, node).is_none());
    let steps = new.map(|node| security::keys_copied(node, source, Reason::Restores));
    // Staging changes the keys on both sides.
    match draft.planning_stages.is_empty() {
        true => draft.stage(seen, TITLE, None, steps.collect()),
        false => draft.add(TITLE, None, steps.collect()),
    }
}
