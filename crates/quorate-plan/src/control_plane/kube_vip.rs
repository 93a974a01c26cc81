//! kube-vip as a static pod: it moves an address of the API among the control-plane nodes of a cluster that another tool created.

use serde::{Deserialize, Serialize};

/// The name of its image and of its process.
pub const NAME: &str = "kube-vip";

/// Its static pod on one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KubeVip {
    /// The address that it moves, or a name for that.
    pub address: String,
    /// Its image.
    pub image: String,
    /// Its manifest as JSON, in a form for any node. `Err`: why there is none.
    pub manifest: Result<String, String>,
}
