//! What all readers of API objects share.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use quorate_kube::{Client, KubeError};
use quorate_plan::{observation::Owner, primitives::name::NameError};
use serde_json::Value;

use super::{lists_within, patience, pki};
use crate::{kubernetes::clients::present, system::paths::Paths};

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

/// The objects of kubeadm and the add-ons that do not exist.
pub(super) async fn absent(paths: &Paths, client: &Client) -> Result<BTreeSet<String>, KubeError> {
    let is_needed = |owner: &Owner| {
        *owner != Owner::KubeletClient
            || pki::lacks_group(&paths.pki("apiserver-kubelet-client.crt"))
    };
    let mut reads = Vec::new();
    for object in Owner::ALL
        .into_iter()
        .filter(is_needed)
        .flat_map(Owner::objects)
    {
        reads.push(async move {
            let found = present(client.get(&path(object), lists_within()).await)?;
            Ok::<_, KubeError>(found.is_none().then(|| (*object).to_owned()))
        });
    }
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}

/// The path of one of [`Owner::objects`].
pub(crate) fn path(object: &str) -> String {
    let mut parts = object.rsplit('/');
    let (name, kind) = (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default(),
    );
    let group = if kind.contains("role") {
        "/apis/rbac.authorization.k8s.io"
    } else {
        "/api"
    };
    match parts.next() {
        Some(namespace) => format!("{group}/v1/namespaces/{namespace}/{kind}s/{name}"),
        None => format!("{group}/v1/{kind}s/{name}"),
    }
}

/// See [`quorate_plan::observation::Node::other_flannel_address`].
pub(crate) fn other_flannel_address(node: &Value) -> Option<std::net::IpAddr> {
    let annotation = |name: &str| {
        node["metadata"]["annotations"][format!("flannel.alpha.coreos.com/{name}")].as_str()
    };
    let address = annotation("public-ip")?;
    let is_meant = annotation("public-ip-overwrite")
        .or(annotation("node-public-ip"))
        .is_some()
        || list(&node["status"]["addresses"])
            .any(|own| own["type"] == "InternalIP" && own["address"] == address);
    address.parse().ok().filter(|_| !is_meant)
}
