//! Data of a failed bootstrap is archived.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, control_plane::change::Change, observation::Bootstrap};

/// The data of a failed bootstrap on this host is archived: etcd's data, certificates and keys. No process of the cluster runs. The host keeps its
/// ownership marker, and its record of the bootstrap counts the restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BootstrapArchived {
    /// The bootstrap, with its restart counted.
    #[serde(rename = "founding")]
    pub bootstrap: Bootstrap,
}

impl EndState for BootstrapArchived {
    fn sentence(&self) -> String {
        "data of the failed bootstrap is archived".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec![
            "archived: etcd's data, certificate authorities, static pod manifests".to_owned(),
            "stopped: the kubelet and every container".to_owned(),
        ]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // An API server takes up to a minute to stop.
            limit_s: 180,
            change: Needed::Exactly(Change::Bootstrap {
                nodes: self.bootstrap.nodes.clone(),
            }),
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let bootstrap = &self.bootstrap;
        match facts.bootstrap.get()? {
            Some(noted) if noted.nodes == bootstrap.nodes => {
                if noted.restarts < bootstrap.restarts {
                    found.note("bootstrap", "restarted", "failed");
                }
            }
            Some(_) | None => found.note("bootstrap", "recorded", "none of these hosts"),
        }
        Ok(())
    }
}
