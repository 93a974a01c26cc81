//! Images that every control-plane node needs in addition to those of its static pods. Start at [`look`].
//!
//! These are the images of cluster DNS, and of each DaemonSet whose pods would be scheduled on a new control-plane node. Such a node is assumed to
//! have the labels of an existing one, another name, and kubeadm's taint.

use std::collections::{BTreeMap, BTreeSet};

use quorate_kube::{Client, KubeError};
use serde_json::{Value, json};

use super::{cluster_dns::DNS, lists_within, objects::list, patience};
use crate::system::shown;

/// All DaemonSets.
const DAEMONSETS: &str = "/apis/apps/v1/daemonsets";

/// Control-plane nodes.
const CONTROL_PLANE: &str = "/api/v1/nodes?labelSelector=node-role.kubernetes.io%2Fcontrol-plane";

/// kubeadm's taint, which keeps other pods off control-plane nodes.
const TAINT: (&str, &str) = ("node-role.kubernetes.io/control-plane", "NoSchedule");

/// The label with the name of a node, and a value that no selector lists.
const HOSTNAME: &str = "kubernetes.io/hostname";
const NEW_NAME: &str = "a new node";

pub(super) async fn look(client: &Client) -> Result<BTreeSet<String>, KubeError> {
    let (daemonsets, nodes, dns) = tokio::join!(
        client.list(DAEMONSETS, lists_within()),
        client.list(CONTROL_PLANE, patience()),
        client.get(DNS, patience()),
    );
    let (daemonsets, nodes, dns) = (
        daemonsets?,
        nodes?,
        crate::kubernetes::clients::present(dns)?,
    );
    let nodes: Vec<Labels> = nodes.items.iter().map(Labels::of).collect();
    let pods = daemonsets.items.iter().map(pod);
    let scheduled = pods.filter(|pod| nodes.iter().any(|node| node.takes(pod)));
    // The pods of cluster DNS are spread over the nodes, and are re-created on another node if theirs is lost.
    Ok(scheduled
        .chain(dns.iter().map(pod))
        .flat_map(images)
        .collect())
}

/// A workload's pod template.
fn pod(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]
}

fn images(pod: &Value) -> impl Iterator<Item = String> {
    let containers = list(&pod["initContainers"]).chain(list(&pod["containers"]));
    containers.filter_map(|container| container["image"].as_str().map(shown::line))
}

/// The parts of a node that matter for scheduling.
struct Labels {
    labels: BTreeMap<String, String>,
}

impl Labels {
    fn of(node: &Value) -> Self {
        let labels = node["metadata"]["labels"].as_object();
        let labels = labels.into_iter().flatten();
        Self {
            labels: labels
                .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
                .chain([(HOSTNAME.to_owned(), NEW_NAME.to_owned())])
                .collect(),
        }
    }

    /// Whether a DaemonSet's pod would be scheduled on a node with these labels and kubeadm's taint.
    fn takes(&self, pod: &Value) -> bool {
        let selected = pod["nodeSelector"].as_object().into_iter().flatten();
        let required = &pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            ["nodeSelectorTerms"];
        tolerates(
            &pod["tolerations"],
            &json!({ "key": TAINT.0, "effect": TAINT.1 }),
        ) && selected
            .into_iter()
            .all(|(key, value)| self.labels.get(key).map(String::as_str) == value.as_str())
            && (required.is_null() || list(required).any(|term| self.fits(term)))
    }

    /// Whether all expressions of a term match. A term without expressions matches no node.
    fn fits(&self, term: &Value) -> bool {
        let by_label = list(&term["matchExpressions"]).map(|one| {
            let key = one["key"].as_str().unwrap_or_default();
            holds(one, self.labels.get(key).map(String::as_str))
        });
        let by_field = list(&term["matchFields"]).map(|one| holds(one, Some(NEW_NAME)));
        let mut all = by_label.chain(by_field).peekable();
        all.peek().is_some() && all.all(|holds| holds)
    }
}

/// Whether one expression of a node selector matches.
fn holds(expression: &Value, label: Option<&str>) -> bool {
    let mut values = list(&expression["values"]).filter_map(Value::as_str);
    let mut compare = |wanted| {
        let pair =
            label.and_then(|label| Some((label.parse().ok()?, values.next()?.parse().ok()?)));
        pair.is_some_and(|(label, value): (i64, i64)| label.cmp(&value) == wanted)
    };
    match expression["operator"].as_str() {
        Some("In") => label.is_some_and(|label| values.any(|value| value == label)),
        Some("NotIn") => label.is_none_or(|label| values.all(|value| value != label)),
        Some("Exists") => label.is_some(),
        Some("DoesNotExist") => label.is_none(),
        Some("Gt") => compare(std::cmp::Ordering::Greater),
        Some("Lt") => compare(std::cmp::Ordering::Less),
        // An operator from a newer API version. An image too many is better than a missing one.
        _ => true,
    }
}

/// Whether one of a pod's tolerations matches the taint.
pub(crate) fn tolerates(tolerations: &Value, taint: &Value) -> bool {
    list(tolerations).any(|toleration| {
        // The API omits empty strings.
        let own = |field: &str| toleration[field].as_str().unwrap_or_default();
        let is_equal = |field: &str| own(field) == taint[field].as_str().unwrap_or_default();
        let exists = toleration["operator"] == "Exists";
        (is_equal("key") || (exists && own("key").is_empty()))
            && (is_equal("effect") || own("effect").is_empty())
            && (exists || is_equal("value"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> Labels {
        Labels::of(&json!({ "metadata": { "name": "cp-1", "labels": {
            "kubernetes.io/os": "linux", "zone": "a", "cores": "8", HOSTNAME: "cp-1",
        } } }))
    }

    #[test]
    fn daemonsets_that_run_on_control_plane_nodes() {
        let all = json!([{ "operator": "Exists" }]);
        let ours = json!([{ "key": TAINT.0, "effect": "NoSchedule" }]);
        let affinity = |expression: Value| {
            json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{ "matchExpressions": [expression] }],
            } } })
        };
        let by = |operator: &str, key: &str, values: Value| {
            affinity(json!({ "key": key, "operator": operator, "values": values }))
        };
        for (pod, expected) in [
            (json!({}), false),
            (
                json!({ "tolerations": all, "affinity": by("NotIn", HOSTNAME, json!(["cp-1"])) }),
                true,
            ),
            (
                json!({ "tolerations": all, "nodeSelector": { HOSTNAME: "cp-1" } }),
                false,
            ),
            (json!({ "tolerations": all }), true),
            (json!({ "tolerations": ours }), true),
            (
                json!({ "tolerations": [{ "key": TAINT.0, "effect": "NoExecute" }] }),
                false,
            ),
            (
                json!({ "tolerations": [{ "key": "gpu", "operator": "Exists" }] }),
                false,
            ),
            (
                json!({ "tolerations": all, "nodeSelector": { "kubernetes.io/os": "linux" } }),
                true,
            ),
            (
                json!({ "tolerations": all, "nodeSelector": { "kubernetes.io/os": "windows" } }),
                false,
            ),
            (
                json!({ "tolerations": all, "affinity": by("In", "zone", json!(["b", "a"])) }),
                true,
            ),
            (
                json!({ "tolerations": all, "affinity": by("NotIn", "zone", json!(["a"])) }),
                false,
            ),
            (
                json!({ "tolerations": all, "affinity": by("DoesNotExist", "gpu", json!([])) }),
                true,
            ),
            (
                json!({ "tolerations": all, "affinity": by("Gt", "cores", json!(["8"])) }),
                false,
            ),
            (
                json!({ "tolerations": all, "affinity": by("Lt", "cores", json!(["9"])) }),
                true,
            ),
        ] {
            assert_eq!(node().takes(&pod), expected, "{pod}");
        }
    }

    #[test]
    fn images_of_all_containers() {
        let pod = json!({
            "initContainers": [{ "image": "ghcr.io/flannel-io/flannel-cni-plugin:v1.8.0" }],
            "containers": [{ "image": "ghcr.io/flannel-io/flannel:v0.28.4" }, { "name": "none" }],
        });
        let found: Vec<String> = images(&pod).collect();
        assert_eq!(
            found,
            [
                "ghcr.io/flannel-io/flannel-cni-plugin:v1.8.0",
                "ghcr.io/flannel-io/flannel:v0.28.4"
            ]
        );
    }
}
