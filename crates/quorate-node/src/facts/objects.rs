//! What all readers of API objects share.

use quorate_kube::{Client, KubeError};
use quorate_plan::name::NameError;
use serde_json::Value;

use super::patience;
use crate::clients::present;

/// Why a cluster's nodes are unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodesError {
    /// A request to the API failed.
    #[error(transparent)]
    Api(#[from] KubeError),
    /// The name of a node is not valid in a cluster file. If Quorate ignored this node, it would lose its connection when all others are switched to
    /// another address.
    #[error("a node of the cluster has a name that is not a valid host name")]
    Name(#[from] NameError),
}

/// The items of a JSON array. Any other value has none.
pub(crate) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Reads a ConfigMap. `None`: it does not exist.
pub(super) async fn config_map(
    client: &Client,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, KubeError> {
    let path = format!("/api/v1/namespaces/{namespace}/configmaps/{name}");
    present(client.get(&path, patience()).await)
}
