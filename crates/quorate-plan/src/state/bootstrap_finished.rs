//! No bootstrap is in progress.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, observation::HostFacts, primitives::seen::Missing};

/// No bootstrap is in progress on this host: a majority of the initial members votes. An initial member that does not vote yet joins like any other
/// node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BootstrapFinished {}

impl EndState for BootstrapFinished {
    fn sentence(&self) -> String {
        "no bootstrap is in progress".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        match facts.bootstrap.get()? {
            Some(bootstrap) if bootstrap.done => {}
            Some(_) => found.note("bootstrap", "finished", "in progress"),
            // A member that joined an existing cluster has no record of a bootstrap. A host that is no member yet may still become an initial member.
            None if facts.etcd_data.get()?.marker.is_some() || joined(facts)? => {}
            None => found.note("bootstrap", "finished", "not started"),
        }
        Ok(())
    }
}

/// Whether the etcd member on this host joined an existing cluster.
fn joined(facts: &HostFacts) -> Result<bool, Missing> {
    let etcd = facts.manifests.get()?.get("etcd");
    Ok(etcd.is_some_and(|etcd| etcd.flag("initial-cluster-state") == Some("existing")))
}
