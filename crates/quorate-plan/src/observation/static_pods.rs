//! Whether the static pods in a host's manifests actually run. Start at [`StaticPod`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::primitives::seen::{Missing, Seen};

/// The state of a static pod, as its host observes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StaticPod {
    /// It runs: the controller manager and the scheduler report that they are healthy; etcd and the API server accept connections.
    Running,
    /// Its container was started, but does not respond.
    Failing {
        /// Its last error, or what was observed instead. One line, escaped.
        error: String,
    },
    /// The kubelet does not start it.
    NotStarted {
        /// The kubelet's last error about it. One line, escaped.
        error: String,
    },
}

impl StaticPod {
    /// For records that were written before hosts reported this.
    pub(super) fn not_recorded() -> Seen<BTreeMap<String, Self>> {
        Seen::Unknown(Missing::not_looked("whether static pods run"))
    }
}
