//! The Node objects, and the addresses that pod networks have chosen for them. Start at [`nodes`].

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use quorate_kube::{Client, Listing};
use quorate_plan::{NodeName, derived::calico, observation::Node, primitives::name::NameError};
use serde_json::Value;

use super::{
    lists_within,
    objects::{NodesError, list},
    patience,
};
use crate::{kubernetes::node_settings, system::shown, utc};

/// All Node objects.
///
/// # Errors
/// [`NodesError`].
pub(crate) async fn nodes(client: &Client) -> Result<BTreeMap<NodeName, Node>, NodesError> {
    let mut nodes = Ok(BTreeMap::new());
    let listing = Listing::of("/api/v1/nodes", lists_within());
    let take_in = |object| {
        let node = node(&object);
        if let Ok(known) = &mut nodes {
            match node {
                Ok((name, node)) => drop(known.insert(name, node)),
                Err(error) => nodes = Err(error),
            }
        }
    };
    client.each(listing, take_in).await?;
    Ok(nodes?)
}

/// All Node objects, with the time since each kubelet renewed its lease.
pub(super) async fn nodes_with_leases(
    client: &Client,
) -> Result<BTreeMap<NodeName, Node>, NodesError> {
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    let (nodes, leases) = tokio::join!(nodes(client), client.list(path, lists_within()));
    let (mut nodes, leases) = (nodes?, leases?);
    let now = utc::now_ms();
    for lease in &leases.items {
        let name = lease["metadata"]["name"].as_str();
        let name = name.and_then(|name| name.parse::<NodeName>().ok());
        if let Some(node) = name.and_then(|name| nodes.get_mut(&name)) {
            node.heartbeat = heartbeat(lease, now);
        }
    }
    Ok(nodes)
}

/// The time from the renewal of a lease until `now_ms`. Zero if the renewal is in the future, because the other clock is ahead.
fn heartbeat(lease: &Value, now_ms: u64) -> Option<Duration> {
    let renewed = utc::parse_ms(lease["spec"]["renewTime"].as_str()?)?;
    Some(Duration::from_millis(now_ms.saturating_sub(renewed)))
}

fn node(object: &Value) -> Result<(NodeName, Node), NameError> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let name = name.parse()?;
    let status = &object["status"];
    let ready = list(&status["conditions"]).find(|condition| condition["type"] == "Ready");
    let message = ready.map_or("it has no Ready condition", |c| {
        c["message"].as_str().unwrap_or_default()
    });
    let kubelet = status["nodeInfo"]["kubeletVersion"]
        .as_str()
        .unwrap_or_default();
    let (settings, has_other_zone) = node_settings::observed(object);
    let node = Node {
        settings,
        has_other_zone,
        uid: shown::line(object["metadata"]["uid"].as_str().unwrap_or_default()),
        ready: ready.is_some_and(|condition| condition["status"] == "True"),
        reason: shown::line(message),
        pressures: list(&status["conditions"])
            .filter(|condition| condition["status"] == "True")
            .filter_map(|condition| condition["type"].as_str())
            .filter(|kind| kind.ends_with("Pressure"))
            .map(shown::line)
            .collect(),
        control_plane: object["metadata"]["labels"]
            .get("node-role.kubernetes.io/control-plane")
            .is_some(),
        tainted: list(&object["spec"]["taints"])
            .any(|taint| taint["key"] == "node-role.kubernetes.io/control-plane"),
        kubelet: shown::line(kubelet.strip_prefix('v').unwrap_or(kubelet)),
        addresses: list(&status["addresses"])
            .filter(|address| address["type"] == "InternalIP")
            .filter_map(|address| address["address"].as_str()?.parse().ok())
            .collect(),
        heartbeat: None,
        other_flannel_address: super::objects::other_flannel_address(object),
        other_calico_address: other_calico_address(object),
    };
    Ok((name, node))
}

fn other_calico_address(node: &Value) -> Option<IpAddr> {
    let network = node["metadata"]["annotations"]["projectcalico.org/IPv4Address"].as_str()?;
    let address = network.split('/').next()?;
    let is_own = list(&node["status"]["addresses"])
        .any(|own| own["type"] == "InternalIP" && own["address"] == address);
    address.parse().ok().filter(|_| !is_own)
}

/// Whether Calico guesses addresses, in the namespace of its manifests or of its operator.
pub(super) async fn calico_guesses_addresses(client: &Client) -> bool {
    let in_namespace = async |namespace: &str| {
        let path = format!("/apis/apps/v1/namespaces/{namespace}/daemonsets/calico-node");
        let set = client.get(&path, patience()).await;
        set.is_ok_and(|set| calico::guesses_addresses(&set))
    };
    let (manifest, operator) =
        tokio::join!(in_namespace("kube-system"), in_namespace("calico-system"));
    manifest || operator
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::seen, *};

    #[test]
    fn calicos_address_is_compared_with_the_nodes() {
        let other = |network: &str| {
            other_calico_address(&json!({
                "metadata": { "annotations": { "projectcalico.org/IPv4Address": network } },
                "status": { "addresses": [{ "type": "InternalIP", "address": "10.0.0.1" }] },
            }))
        };
        assert_eq!(other("10.0.0.1/24"), None);
        assert_eq!(other("10.0.0.100/32"), "10.0.0.100".parse().ok());
    }

    #[test]
    fn a_node() {
        let object = json!({
            "metadata": { "name": "cp-1", "labels": { "node-role.kubernetes.io/control-plane": "" } },
            "spec": { "taints": [{ "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" }] },
            "status": {
                "conditions": [
                    { "type": "DiskPressure", "status": "True" },
                    { "type": "PIDPressure", "status": "False" },
                    { "type": "Ready", "status": "False", "message": "no\u{1b} network" },
                ],
                "addresses": [{ "type": "InternalIP", "address": "10.0.0.1" }, { "type": "Hostname", "address": "cp-1" }],
                "nodeInfo": { "kubeletVersion": "v1.35.4" },
            },
        });
        let (name, node) = super::node(&object).unwrap();
        assert_eq!(name.as_str(), "cp-1");
        assert!(!node.ready && node.control_plane && node.tainted);
        assert_eq!(node.reason, "no\\u{1b} network");
        assert_eq!(node.pressures, ["DiskPressure".to_owned()].into());
        assert_eq!(node.kubelet, "1.35.4");
        assert_eq!(node.addresses, ["10.0.0.1".parse().unwrap()].into());
    }

    #[test]
    fn no_node_is_passed_over() {
        let called = |name: &str| super::node(&json!({ "metadata": { "name": name } }));
        let full = "ip-10-0-1-21.eu-central-1.compute.internal";
        assert_eq!(called(full).unwrap().0.as_str(), full);
        // Kubernetes allows longer labels in a name than DNS does.
        let long = "a".repeat(64);
        let missing = seen("nodes", called(&long).map_err(NodesError::from));
        let missing = missing.get().unwrap_err().to_string();
        assert!(
            missing.contains("a name that is not a valid host name"),
            "{missing}"
        );
        assert!(missing.contains(&long), "{missing}");
        assert!(super::node(&json!({})).is_err());
    }

    #[test]
    fn a_heartbeat_is_a_leases_age() {
        let lease = json!({ "spec": { "renewTime": "2024-02-29T23:59:59.250000Z" } });
        let at = 1_709_251_199_250;
        assert_eq!(
            heartbeat(&lease, at + 20_000),
            Some(Duration::from_secs(20))
        );
        assert_eq!(heartbeat(&lease, at - 4_000), Some(Duration::ZERO));
        for none in [json!({}), json!({ "spec": { "renewTime": "yesterday" } })] {
            assert_eq!(heartbeat(&none, at), None);
        }
    }
}
