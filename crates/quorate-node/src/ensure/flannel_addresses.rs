//! Gives a running Flannel the addresses of the nodes. Its pods have no readiness probe, so a rolling update would not stop at a node on which that fails.

use std::time::Duration;

use quorate_base::{flannel, flannel::PODS_PATH};
use quorate_kube::{Client, PatchKind};
use quorate_plan::{NodeName, Permit, state};
use serde_json::{Value, json};

use super::{ANSWER_WITHIN, Act, Work, drained, note, own_api};
use crate::{
    error::ActionError,
    facts::{self, LISTS_WITHIN, list},
    kubernetes::clients::present,
    system::shown,
};

const INTERFACE: &str = "FLANNELD_IFACE";

const RESTARTS_WITHIN: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(500);

/// Flannel reads it as `--iface`. The kubelet reports the address from the cluster file.
pub(super) fn variable() -> Value {
    json!({ "name": INTERFACE, "valueFrom": { "fieldRef": { "fieldPath": "status.hostIP" } } })
}

pub(super) async fn record(client: &Client) -> Result<(), ActionError> {
    note(client, state::FlannelAddresses::NOTE, "status.hostIP").await
}

impl Act for state::FlannelAddresses {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        let patch = async |path: &str, patch: Value| {
            client
                .patch(path, PatchKind::Strategic, &patch, ANSWER_WITHIN)
                .await
                .map_err(ActionError::kube("changing Flannel"))
        };
        // Without the note, the next run finishes an interrupted one.
        patch(
            "/api/v1/namespaces/kube-system/configmaps/quorate",
            json!({ "data": { Self::NOTE: null } }),
        )
        .await?;
        let pod = json!({ "spec": { "containers": [{ "name": flannel::CONTAINER, "env": [variable()] }] } });
        let changed = patch(
            flannel::DAEMON_SET_PATH,
            json!({ "spec": { "updateStrategy": { "type": "OnDelete" }, "template": pod } }),
        )
        .await?;
        work.wait_for("the DaemonSet's controller", RESTARTS_WITHIN, || async {
            let now = client
                .get(flannel::DAEMON_SET_PATH, ANSWER_WITHIN)
                .await
                .map_err(|error| shown::chain(&error))?;
            let has_seen = now["status"]["observedGeneration"].as_u64()
                >= changed["metadata"]["generation"].as_u64();
            has_seen
                .then_some(())
                .ok_or_else(|| "it has not seen the change".to_owned())
        })
        .await?;
        let nodes = work
            .seen
            .api()?
            .ok_or_else(ActionError::no_api_server)?
            .nodes
            .get()?;
        for (node, object) in nodes.iter().filter(|(_, object)| object.ready) {
            let Some(old) = pod_on(&client, node).await? else {
                continue;
            };
            let has_variable =
                list(&old["spec"]["containers"][0]["env"]).any(|one| one["name"] == INTERFACE);
            if !has_variable || !drained::is_ready(&old) || object.other_flannel_address.is_some() {
                restart(work, &client, node, &old).await?;
            }
        }
        patch(
            flannel::DAEMON_SET_PATH,
            json!({ "spec": { "updateStrategy": { "type": "RollingUpdate" } } }),
        )
        .await?;
        record(&client).await
    }
}

async fn pod_on(client: &Client, node: &NodeName) -> Result<Option<Value>, ActionError> {
    let path =
        format!("{PODS_PATH}?labelSelector=app%3Dflannel&fieldSelector=spec.nodeName%3D{node}");
    Ok(client
        .list(&path, LISTS_WITHIN)
        .await
        .map_err(ActionError::kube("listing Flannel's pods"))?
        .items
        .pop())
}

async fn restart(
    work: &Work<'_>,
    client: &Client,
    node: &NodeName,
    old: &Value,
) -> Result<(), ActionError> {
    work.progress.say(format!("restarting Flannel on {node}"));
    let path = format!(
        "{PODS_PATH}/{}",
        old["metadata"]["name"].as_str().unwrap_or("-")
    );
    present(client.delete(&path, ANSWER_WITHIN).await)
        .map_err(ActionError::kube("deleting Flannel's pod"))?;
    work.wait_every(
        PAUSE,
        &format!("Flannel on {node}"),
        RESTARTS_WITHIN,
        || async {
            let (pod, object) = tokio::try_join!(pod_on(client, node), drained::node(client, node))
                .map_err(|error| shown::chain(&error))?;
            if !pod.is_some_and(|pod| {
                pod["metadata"]["uid"] != old["metadata"]["uid"] && drained::is_ready(&pod)
            }) {
                return Err("its new pod is not ready".to_owned());
            }
            facts::other_flannel_address(&object)
                .map_or(Ok(()), |address| Err(format!("it uses {address}")))
        },
    )
    .await
}
