//! Begins an attempt to restore a backup, or finds the one that hosts have recorded.

use std::collections::BTreeSet;

use super::is_new;
use crate::{
    Intent, NodeName, Observation, Spec,
    backup::BackupDescription,
    control_plane::restore::{Restore, RestorePhase},
};

impl Restore {
    /// A new attempt to restore a backup on the control-plane nodes of the cluster file.
    pub fn new(
        intent: &Intent,
        seen: &Observation,
        backup: &BackupDescription,
        now_s: u64,
    ) -> Self {
        let views = seen.etcd.values();
        let listed: BTreeSet<NodeName> = views
            .filter_map(|view| view.get().ok()?.as_ref())
            .flat_map(|view| view.members.values())
            .filter_map(|member| member.name.parse().ok())
            .collect();
        // The restore deletes the Nodes of former members. One that has left both etcd and Kubernetes since the backup needs no new confirmation.
        let nodes = seen
            .api()
            .ok()
            .flatten()
            .and_then(|api| api.nodes.get().ok());
        let has_left = |node: &NodeName| {
            !listed.is_empty() && nodes.is_some_and(|nodes| !nodes.contains_key(node))
        };
        let mut former = backup.members.clone();
        former.retain(|node| !has_left(node));
        former.extend(listed);
        former.extend(intent.removed_from_spec.keys().cloned());
        let summary = &backup.summary;
        let mut revision = Self::first_revision(summary.revision, summary.created_s, now_s);
        for (_, record) in seen.restores() {
            revision = revision.max(record.restore.revision + 1);
            if record.is_unfinished() {
                former.extend(record.restore.nodes().cloned());
                former.extend(record.restore.former.iter().cloned());
                former.extend(record.restore.joining.iter().cloned());
            }
        }
        former.retain(|node| intent.spec.machine(node).is_none());
        Self {
            snapshot: summary.snapshot_sha256.clone(),
            revision,
            members: intent.spec.peers(),
            former,
            recovers: false,
            joining: BTreeSet::new(),
        }
    }

    /// A new attempt to recover from the saved data of a survivor. That node starts alone, and the others join it. If it cannot, because it is not in
    /// the cluster file or lacks a component, all nodes start together.
    pub fn recovery(
        intent: &Intent,
        seen: &Observation,
        backup: &BackupDescription,
        now_s: u64,
    ) -> Self {
        let mut restore = Self {
            recovers: true,
            ..Self::new(intent, seen, backup, now_s)
        };
        let (spec, survivor) = (&intent.spec, &backup.summary.node);
        if spec.control_plane.contains_key(survivor)
            && matches!(seen.host(survivor).and_then(is_new), Ok(false))
            && !backup.precedes_conversion_to(spec)
        {
            restore.members.retain(|peer| peer.name == *survivor);
            restore.joining = spec
                .control_plane
                .keys()
                .filter(|node| *node != survivor)
                .cloned()
                .collect();
        }
        restore
    }

    /// Whether it can continue with this cluster file. Once the survivor of a recovery serves, other nodes may join it than were planned.
    pub fn is_for(&self, spec: &Spec, seen: &Observation) -> bool {
        let all: BTreeSet<&NodeName> = self.nodes().chain(&self.joining).collect();
        self.members.is_subset(&spec.peers())
            && (self.is_joining(seen) || all.into_iter().eq(spec.control_plane.keys()))
    }

    /// Whether it is a recovery whose first part has ended.
    pub fn is_joining(&self, seen: &Observation) -> bool {
        !self.joining.is_empty() && seen.has_completed(self, RestorePhase::Joining)
    }

    /// The latest restore that has interrupted a control-plane node of the cluster file and is not finished.
    pub fn unfinished<'a>(intent: &Intent, seen: &'a Observation) -> Option<&'a Self> {
        seen.restores()
            .filter(|(node, _)| intent.spec.control_plane.contains_key(*node))
            .filter(|(_, record)| record.is_unfinished())
            .map(|(_, record)| &record.restore)
            .max_by_key(|restore| restore.revision)
    }

    /// The last restore, if it had the control-plane nodes of the cluster file and all of them have finished it.
    pub fn finished<'a>(intent: &Intent, seen: &'a Observation) -> Option<&'a Self> {
        let finished: Vec<&Self> = seen
            .restores()
            .filter(|(node, _)| intent.spec.control_plane.contains_key(*node))
            .filter(|(_, record)| record.phase == RestorePhase::Finished)
            .map(|(_, record)| &record.restore)
            .collect();
        let first = *finished.first()?;
        let is_whole = first.is_for(&intent.spec, seen)
            && finished.len() == intent.spec.control_plane.len()
            && finished.iter().all(|other| *other == first);
        is_whole.then_some(first)
    }
}
