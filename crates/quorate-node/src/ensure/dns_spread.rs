//! Ensures that cluster DNS runs on more than one node. All its pods were scheduled on what was the only control-plane node.

use std::time::Duration;

use quorate_kube::{Client, KubeError, Listing};
use quorate_plan::{Permit, state};
use serde_json::Value;

use super::{
    ANSWER_WITHIN, Act, Work, drained::is_ready, network_pods, own_api, upgrade::addons::unfinished,
};
use crate::{
    error::ActionError,
    facts::{self, DnsPods, LISTS_WITHIN, list},
    kubernetes::clients::present,
    system::shown,
};

/// The pause between two lists of all nodes.
const LIST_PAUSE: Duration = Duration::from_secs(1);

impl Act for state::DnsSpread {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        // A new node only gets pods once its pod network runs. Until then, the new pods would all return to the first node.
        let what = "two nodes to accept pods of cluster DNS";
        work.wait_every(LIST_PAUSE, what, work.patience, || has_two_nodes(&client))
            .await?;
        // The scheduler prefers different nodes for the pods of a Deployment.
        network_pods::restart(&client, facts::DNS).await?;
        let mut pods = rolled_out(work, &client).await?;
        // The scheduler also avoids the old pods. So both new ones get the same node, if no third node is Ready yet.
        if let Some(name) = pods.one_ready.take().filter(|_| pods.nodes.len() < 2) {
            work.progress
                .say("all new pods have the same node: deleting one");
            let path = format!("/api/v1/namespaces/kube-system/pods/{name}");
            present(client.delete(&path, ANSWER_WITHIN).await)
                .map_err(ActionError::kube("deleting a pod of cluster DNS"))?;
        }
        work.wait("cluster DNS to run on two nodes", || async {
            match look(&client).await? {
                pods if pods.nodes.len() >= 2 => Ok(()),
                pods => Err(describe(&pods)),
            }
        })
        .await
    }
}

/// Succeeds if two nodes accept pods of cluster DNS. The error says why the others do not.
async fn has_two_nodes(client: &Client) -> Result<(), String> {
    let line = |err: KubeError| shown::line(&shown::chain(&err));
    let deployment = client.get(facts::DNS, ANSWER_WITHIN).await.map_err(line)?;
    let tolerations = &deployment["spec"]["template"]["spec"]["tolerations"];
    let (mut accepting, mut obstacles) = (0, Vec::new());
    let count = |node: Value| match obstacle(&node, tolerations) {
        Some(why) => obstacles.push(why),
        None => accepting += 1,
    };
    let nodes = Listing::of("/api/v1/nodes", LISTS_WITHIN);
    client.each(nodes, count).await.map_err(line)?;
    match accepting >= 2 {
        true => Ok(()),
        false => Err(shown::line(&obstacles.join("; "))),
    }
}

/// Why a pod with these tolerations is not scheduled on a node. A cordon is a taint too, and Cilium keeps its own on nodes that are Ready already.
fn obstacle(node: &Value, tolerations: &Value) -> Option<String> {
    let name = text(&node["metadata"]["name"]);
    if !is_ready(node) {
        return Some(format!("{name} is not Ready"));
    }
    let taint = list(&node["spec"]["taints"])
        .filter(|taint| taint["effect"] != "PreferNoSchedule")
        .find(|taint| !facts::tolerates(tolerations, taint))?;
    Some(format!("{name} has the taint {}", text(&taint["key"])))
}

/// The API omits empty strings.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Waits until only new pods are left, and at least two of them are ready.
async fn rolled_out(work: &Work<'_>, client: &Client) -> Result<DnsPods, ActionError> {
    work.wait("the new pods of cluster DNS", || async {
        let deployment = client.get(facts::DNS, ANSWER_WITHIN).await;
        let deployment = deployment.map_err(|err| shown::line(&shown::chain(&err)))?;
        let pods = look(client).await?;
        match unfinished(&deployment).is_none() && pods.ready >= 2 {
            true => Ok(pods),
            false => Err(describe(&pods)),
        }
    })
    .await
}

async fn look(client: &Client) -> Result<DnsPods, String> {
    let pods = facts::dns_pods(client).await;
    pods.map_err(|err| shown::line(&shown::chain(&err)))
}

fn describe(pods: &DnsPods) -> String {
    let nodes: Vec<&str> = pods.nodes.iter().map(|node| node.as_str()).collect();
    let ready = format!("ready on {}", nodes.join(", "));
    shown::line(&[&[ready][..], &pods.waiting].concat().join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
    const CILIUM: &str = "node.cilium.io/agent-not-ready";

    #[test]
    fn a_node_accepts_pods_if_it_is_ready_and_its_taints_are_tolerated() {
        let tolerations = json!([
            { "key": "CriticalAddonsOnly", "operator": "Exists" },
            { "key": CONTROL_PLANE, "effect": "NoSchedule" },
        ]);
        let node = |ready: &str, key: &str, value: Option<&str>, effect: &str| {
            json!({
                "metadata": { "name": "cp-2" },
                "spec": { "taints": [{ "key": key, "value": value, "effect": effect }] },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            })
        };
        for (key, value, effect, repels) in [
            (CONTROL_PLANE, None, "NoSchedule", false),
            (CONTROL_PLANE, None, "NoExecute", true),
            (CONTROL_PLANE, Some("true"), "NoSchedule", true),
            ("CriticalAddonsOnly", Some("true"), "NoExecute", false),
            (CILIUM, None, "NoSchedule", true),
            (CILIUM, None, "PreferNoSchedule", false),
        ] {
            let node = node("True", key, value, effect);
            let expected = repels.then(|| format!("cp-2 has the taint {key}"));
            assert_eq!(obstacle(&node, &tolerations), expected, "{node}");
            assert_eq!(obstacle(&node, &json!([{ "operator": "Exists" }])), None);
        }
        let starting = node("False", CONTROL_PLANE, None, "NoSchedule");
        assert_eq!(
            obstacle(&starting, &tolerations).unwrap(),
            "cp-2 is not Ready"
        );
    }
}
