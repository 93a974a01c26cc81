//! The configuration that kubeadm stores in a cluster, as observations and backups hold it.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{control_plane::adopted::Adopted, primitives::address::EndpointName};

/// The relevant parts of the `kubeadm-config` ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KubeadmConfig {
    /// `kubernetesVersion`, without `v`.
    pub kubernetes: String,
    /// `controlPlaneEndpoint`. Empty if there is none.
    pub endpoint: String,
    /// The complete ClusterConfiguration and the kubelets' configuration, for clusters that another tool created or that are checked for a
    /// conversion. `None`: Quorate created the cluster, and renders the configuration from the cluster file.
    #[serde(default)]
    pub adopted: Option<Box<Adopted>>,
}

impl KubeadmConfig {
    /// Whether kubeadm takes this for the API's address. Without `controlPlaneEndpoint`, that is the address of its `node`.
    pub fn has_endpoint(&self, endpoint: &EndpointName, node: Option<IpAddr>) -> bool {
        let own = node
            .filter(|_| self.endpoint.is_empty())
            .map(|address| address.to_string());
        EndpointName::parse(own.as_ref().unwrap_or(&self.endpoint)).as_ref() == Some(endpoint)
    }
}
