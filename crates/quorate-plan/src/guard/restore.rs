//! Guard for a restore: members from before and after it never run at the same time, and no member starts from the snapshot twice.

use std::collections::BTreeSet;

use super::{bootstrap::fresh, quorum};
use crate::{
    Acceptance, NodeName, Observation, Refusal,
    control_plane::{
        pods::API_SERVER,
        restore::{Restore, RestorePhase},
    },
    observation::Power,
    primitives::seen::Missing,
};

/// Whether hosts may enter `phase`.
pub(super) fn judge(
    seen: &Observation,
    restore: &Restore,
    phase: RestorePhase,
    accepted: &BTreeSet<Acceptance>,
) -> Result<(), Refusal> {
    if let Some(refusal) = unconfirmed(seen, restore, accepted).next() {
        return Err(refusal);
    }
    let previous = match phase {
        RestorePhase::Staged => return Ok(()),
        RestorePhase::Stopped => RestorePhase::Staged,
        RestorePhase::Installed => RestorePhase::Stopped,
        RestorePhase::Started => RestorePhase::Installed,
        RestorePhase::Joining | RestorePhase::Finished => RestorePhase::Started,
    };
    continuable(seen, restore)?;
    for node in restore.nodes() {
        has_completed(seen, node, restore, previous)?;
    }
    if phase == RestorePhase::Stopped {
        return still_the_newest(seen, restore);
    }
    for node in &restore.joining {
        if fresh(seen, node)?.has_been_a_member()? {
            has_completed(seen, node, restore, RestorePhase::Stopped)?;
        }
    }
    for node in &restore.former {
        if has_control_plane(seen, node)? {
            has_completed(seen, node, restore, RestorePhase::Stopped)?;
        }
    }
    Ok(())
}

/// Former members that may still run: their hosts do not respond, no provider reports them as off, and no operator has confirmed that.
pub(crate) fn unconfirmed<'a>(
    seen: &'a Observation,
    restore: &'a Restore,
    accepted: &'a BTreeSet<Acceptance>,
) -> impl Iterator<Item = Refusal> + 'a {
    restore
        .former
        .iter()
        .filter(move |node| seen.host(node).is_err() && !is_off(seen, node))
        .map(|node| Refusal::NotProvenOff { node: node.clone() })
        .filter(|refusal| !refusal.accepted(accepted))
}

/// Whether the provider reports that the machine is off or does not exist.
pub(crate) fn is_off(seen: &Observation, node: &NodeName) -> bool {
    let view = seen.infra.get(node).and_then(|view| view.get().ok());
    view.is_some_and(|view| matches!(view.power, Power::Off | Power::Absent))
}

/// Whether the host responds and has an etcd member or an API server.
pub(crate) fn has_control_plane(seen: &Observation, node: &NodeName) -> Result<bool, Missing> {
    let Ok(facts) = seen.host(node) else {
        return Ok(false);
    };
    let manifests = facts.manifests.get()?;
    Ok(manifests.contains_key("etcd") || manifests.contains_key(API_SERVER))
}

/// Once a member has started, a host that lost the restored data must not get it again: it would vote under the same ID without the log that it
/// has confirmed.
pub(crate) fn continuable(seen: &Observation, restore: &Restore) -> Result<(), Refusal> {
    let mut started = false;
    for node in restore.nodes() {
        started |= fresh(seen, node)?.phase_of(restore)? >= Some(RestorePhase::Started);
    }
    for node in restore.nodes() {
        let facts = fresh(seen, node)?;
        let installed = facts.phase_of(restore)? >= Some(RestorePhase::Installed);
        let lost = match installed {
            true => !facts.etcd_data.get()?.wal,
            false => started,
        };
        if lost {
            return Err(Refusal::RestoreDataLost { node: node.clone() });
        }
    }
    Ok(())
}

/// A survivor's data is only the newest while etcd accepts no writes.
fn still_the_newest(seen: &Observation, restore: &Restore) -> Result<(), Refusal> {
    let Some(quorum) = quorum(seen).ok().filter(|_| restore.recovers) else {
        return Ok(());
    };
    // The quorum of the restored cluster itself is no obstacle.
    for node in restore.nodes() {
        if fresh(seen, node)?.phase_of(restore)? >= Some(RestorePhase::Started) {
            return Ok(());
        }
    }
    Err(Refusal::BackupMismatch {
        what: "state of etcd".into(),
        backup: "no quorum".into(),
        cluster: format!(
            "{} healthy voters again, which may have newer data",
            quorum.healthy.len()
        ),
    })
}

fn has_completed(
    seen: &Observation,
    node: &NodeName,
    restore: &Restore,
    phase: RestorePhase,
) -> Result<(), Refusal> {
    if fresh(seen, node)?.phase_of(restore)? >= Some(phase) {
        return Ok(());
    }
    let what = format!("the restore on {node}");
    Err(Missing::no_answer(what, format!("it is not {phase} yet")).into())
}
