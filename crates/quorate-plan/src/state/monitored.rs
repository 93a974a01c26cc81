//! A timer judges the control plane on the host.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, kubeadm::Peer, observation::MonitorSettings};

/// The host has a monitor with these settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Monitored {
    /// This host.
    pub node: Peer,
    /// The settings. `None`: the host has no monitor.
    pub settings: Option<MonitorSettings>,
    /// The hash of the binary that the timer starts.
    pub binary: String,
}

impl EndState for Monitored {
    fn sentence(&self) -> String {
        match &self.settings {
            Some(MonitorSettings { urls: Some(_), .. }) => {
                "a timer judges the control plane every minute, and calls your URLs"
            }
            Some(_) => "a timer judges the control plane every minute",
            None => "no timer judges the control plane",
        }
        .to_owned()
    }

    fn details(&self) -> Vec<String> {
        let proxy = self.settings.iter().flat_map(|own| &own.proxy);
        proxy
            .map(|proxy| format!("through the proxy {}", proxy.url))
            .collect()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        match (&self.settings, &seen.host(on)?.maintenance.get()?.monitor) {
            (None, None) => {}
            (None, Some(_)) => found.note("monitor", "none", "one"),
            (Some(_), None) => found.note("monitor", "one", "none"),
            (Some(_), Some(own)) if own.binary.is_empty() => {
                found.note("monitor", "one that runs", "a disabled or incomplete one")
            }
            (Some(wanted), Some(own)) => {
                if *wanted != own.settings {
                    found.note(
                        "the monitor's URLs and settings",
                        "those of the cluster",
                        "others",
                    );
                }
                found.equal("binary of the monitor", &self.binary, &own.binary);
            }
        }
        Ok(())
    }
}
