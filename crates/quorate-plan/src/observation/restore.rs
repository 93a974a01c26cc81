//! What backups and restores need to know about hosts.

use super::{HostFacts, Observation};
use crate::{
    NodeName, Spec,
    restore::{Restore, RestorePhase, RestoreRecord},
    schedule::BackupSchedule,
    seen::Missing,
};

impl HostFacts {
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

    /// The records of all observed hosts.
    pub fn restores(&self) -> impl Iterator<Item = (&NodeName, &RestoreRecord)> {
        let hosts = self.hosts.iter();
        hosts.filter_map(|(node, facts)| {
            Some((node, facts.get().ok()?.restore.get().ok()?.as_deref()?))
        })
    }
}
