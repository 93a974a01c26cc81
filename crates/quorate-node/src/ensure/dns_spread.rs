//! Ensures that cluster DNS runs on more than one node. All its pods were scheduled on what was the only control-plane node.

use quorate_kube::{Client, PatchKind};
use quorate_plan::{Permit, state};
use serde_json::json;

use super::{ANSWER_WITHIN, Act, Work, own_api, upgrade::addons::unfinished};
use crate::{
    clients::present,
    error::ActionError,
    facts::{self, DnsPods},
    shown, utc,
};

impl Act for state::DnsSpread {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        // This is what `kubectl rollout restart` does. The scheduler prefers different nodes for the pods of a Deployment.
        let at = utc::rfc3339(utc::now());
        let annotations = json!({ "kubectl.kubernetes.io/restartedAt": at });
        let patch =
            json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } });
        client
            .patch(facts::DNS, PatchKind::Strategic, &patch, ANSWER_WITHIN)
            .await
            .map_err(ActionError::kube("restarting cluster DNS"))?;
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
