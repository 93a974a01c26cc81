//! What backups and restores need to know about hosts.

use super::{HostFacts, Observation};
use crate::{
    Goal, NodeName, Spec,
    control_plane::{
        pods::API_SERVER,
        restore::{Restore, RestorePhase, RestoreRecord},
    },
    primitives::seen::Missing,
    spec::schedule::{BackupSchedule, BackupSummary},
};

impl HostFacts {
    /// Whether the host has any part of an etcd member or an API server.
    pub(crate) fn has_been_a_member(&self) -> Result<bool, Missing> {
        let (manifests, data) = (self.manifests.get()?, self.etcd_data.get()?);
        Ok(manifests.contains_key("etcd")
            || manifests.contains_key(API_SERVER)
            || data.wal
            || data.marker.is_some())
    }

    /// The backups on the host, with or without a schedule.
    ///
    /// # Errors
    /// [`Missing`] if they were not observed.
    pub fn stored_backups(&self) -> Result<&[BackupSummary], Missing> {
        Ok(match self.backups.get()? {
            Some(own) => &own.stored,
            None => &self.maintenance.get()?.kept_backups,
        })
    }

    /// The last phase of this restore that the host has completed. `None`: it has not begun.
    ///
    /// # Errors
    /// [`Missing`] if the record was not observed.
    pub fn phase_of(&self, restore: &Restore) -> Result<Option<RestorePhase>, Missing> {
        let record = self.restore.get()?.as_ref();
        Ok(record
            .filter(|record| record.restore == *restore)
            .map(|record| record.phase))
    }
}

impl Observation {
    /// The backup schedule of the first control-plane node that has one.
    pub fn backup_schedule(&self, spec: &Spec) -> Option<&BackupSchedule> {
        spec.control_plane
            .keys()
            .find_map(|node| Some(&self.host(node).ok()?.backups.get().ok()?.as_ref()?.schedule))
    }

    /// Whether the host responds, and is not known to lack a kubelet.conf, as a reinstalled host does.
    pub fn reaches_kubelet_host(&self, node: &NodeName) -> bool {
        self.host(node).is_ok_and(|facts| {
            !matches!(facts.kubeconfigs.get(), Ok(files) if !files.contains_key("kubelet.conf"))
        })
    }

    /// Whether a host has the lock of this restore, and no operation has taken the lock since.
    pub fn has_lock_of(&self, wanted: &Restore) -> bool {
        let locks = || {
            let hosts = self.hosts.values();
            hosts.filter_map(|host| host.get().ok()?.fencing.get().ok())
        };
        let highest = locks().map(|fencing| fencing.highest).max();
        locks()
            .filter_map(|fencing| fencing.claim.as_ref())
            .filter(|claim| Some(claim.fence) == highest)
            .any(|claim| {
                matches!(&claim.intent.goal, Goal::Restore { restore, .. } if **restore == *wanted)
            })
    }

    /// Whether all members of a restore are known to have completed this phase.
    pub fn has_completed(&self, restore: &Restore, phase: RestorePhase) -> bool {
        restore.nodes().all(|node| {
            self.host(node)
                .and_then(|facts| facts.phase_of(restore))
                .is_ok_and(|own| own >= Some(phase))
        })
    }

    /// Whether the host is a new one that a restore has only staged.
    pub fn awaits_restore(&self, node: &NodeName) -> bool {
        self.host(node).is_ok_and(|facts| {
            matches!(facts.restore.get(), Ok(Some(record)) if record.phase == RestorePhase::Staged)
                && facts.etcd_data.get().is_ok_and(|data| !data.wal)
        })
    }

    /// The records of all observed hosts.
    pub fn restores(&self) -> impl Iterator<Item = (&NodeName, &RestoreRecord)> {
        let hosts = self.hosts.iter();
        hosts.filter_map(|(node, facts)| {
            Some((node, facts.get().ok()?.restore.get().ok()?.as_deref()?))
        })
    }
}
