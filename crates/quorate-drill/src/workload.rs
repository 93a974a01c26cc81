//! The objects of a drill beside its load: a new pod, the nodes' readiness, and the namespaces to delete.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::escape;
use quorate_kube::{Client, KubeError, Listing, Reason};
use quorate_plan::{NodeName, Observation, Spec, primitives::image::Image};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::probe::{LABEL, REQUEST_MAX};

/// How the names of a drill's namespaces begin.
pub(crate) const NAMESPACE: &str = "quorate-drill-";

/// The state of a pod that has a node, whose kubelet has not reported it.
pub(crate) const UNNOTICED: &str = "scheduled";

const PAUSE: Duration = Duration::from_millis(400);

/// The image of the file, or else the `pause` that most nodes have.
pub(crate) fn image(spec: &Spec, seen: &Observation) -> Option<String> {
    let mut counts = BTreeMap::<&String, usize>::new();
    for image in seen
        .hosts
        .values()
        .filter_map(|facts| facts.get().ok()?.images.get().ok())
        .flatten()
    {
        if Image::of(image).name == "pause" && !image.contains('@') {
            *counts.entry(image).or_default() += 1;
        }
    }
    spec.drill.image.clone().or_else(|| {
        Some(
            counts
                .into_iter()
                .max_by_key(|(_, count)| *count)?
                .0
                .clone(),
        )
    })
}

/// A ReplicaSet of one pod, which needs the controller manager, the scheduler and a kubelet. It meets the restricted Pod Security Standard.
pub(crate) struct NewPod<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) name: &'static str,
    pub(crate) image: &'a str,
    /// The scheduler takes a failed node for Ready for most of a minute.
    pub(crate) not_on: &'a [NodeName],
}

impl NewPod<'_> {
    /// Creates it, and waits until it runs. The error is its last state.
    pub(crate) async fn runs(&self, client: &Client, within: Duration) -> Result<(), String> {
        let (began, mut is_created) = (Instant::now(), false);
        loop {
            match self
                .phase(client, &mut is_created)
                .await
                .unwrap_or_else(|error| error.to_string())
            {
                phase if phase == "Running" => return Ok(()),
                phase if began.elapsed() > within => return Err(escape::line(&phase)),
                _ => sleep(PAUSE).await,
            }
        }
    }

    async fn phase(&self, client: &Client, is_created: &mut bool) -> Result<String, KubeError> {
        // A request that hangs on the failed node must not add much to the result.
        let (
            Self {
                namespace, name, ..
            },
            within,
        ) = (self, REQUEST_MAX / 2);
        if !*is_created {
            match client
                .create(
                    &format!("/apis/apps/v1/namespaces/{namespace}/replicasets"),
                    &self.object(),
                    within,
                )
                .await
            {
                Err(error) if error.reason() != Some(&Reason::AlreadyExists) => return Err(error),
                _ => *is_created = true,
            }
        }
        let pods = client
            .list(
                &format!("/api/v1/namespaces/{namespace}/pods?labelSelector=app%3D{name}"),
                within,
            )
            .await?
            .items;
        let Some(Value::Object(status)) = pods.first().map(|pod| &pod["status"]) else {
            return Ok("not created".into());
        };
        if pods[0]["spec"]["nodeName"].is_string() && !status.contains_key("startTime") {
            return Ok(UNNOTICED.into());
        }
        let waits = status
            .get("containerStatuses")
            .and_then(|all| all[0]["state"]["waiting"]["reason"].as_str());
        Ok(waits
            .or_else(|| status.get("phase")?.as_str())
            .unwrap_or("unknown")
            .into())
    }

    fn object(&self) -> Value {
        let elsewhere: Vec<Value> = self
            .not_on
            .iter()
            .map(|node| json!({ "key": "metadata.name", "operator": "NotIn", "values": [node] }))
            .collect();
        let container = json!({
            "name": "pause", "image": self.image, "imagePullPolicy": "IfNotPresent",
            "resources": { "requests": { "cpu": "1m", "memory": "8Mi" } },
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": 65535, "allowPrivilegeEscalation": false,
                "capabilities": { "drop": ["ALL"] }, "seccompProfile": { "type": "RuntimeDefault" },
            },
        });
        let pod = json!({
            "containers": [container], "automountServiceAccountToken": false, "terminationGracePeriodSeconds": 1,
            "tolerations": [{ "key": "node-role.kubernetes.io/control-plane", "operator": "Exists" }],
            "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [{ "matchFields": elsewhere }] } } },
        });
        let labels = json!({ "app": self.name });
        json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": { "name": self.name },
            "spec": { "replicas": 1, "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } },
        })
    }
}

/// When each node's condition Ready has last changed.
pub(crate) async fn ready_since(client: &Client) -> Result<BTreeMap<String, Value>, KubeError> {
    let mut all = BTreeMap::new();
    client
        .each(Listing::of("/api/v1/nodes", 6 * REQUEST_MAX), |node| {
            let ready = node["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten()
                .find(|one| one["type"] == "Ready");
            all.extend(
                node["metadata"]["name"]
                    .as_str()
                    .zip(ready)
                    .map(|(name, ready)| (escape::line(name), ready["lastTransitionTime"].clone())),
            );
        })
        .await?;
    Ok(all)
}

/// Deletes the namespaces of all drills, also of killed ones. The caller holds the lock. Returns whether they are gone within this time.
pub(crate) async fn clean_up(client: &Client, within: Duration) -> Result<bool, KubeError> {
    let (began, path) = (
        Instant::now(),
        format!("/api/v1/namespaces?labelSelector={}%3D{}", LABEL.0, LABEL.1),
    );
    loop {
        let mut are_gone = true;
        for object in client.list(&path, REQUEST_MAX).await?.items {
            let Some(name) = object["metadata"]["name"]
                .as_str()
                .filter(|name| name.starts_with(NAMESPACE))
            else {
                continue;
            };
            are_gone = false;
            if object["metadata"]["deletionTimestamp"].is_null() {
                client
                    .delete(&format!("/api/v1/namespaces/{name}"), REQUEST_MAX)
                    .await?;
            }
        }
        if are_gone || began.elapsed() >= within {
            return Ok(are_gone);
        }
        sleep(2 * PAUSE).await;
    }
}
