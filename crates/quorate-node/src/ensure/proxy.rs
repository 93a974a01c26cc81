//! Restarts kube-proxy on one node, so that it reads the current kubeconfig from the cluster. Its rules stay in the kernel meanwhile.
//!
//! Its DaemonSet has no readiness probe, so a successful rollout proves nothing. The node's own report shows to which server it is connected.

use std::collections::BTreeSet;

use quorate_kube::{Client, KubeError};
use quorate_plan::{NodeName, Permit, state};
use serde_json::Value;

use super::{ANSWER_WITHIN, Act, Work, own_api};
use crate::{error::ActionError, kubernetes::clients, system::shown};

impl Act for state::Proxy {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let node = &self.node;
        let client = own_api(work)?;
        let names = delete(&client, node).await?;
        work.wait("kube-proxy to run again", || async {
            let now = pods(&client, node)
                .await
                .map_err(|err| shown::line(&shown::chain(&err)))?;
            let mut new = now
                .iter()
                .filter(|(name, _)| !names.contains(name.as_str()));
            match new.next() {
                Some((_, true)) => Ok(()),
                Some((name, false)) => Err(format!("{name} does not run yet")),
                None => Err("there is no new pod yet".into()),
            }
        })
        .await
    }
}

/// Deletes kube-proxy's pods on a node, and returns their names. The node's kubelet may do that too.
pub(super) async fn delete(
    client: &Client,
    node: &NodeName,
) -> Result<BTreeSet<String>, ActionError> {
    let old = pods(client, node)
        .await
        .map_err(ActionError::kube("listing the pods of kube-proxy"))?;
    for (name, _) in &old {
        let path = format!("/api/v1/namespaces/kube-system/pods/{name}");
        clients::present(client.delete(&path, ANSWER_WITHIN).await)
            .map_err(ActionError::kube("deleting a pod of kube-proxy"))?;
    }
    Ok(old.into_iter().map(|(name, _)| name).collect())
}

/// The names of kube-proxy's pods on a node, and whether each runs.
async fn pods(client: &Client, node: &NodeName) -> Result<Vec<(String, bool)>, KubeError> {
    let path = format!(
        "/api/v1/namespaces/kube-system/pods?labelSelector=k8s-app%3Dkube-proxy&fieldSelector=spec.nodeName%3D{node}"
    );
    let list = client.list(&path, ANSWER_WITHIN).await?;
    let runs = |pod: &Value| pod["status"]["phase"] == "Running";
    Ok(list
        .items
        .iter()
        .filter_map(|pod| Some((shown::line(pod["metadata"]["name"].as_str()?), runs(pod))))
        .collect())
}
