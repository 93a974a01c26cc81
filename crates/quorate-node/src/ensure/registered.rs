//! Ensures that the Node object has the label and taint of a control-plane node, and that its API server may connect to kubelets. `kubelet` has
//! already ensured that the kubelet rotates its own certificate.

use quorate_kube::{Client, PatchKind, Reason};
use quorate_plan::{
    Permit,
    control_plane::settings::node::{CONTROL_PLANE as LABEL, EXCLUDED},
    state,
};
use serde_json::{Value, json};

use super::{ANSWER_WITHIN, Act, Attempt, Work, apiserver, network_pods};
use crate::{error::ActionError, facts, kubernetes::clients, system::shown};

const CRI_SOCKET: &str = "kubeadm.alpha.kubernetes.io/cri-socket";
const INSTANCE_CONFIG: &str = "/var/lib/kubelet/instance-config.yaml";

/// Allows the user in the API servers' client certificates, which kubeadm issues, to connect to kubelets.
const KUBELET_CLIENT: &str = "kubeadm:apiserver-kubelet-client";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";

impl Act for state::Registered {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        // This does the same as `kubeadm init phase mark-control-plane`, which cannot connect to this host's own API server.
        let node = &self.node;
        let client = clients::admin(work.paths, apiserver(node))?;
        network_pods::register_again(work).await?;
        let object = work
            .wait("this host's Node object", || async {
                match facts::nodes(&client).await {
                    Ok(mut nodes) => nodes
                        .remove(&node.name)
                        .ok_or_else(|| format!("node {} is not registered", node.name)),
                    Err(err) => Err(shown::line(&shown::chain(&err))),
                }
            })
            .await?;
        allow_kubelets(&client).await?;
        record_runtime(work, &client).await?;
        if object.control_plane {
            // If the taint was removed manually afterwards, it is not added again.
            return Ok(());
        }
        let path = format!("/api/v1/nodes/{}", node.name);
        // At about this time, a cloud controller removes its own taint.
        work.retry(
            "this host's node not to be changed by other clients",
            || async {
                let marking =
                    |err| Attempt::Final(ActionError::kube("labelling this host's node")(err));
                let object = client.get(&path, ANSWER_WITHIN).await.map_err(marking)?;
                let patched = client
                    .patch(&path, PatchKind::Merge, &mark(&object), ANSWER_WITHIN)
                    .await;
                match patched {
                    Ok(_) => Ok(()),
                    Err(err) if matches!(err.reason(), Some(Reason::Conflict)) => {
                        Err(Attempt::Again("it was changed meanwhile".into()))
                    }
                    Err(err) => Err(marking(err)),
                }
            },
        )
        .await
    }
}

/// Before 1.34, kubeadm keeps the runtime's socket in an annotation instead of a file, and its upgrade commands fail without it.
pub(super) async fn record_runtime(work: &Work<'_>, client: &Client) -> Result<(), ActionError> {
    if work.paths.at(INSTANCE_CONFIG).exists() {
        return Ok(());
    }
    let (path, doing) = (
        format!("/api/v1/nodes/{}", work.node),
        "annotating this host's node",
    );
    let object = client
        .get(&path, ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube(doing))?;
    if object["metadata"]["annotations"][CRI_SOCKET].is_null() {
        let other = work
            .seen
            .system(work.node)
            .and_then(|system| system.other_runtime.clone());
        let socket = other.unwrap_or_else(|| format!("unix://{}", facts::CONTAINERD));
        let patch = json!({ "metadata": { "annotations": { CRI_SOCKET: socket } } });
        client
            .patch(&path, PatchKind::Merge, &patch, ANSWER_WITHIN)
            .await
            .map_err(ActionError::kube(doing))?;
    }
    Ok(())
}

/// The label and taint of a control-plane node. A patch replaces the whole list of taints, so it contains the existing ones.
fn mark(object: &Value) -> Value {
    let taint = json!({ "key": LABEL, "effect": "NoSchedule" });
    let mut taints = object["spec"]["taints"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let is_ours = |one: &Value| one["key"] == taint["key"] && one["effect"] == taint["effect"];
    if !taints.iter().any(is_ours) {
        taints.push(taint);
    }
    json!({
        "metadata": {
            "resourceVersion": object["metadata"]["resourceVersion"],
            "labels": {
                LABEL: "",
                EXCLUDED: "",
            },
        },
        "spec": { "taints": taints },
    })
}

/// Creates the rule if it is missing. kubeadm creates it with a new cluster and during upgrades. Clusters that were upgraded with other tools may
/// lack it, and then this host's API server serves no logs. An existing rule stays unchanged.
async fn allow_kubelets(client: &Client) -> Result<(), ActionError> {
    let doing = "authorizing the API server to access kubelets";
    let path = format!("{BINDINGS}/{KUBELET_CLIENT}");
    let there = clients::present(client.get(&path, ANSWER_WITHIN).await);
    if there.map_err(ActionError::kube(doing))?.is_some() {
        return Ok(());
    }
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": { "name": KUBELET_CLIENT },
        "roleRef": {
            "apiGroup": "rbac.authorization.k8s.io",
            "kind": "ClusterRole",
            "name": "system:kubelet-api-admin",
        },
        "subjects": [{
            "apiGroup": "rbac.authorization.k8s.io",
            "kind": "User",
            "name": "kube-apiserver-kubelet-client",
        }],
    });
    match client.create(BINDINGS, &binding, ANSWER_WITHIN).await {
        Err(err) if !matches!(err.reason(), Some(Reason::AlreadyExists)) => {
            Err(ActionError::kube(doing)(err))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taints_that_are_there_stay() {
        let cloud = json!({ "key": "node.cloudprovider.kubernetes.io/uninitialized", "value": "true", "effect": "NoSchedule" });
        let node = |taints: Value| json!({ "metadata": { "resourceVersion": "7" }, "spec": { "taints": taints } });
        let patch = mark(&node(json!([cloud])));
        let own = json!({ "key": LABEL, "effect": "NoSchedule" });
        assert_eq!(patch["spec"]["taints"], json!([cloud, own]));
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        let again = mark(&node(patch["spec"]["taints"].clone()));
        assert_eq!(again["spec"]["taints"], json!([cloud, own]));
        assert_eq!(mark(&json!({}))["spec"]["taints"], json!([own]));
    }
}
