//! API server, controller manager and scheduler are stopped.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    MemberId, NodeName, Observation,
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    observation::ManifestFault,
};

/// API server, controller manager and scheduler of this host have stopped, because their manifests were archived. Its etcd member still runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ControlPlaneStopped {
    /// The etcd member of this host, which is being removed.
    pub member: MemberId,
}

impl EndState for ControlPlaneStopped {
    fn sentence(&self) -> String {
        "apiserver, controller manager and scheduler are stopped".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // An API server takes up to a minute to stop.
            limit_s: 180,
            change: Needed::Removal(self.member),
            host: None,
            interruption: Interruption::Moment,
            rollback: Rollback::Repair,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let manifests = facts.manifests.get()?;
        let listening = facts.listening.get()?;
        for (file, fault) in facts.manifest_faults.get()? {
            if CONTROL_PLANE
                .iter()
                .any(|(name, _)| *fault == ManifestFault::CopyOf((*name).to_owned()))
            {
                found.note(file, "archived", "there");
            }
        }
        for (name, port) in CONTROL_PLANE {
            if manifests.contains_key(name) {
                found.note(format_args!("{name}.yaml"), "archived", "there");
            } else if listening
                .get(&port)
                // The kernel truncates process names to 15 bytes.
                .is_some_and(|process| name.starts_with(process.as_str()))
            {
                found.note(name, "ended", format_args!("listening on {port}"));
            }
        }
        Ok(())
    }
}

/// Static pods of the control plane without etcd, with the TCP port that each listens on.
const CONTROL_PLANE: [(&str, u16); 3] = [
    (API_SERVER, 6443),
    (CONTROLLER_MANAGER, 10257),
    (SCHEDULER, 10259),
];
