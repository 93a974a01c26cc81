//! The objects in the cluster have the re-signed CA.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, derived::cas, observation::Unloaded};

/// `cluster-info` has the re-signed CA, and the pods of the add-ons have started with it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CaPublished {}

impl EndState for CaPublished {
    fn sentence(&self) -> String {
        "cluster-info, kube-proxy, CoreDNS and Flannel have the re-signed CA".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 3600,
            change: Needed::None,
            host: None,
            interruption: Interruption::Pods,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let unloaded = &facts.maintenance.get()?.unloaded.readers;
        if unloaded.contains(Unloaded::ADDONS) || !cas::due(facts)?.is_empty() {
            found.note("the add-ons", "restarted", "not yet");
        }
        Ok(())
    }
}
