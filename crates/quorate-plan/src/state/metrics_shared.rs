//! Some networks can read the metrics that the host's components serve on its loopback address.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, observation::SharedMetrics};

/// The host forwards these ports, and no component restarts for that.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MetricsShared {
    /// `None`: it forwards none.
    pub metrics: Option<SharedMetrics>,
}

impl EndState for MetricsShared {
    fn sentence(&self) -> String {
        match &self.metrics {
            Some(own) => format!(
                "{} can read the components' metrics",
                own.networks.join(", ")
            ),
            None => "the components' metrics are not shared".to_owned(),
        }
    }

    fn details(&self) -> Vec<String> {
        let ports = self.metrics.iter().flat_map(|own| &own.ports);
        ports.map(|port| format!("TCP {port}")).collect()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let own = seen.host(on)?.maintenance.get()?.shared_metrics.as_deref();
        if own != self.metrics.as_ref() {
            found.note(
                "shared metrics",
                "those of the file",
                if own.is_some() { "others" } else { "none" },
            );
        }
        Ok(())
    }
}
