//! Control groups of a host.

use serde::{Deserialize, Serialize};

/// Version of the control group hierarchy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cgroup {
    /// The old hierarchy, with one tree for each controller. The kubelet refuses it by default.
    V1,
    /// The unified hierarchy.
    V2,
}
