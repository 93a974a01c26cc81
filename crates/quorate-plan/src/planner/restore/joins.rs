//! The second plan of a recovery: the survivor serves, and the other control-plane nodes join it one by one. It is made from the running cluster.

use std::collections::BTreeSet;

use super::Restoration;
use crate::{
    Intent, Missing, NodeName, Observation, Reason, Refusal,
    backup::BackupDescription,
    control_plane::restore::{Restore, RestorePhase},
    planner::{converge::Convergence, draft::Draft, preflight},
};

pub(super) fn add(
    intent: &Intent,
    seen: &Observation,
    restore: &Restore,
    backup: &BackupDescription,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let first = restore
        .nodes()
        .next()
        .ok_or_else(|| Missing::not_looked("the survivor"))?;
    let others: Vec<NodeName> = intent
        .spec
        .control_plane
        .keys()
        .filter(|node| *node != first)
        .cloned()
        .collect();
    let restoration = Restoration {
        cluster: Convergence::of_running(
            intent,
            seen,
            others.iter().cloned().collect(),
            Reason::Restores,
        )?,
        restore,
        backup,
        new: BTreeSet::new(),
        rejoining: Vec::new(),
    };
    let cluster = &restoration.cluster;
    for refusal in preflight::refusals_of(intent, seen, |node| cluster.meant(node)) {
        draft.refuse(refusal);
    }
    preflight::fitting_bundle(intent)?;
    cluster.machines(draft);
    cluster.hosts(draft);
    let mut steps = Vec::new();
    for node in others.iter().filter(|node| !cluster.voters.contains(*node)) {
        let facts = seen.host(node)?;
        // Another survivor keeps its files and certificates.
        if facts.phase_of(restore)? < Some(RestorePhase::Installed)
            || !facts.kubeconfigs.get()?.contains_key("kubelet.conf")
        {
            steps.extend(restoration.staged_and_issued(draft, &cluster.peer(node)));
        }
    }
    draft.stage(seen, "Issue certificates for the new nodes", None, steps);
    let serving = BTreeSet::from([first.clone()]);
    cluster.backends(draft, first, &serving);
    cluster.share(draft, &serving);
    cluster.exchange(draft, first, others, Vec::new())?;
    restoration.clear_former(draft, first, true);
    restoration.finish(draft);
    Ok(())
}
