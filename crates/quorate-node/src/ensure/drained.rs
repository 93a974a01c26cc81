//! Moves the pods of a node away, and lets them return, like `kubectl drain --ignore-daemonsets --delete-emptydir-data` and `kubectl uncordon`.

use std::collections::BTreeSet;

use quorate_kube::{Client, PatchKind};
use quorate_plan::{NodeName, Permit, state};
use serde_json::{Value, json};

use super::{
    ANSWER_WITHIN, Act, Attempt, TOOL_WITHIN, Work, controllers, kubelet, network_pods, own_api,
};
use crate::{
    error::ActionError,
    facts::{DRAINED, LISTS_WITHIN},
    fence::Fences,
    system::shown,
};

/// The value of the annotation if the node accepted no pods before it was drained. It stays cordoned then.
const WAS_CORDONED: &str = "was-cordoned";

impl Act for state::Drained {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        // This host's API server may have just restarted.
        let read = || async {
            let read = node(&client, &self.node).await;
            read.map_err(|error| shown::line(&shown::chain(&error)))
        };
        let node = work.wait_for("the node", TOOL_WITHIN, read).await?;
        let pods = movable(&client, &self.node).await?;
        alone(&self.node, &pods)?;
        if !pods.is_empty() {
            controllers::lead(work, &client).await?;
        }
        let (begun, done) = notes(&node);
        patch(&client, &self.node, true, Some(begun)).await?;
        work.retry("all pods to move", || async {
            // Otherwise a disruption budget would keep this host busy long after the operator has given up.
            if Fences::new(work.paths)
                .look()
                .is_ok_and(|lock| !lock.connected || lock.highest != work.claim.fence)
            {
                return Err(Attempt::Final(ActionError::new(
                    "the operator has left the drain",
                    "run the command again, or `quorate repair` to uncordon the node",
                )));
            }
            match evict(&client, &self.node).await {
                Ok(left) if left.is_empty() => Ok(()),
                Ok(left) => Err(Attempt::Again(Vec::from_iter(left).join("; "))),
                Err(error) => Err(Attempt::Again(shown::line(&shown::chain(&error)))),
            }
        })
        .await?;
        patch(&client, &self.node, true, Some(done)).await
    }
}

/// The annotation of a node while its pods move, and afterwards.
fn notes(node: &Value) -> (&'static str, &'static str) {
    let was_cordoned = match node["metadata"]["annotations"][DRAINED].as_str() {
        Some(noted) => noted.ends_with(WAS_CORDONED),
        None => node["spec"]["unschedulable"] == true,
    };
    match was_cordoned {
        true => ("begun-was-cordoned", WAS_CORDONED),
        false => ("begun", "true"),
    }
}

impl Act for state::Uncordoned {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        work.wait("the node to be Ready", || async {
            match node(&client, &self.node).await {
                // A Node stays Ready for most of a minute without its kubelet, which is longer than a reboot may take.
                Ok(node) if node["status"]["nodeInfo"]["bootID"] == self.not_boot => {
                    Err("its kubelet has not reported since the boot".to_owned())
                }
                Ok(node) if is_ready(&node) => Ok(()),
                Ok(_) => Err("it is not Ready yet".to_owned()),
                Err(error) => Err(shown::line(&shown::chain(&error))),
            }
        })
        .await?;
        if !self.not_boot.is_empty() {
            // For a moment after a boot, the API still shows the node's pods as they were before it.
            kubelet::renews_lease(work, &client, &self.node).await?;
        }
        network_pods::ready(work, &client, &self.node).await?;
        let noted = node(&client, &self.node).await?;
        let stays = noted["metadata"]["annotations"][DRAINED]
            .as_str()
            .is_some_and(|noted| noted.ends_with(WAS_CORDONED));
        patch(&client, &self.node, stays, None).await
    }
}

fn path(node: &NodeName) -> String {
    format!("/api/v1/nodes/{node}")
}

pub(super) async fn node(client: &Client, node: &NodeName) -> Result<Value, ActionError> {
    client
        .get(&path(node), ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("reading the node"))
}

async fn patch(
    client: &Client,
    node: &NodeName,
    cordoned: bool,
    noted: Option<&str>,
) -> Result<(), ActionError> {
    let patch = json!({
        "metadata": { "annotations": { DRAINED: noted } },
        "spec": { "unschedulable": if cordoned { json!(true) } else { Value::Null } },
    });
    client
        .patch(&path(node), PatchKind::Merge, &patch, ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("cordoning or uncordoning the node"))?;
    Ok(())
}

pub(super) fn is_ready(node: &Value) -> bool {
    let conditions = node["status"]["conditions"].as_array();
    conditions
        .into_iter()
        .flatten()
        .any(|one| one["type"] == "Ready" && one["status"] == "True")
}

/// The pods of the node that can run elsewhere: not those of DaemonSets, no static pods, and none that have ended.
async fn movable(client: &Client, node: &NodeName) -> Result<Vec<Value>, ActionError> {
    let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
    let pods = client.list(&path, LISTS_WITHIN).await;
    let pods = pods.map_err(ActionError::kube("listing the node's pods"))?;
    Ok(pods.items.into_iter().filter(can_move).collect())
}

fn can_move(pod: &Value) -> bool {
    let ended = ["Succeeded", "Failed"]
        .iter()
        .any(|phase| pod["status"]["phase"] == *phase);
    let is_static = pod["metadata"]["annotations"]
        .get("kubernetes.io/config.mirror")
        .is_some();
    let is_of_a_check = pod["metadata"]["labels"].get(crate::check::LABEL).is_some();
    !ended && !is_static && !is_of_a_check && owner(pod) != Some("DaemonSet")
}

/// The kind of the controller that replaces the pod. `None`: nothing does.
pub(super) fn owner(pod: &Value) -> Option<&str> {
    let owners = pod["metadata"]["ownerReferences"].as_array()?;
    let mut controllers = owners.iter().filter(|owner| owner["controller"] == true);
    controllers.next()?["kind"].as_str()
}

pub(super) fn name(pod: &Value) -> String {
    let text = |key: &str| pod["metadata"][key].as_str().unwrap_or_default().to_owned();
    shown::line(&format!("{}/{}", text("namespace"), text("name")))
}

/// Refuses pods that nothing would create again.
fn alone(node: &NodeName, pods: &[Value]) -> Result<(), ActionError> {
    let alone: Vec<String> = pods
        .iter()
        .filter(|pod| owner(pod).is_none())
        .map(name)
        .collect();
    if alone.is_empty() {
        return Ok(());
    }
    Err(ActionError::because(
        format!("pods on {node} have no controller"),
        alone.join(", "),
        "nothing would create them again: delete them, or run them elsewhere",
    ))
}

/// Evicts all pods that can run elsewhere. Returns those that are still there, with the reason.
async fn evict(client: &Client, node: &NodeName) -> Result<BTreeSet<String>, ActionError> {
    let mut left = BTreeSet::new();
    for pod in movable(client, node).await? {
        let name = name(&pod);
        if !pod["metadata"]["deletionTimestamp"].is_null() {
            left.insert(format!("{name} is ending"));
            continue;
        }
        let metadata = &pod["metadata"];
        let (namespace, own) = (metadata["namespace"].as_str(), metadata["name"].as_str());
        let path = format!(
            "/api/v1/namespaces/{}/pods/{}/eviction",
            namespace.unwrap_or_default(),
            own.unwrap_or_default()
        );
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": { "name": own, "namespace": namespace },
        });
        left.insert(match client.create(&path, &eviction, ANSWER_WITHIN).await {
            Ok(_) => format!("{name} is ending"),
            // A PodDisruptionBudget does not permit it now. The message names the budget.
            Err(error) => format!("{name}: {}", shown::line(&shown::chain(&error))),
        });
    }
    Ok(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cordoned_node_is_not_drained_before_its_pods_have_moved() {
        let mut node = json!({ "spec": { "unschedulable": true } });
        let (begun, done) = notes(&node);
        assert!(begun.starts_with("begun") && done == WAS_CORDONED);
        node["metadata"] = json!({ "annotations": { DRAINED: begun } });
        assert_eq!(notes(&node), (begun, done));
        node["metadata"]["annotations"][DRAINED] = "begun".into();
        assert_eq!(notes(&node), ("begun", "true"));
    }

    #[test]
    fn which_pods_can_run_elsewhere() {
        let pod = |kind: &str, phase: &str, annotations: Value| {
            let owners = json!([{ "kind": kind, "controller": true }]);
            let metadata = json!({ "namespace": "a", "name": "b", "ownerReferences": owners, "annotations": annotations });
            json!({ "metadata": metadata, "status": { "phase": phase } })
        };
        let mirror = json!({ "kubernetes.io/config.mirror": "x" });
        assert!(can_move(&pod("ReplicaSet", "Running", json!({}))));
        assert!(!can_move(&pod("DaemonSet", "Running", json!({}))));
        assert!(!can_move(&pod("Job", "Succeeded", json!({}))));
        assert!(!can_move(&pod("Node", "Running", mirror)));
        let node: NodeName = "w-1".parse().unwrap();
        assert!(alone(&node, &[pod("ReplicaSet", "Running", json!({}))]).is_ok());
        let lonely = json!({ "metadata": { "namespace": "a", "name": "b" } });
        let error = alone(&node, &[lonely]).unwrap_err().to_string();
        assert!(error.contains("have no controller: a/b"), "{error}");
    }
}
