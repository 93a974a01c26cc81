//! Ensures that a Node object and all pods that are bound to it are deleted.
//!
//! Kubernetes deletes such pods itself without the kubelet, about forty seconds after their node. Until then it starts no replacements. When a host
//! is removed permanently, there is no reason to wait for that.

use quorate_plan::{Permit, state};

use super::{ANSWER_WITHIN, Act, Work, own_api};
use crate::{error::ActionError, kubernetes::clients};

impl Act for state::NodeDeleted {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let node = &self.node;
        let client = own_api(work)?;
        // Delete the node first: otherwise, a deleted pod of a DaemonSet would be re-created on it.
        clients::present(
            client
                .delete(&format!("/api/v1/nodes/{node}"), ANSWER_WITHIN)
                .await,
        )
        .map_err(ActionError::kube(format!("deleting node {node}")))?;
        let pods = client
            .list(
                &format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}"),
                ANSWER_WITHIN,
            )
            .await
            .map_err(ActionError::kube(format!("pods of {node}")))?;
        for pod in &pods.items {
            let (Some(namespace), Some(name)) = (
                pod["metadata"]["namespace"].as_str(),
                pod["metadata"]["name"].as_str(),
            ) else {
                continue;
            };
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}?gracePeriodSeconds=0");
            clients::present(client.delete(&path, ANSWER_WITHIN).await)
                .map_err(ActionError::kube("deleting a pod of a node that is gone"))?;
        }
        if !pods.items.is_empty() {
            work.progress
                .say(format!("deleted {} pods of {node}", pods.items.len()));
        }
        Ok(())
    }
}
