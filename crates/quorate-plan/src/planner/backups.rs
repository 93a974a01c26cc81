//! Schedules backups on the control-plane nodes. The schedule is stored on them, and new nodes inherit it.

use super::{draft::Draft, preflight};
use crate::{
    Goal, Intent, NodeName, Observation, Planning,
    spec::schedule::BackupSchedule,
    state,
    step::{Reason, Step},
};

/// Sets the schedule on all control-plane nodes, or removes it.
pub(super) fn schedule(
    intent: &Intent,
    seen: &Observation,
    schedule: Option<&BackupSchedule>,
) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    for node in intent.spec.control_plane.keys() {
        if let Err(missing) = seen.host(node) {
            draft.refuse(missing.into());
        }
        stage(intent, seen, &mut draft, node, schedule, Reason::Asked);
    }
    draft.finish()
}

/// The schedule that all control-plane nodes should have. Only `apply` takes it from the cluster file.
pub(super) fn wanted(intent: &Intent, seen: &Observation) -> Option<BackupSchedule> {
    let current = seen.backup_schedule(&intent.spec);
    match &intent.spec.backups {
        Some(file) if intent.goal == Goal::Converge => {
            file.with_recipients(current, &intent.own_recipients)
        }
        Some(_) | None => current.cloned(),
    }
}

/// Gives these nodes the schedule of the cluster, if it has one.
pub(super) fn inherit<'a>(
    intent: &Intent,
    seen: &Observation,
    draft: &mut Draft,
    schedule: Option<&BackupSchedule>,
    nodes: impl IntoIterator<Item = &'a NodeName>,
) {
    for node in nodes.into_iter().filter(|_| schedule.is_some()) {
        stage(intent, seen, draft, node, schedule, Reason::BacksUp);
    }
}

/// Each node has its own stage, because it takes a backup in it.
fn stage(
    intent: &Intent,
    seen: &Observation,
    draft: &mut Draft,
    node: &NodeName,
    schedule: Option<&BackupSchedule>,
    because: Reason,
) {
    let state = state::BackupsScheduled {
        schedule: schedule.cloned(),
        binary: intent.binary_for(node, seen).to_owned(),
        // A backup that fails during a join must not change the plan of that join.
        repairs: because == Reason::Asked,
        kubernetes: None,
    };
    let step = Step::on_host(node, state.into(), because);
    draft.stage(
        seen,
        &format!("Set the backup schedule of {node}"),
        None,
        vec![step],
    );
}

/// Lets each node with a schedule take a backup, because upgraded nodes refuse those of an earlier minor version. `is_upgraded`: no node changes
/// before that any more.
pub(super) fn after_upgrade(
    intent: &Intent,
    seen: &Observation,
    draft: &mut Draft,
    is_upgraded: bool,
) {
    for node in intent.spec.control_plane.keys() {
        let Ok(Some(own)) = seen.host(node).and_then(|facts| facts.backups.get()) else {
            continue;
        };
        let state = state::BackupsScheduled {
            schedule: Some(own.schedule.clone()),
            binary: intent.binary_for(node, seen).to_owned(),
            repairs: false,
            kubernetes: Some(intent.spec.kubernetes.clone()),
        };
        let mut steps = vec![Step::on_host(node, state.into(), Reason::BacksUp)];
        if is_upgraded {
            steps = draft.open(seen, steps);
        }
        draft.add(&format!("Back up the new version on {node}"), None, steps);
    }
}

/// The image that a host needs for its `etcdutl`, beside this image of etcd.
pub(super) fn etcdutl(seen: &Observation, node: &NodeName, etcd: &str) -> Option<state::Images> {
    // A machine that does not exist yet has no programs.
    let has_own = seen
        .host(node)
        .and_then(|facts| facts.machine.get())
        .is_ok_and(|machine| !machine.lacks_etcdutl);
    let image = crate::primitives::image::with_etcdutl(etcd).filter(|_| !has_own)?;
    Some(state::Images::pulled(&image))
}
