//! The configuration of kube-proxy has a mode.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{NodeName, Observation, control_plane::settings::proxy::ProxyMode};

/// kube-proxy's configuration has this mode. Running pods keep theirs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProxyModeStored {
    /// The mode.
    pub mode: ProxyMode,
}

impl EndState for ProxyModeStored {
    fn sentence(&self) -> String {
        format!("kube-proxy's configuration has the mode {}", self.mode)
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

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        if let Some(api) = api::view(found, seen)? {
            let stored = api.proxy_mode.get()?.as_deref().unwrap_or("none");
            found.equal("kube-proxy's configured mode", &self.mode.name(), &stored);
        }
        Ok(())
    }
}
