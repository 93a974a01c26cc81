//! Original settings are backed up.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer};

/// The host has a backup of everything that a conversion changes on it. On a control-plane node the backup also contains a verified etcd snapshot and
/// the original cluster configuration. The host records the backup last, so an incomplete one does not count.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackedUp {
    /// This host.
    pub node: Peer,
    /// Whether the host is a control-plane node.
    #[serde(rename = "master")]
    pub control_plane_node: bool,
}

impl EndState for BackedUp {
    fn sentence(&self) -> String {
        match self.control_plane_node {
            true => "etcd snapshot and original settings are backed up and verified".to_owned(),
            false => "original settings are backed up".to_owned(),
        }
    }

    fn details(&self) -> Vec<String> {
        vec!["in /var/lib/quorate/conversion".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 600,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Convert,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let control_plane_node = self.control_plane_node;
        match facts.conversion()?.backup.get()? {
            None => found.note("backup of original settings", "present", "missing"),
            Some(backup) if control_plane_node && backup.snapshot.is_none() => {
                found.note("etcd snapshot", "present", "missing");
            }
            Some(backup) if control_plane_node && backup.objects.is_none() => {
                found.note(
                    "backup of the cluster's configuration",
                    "present",
                    "missing",
                );
            }
            Some(_) => {}
        }
        Ok(())
    }
}
