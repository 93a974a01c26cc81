//! kube-proxy runs in a mode on a node.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, control_plane::settings::proxy::ProxyMode};

/// kube-proxy on this host is healthy in this mode. Its pod is re-created to reach this, and removes the rules of the other mode when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProxySwitched {
    /// The mode.
    pub mode: ProxyMode,
}

impl EndState for ProxySwitched {
    fn sentence(&self) -> String {
        format!("kube-proxy is healthy in the mode {}", self.mode)
    }

    fn details(&self) -> Vec<String> {
        vec![
            "its pod is re-created; meanwhile the node makes no new connections to Services"
                .to_owned(),
        ]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 240,
            change: Needed::None,
            host: None,
            interruption: Interruption::Proxy,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let running = seen.host(on)?.maintenance.get()?.proxy_mode.as_deref();
        let running = running.unwrap_or("no healthy kube-proxy");
        found.equal("kube-proxy's mode", &self.mode.name(), &running);
        Ok(())
    }
}
