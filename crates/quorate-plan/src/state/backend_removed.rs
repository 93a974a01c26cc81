//! A load balancer no longer forwards to an API server.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation};

/// The load balancer no longer has that API server as a backend. New connections went to other backends, and open ones had time to end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackendRemoved {
    /// The control-plane node.
    pub backend: NodeName,
}

impl EndState for BackendRemoved {
    fn sentence(&self) -> String {
        format!("load balancer drained and removed {}", self.backend)
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 180,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::LoadBalancer,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let backend = &self.backend;
        if let Some(balancer) = facts.balancer.get()?
            && let Some(address) = balancer.backends.get(backend)
        {
            found.note(format_args!("backend {backend}"), "none", address);
        }
        Ok(())
    }
}
