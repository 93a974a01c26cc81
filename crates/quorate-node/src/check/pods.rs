//! Creates and deletes the namespace of a check, with a pod on each node. Start at [`start`] and [`end`].

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use futures_util::{StreamExt as _, future::join_all, stream};
use quorate_base::timeouts::scaled;
use quorate_kube::{Client, KubeError, Reason};
use quorate_plan::{
    NodeName,
    observation::{Trial, TrialKind, TrialResult},
    protocol::check::{Pod, Pods},
};
use serde_json::{Value, json};

use super::{ANSWER_WITHIN, LABEL, PORT, VARIABLE, line, until};
use crate::{
    error::ActionError,
    facts::{hex, list, static_pods::capped},
    kubernetes::clients::present,
    system::{durable::FileError, random},
    utc,
};

/// Time for the controller manager to react. After its node has restarted, another one needs a while to take over.
const CONTROLLER_WITHIN: Duration = Duration::from_secs(45);

/// Time for a pod to start.
const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// The kubelet ends a pod after this time, whatever happens to Quorate. A namespace of that age is left over.
const LIFE_MAX_S: u64 = 900;

/// Number of pods that get a Service.
const SERVICES_MAX: usize = 3;

/// Number of pods that start at a time.
const AT_ONCE: usize = 64;

/// Network policies of the whole cluster.
const POLICIES: [&str; 4] = [
    "cilium.io/v2/ciliumclusterwidenetworkpolicies",
    "crd.projectcalico.org/v1/globalnetworkpolicies",
    "policy.networking.k8s.io/v1alpha1/adminnetworkpolicies",
    "policy.networking.k8s.io/v1alpha1/baselineadminnetworkpolicies",
];

pub(super) fn new_name() -> Result<String, ActionError> {
    let bytes = random::bytes::<4>().map_err(FileError::new("read", "/dev/urandom".as_ref()))?;
    Ok(format!("quorate-check-{}", hex(&bytes)))
}

async fn get(client: &Client, path: &str) -> Result<Value, String> {
    client.get(path, scaled(ANSWER_WITHIN)).await.map_err(line)
}

/// Creates an object. One that a policy or quota rejects is no failure.
async fn create(client: &Client, path: &str, object: &Value) -> Result<Value, TrialResult> {
    client
        .create(path, object, 3 * scaled(ANSWER_WITHIN))
        .await
        .map_err(rejection)
}

pub(super) fn rejection(error: KubeError) -> TrialResult {
    match error.reason() {
        Some(Reason::Forbidden | Reason::Invalid | Reason::BadRequest) => {
            TrialResult::NotChecked(line(error))
        }
        _ if error.to_string().contains("denied the request") => {
            TrialResult::NotChecked(line(error))
        }
        _ => TrialResult::Failed(line(error)),
    }
}

pub(super) async fn start(
    client: &Client,
    namespace: String,
    images: &BTreeMap<NodeName, String>,
) -> (Pods, Vec<Trial>) {
    let mut pods = Pods {
        namespace,
        ..Pods::default()
    };
    let ((), made) = tokio::join!(sweep(client), make_namespace(client, &pods.namespace));
    let mut trials = vec![Trial::of(TrialKind::Namespace, None, made.clone())];
    if made != TrialResult::Passed {
        return (pods, trials);
    }
    let namespace = &pods.namespace.clone();
    let started = images
        .iter()
        .enumerate()
        .map(|(number, (node, image))| async move {
            let name = format!("check-{number}");
            let service = async {
                match number < SERVICES_MAX {
                    true => service(client, namespace, &name).await,
                    false => Vec::new(),
                }
            };
            let (addresses, service) =
                tokio::join!(run(client, namespace, &name, node, image), service);
            (
                node,
                addresses.map(|addresses| Pod {
                    name,
                    address: addresses[0],
                    service: service.first().copied(),
                    ipv6: addresses.get(1).copied(),
                    service_ipv6: service.get(1).copied(),
                }),
            )
        });
    let started = stream::iter(Vec::from_iter(started))
        .buffered(AT_ONCE)
        .collect::<Vec<_>>();
    for (node, pod) in started.await {
        trials.push(Trial::of(
            TrialKind::Start,
            Some(node),
            pod.as_ref().err().cloned().unwrap_or(TrialResult::Passed),
        ));
        pods.on.extend(pod.map(|pod| (node.clone(), pod)));
    }
    let own = format!("networking.k8s.io/v1/namespaces/{namespace}/networkpolicies");
    let exist = POLICIES
        .into_iter()
        .chain([own.as_str()])
        .map(async |path| {
            get(client, &format!("/apis/{path}?limit=1"))
                .await
                .is_ok_and(|found| list(&found["items"]).count() > 0)
        });
    pods.have_policies = join_all(exist).await.contains(&true);
    (pods, trials)
}

/// Deletes the namespaces of checks whose host has crashed.
async fn sweep(client: &Client) {
    let path = format!(
        "/api/v1/namespaces?labelSelector={}",
        LABEL.replace('/', "%2F")
    );
    for left in
        list(&get(client, &path).await.unwrap_or_default()["items"]).map(|one| &one["metadata"])
    {
        let created_ms = left["creationTimestamp"].as_str().and_then(utc::parse_ms);
        if let Some(name) = left["name"]
            .as_str()
            .filter(|name| name.starts_with("quorate-check-"))
            && created_ms.is_some_and(|at| at + 1000 * LIFE_MAX_S < utc::now_ms())
        {
            end(client, name, false).await;
        }
    }
}

async fn make_namespace(client: &Client, name: &str) -> TrialResult {
    let labels = json!({ LABEL: "", "pod-security.kubernetes.io/enforce": "restricted" });
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name, "labels": labels } });
    if let Err(result) = create(client, "/api/v1/namespaces", &namespace).await {
        return result;
    }
    let filled = until(CONTROLLER_WITHIN, || async {
        for object in ["serviceaccounts/default", "configmaps/kube-root-ca.crt"] {
            let found = get(client, &format!("/api/v1/namespaces/{name}/{object}")).await;
            found
                .map_err(|error| format!("no controller manager has created {object}: {error}"))?;
        }
        Ok(())
    });
    filled.await.into()
}

/// Creates a Service for a pod, and returns its address in each family of the cluster.
async fn service(client: &Client, namespace: &str, name: &str) -> Vec<IpAddr> {
    let spec = json!({ "selector": { LABEL: name }, "ports": [{ "port": PORT }], "ipFamilyPolicy": "PreferDualStack" });
    let service = json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": name }, "spec": spec });
    let created = create(
        client,
        &format!("/api/v1/namespaces/{namespace}/services"),
        &service,
    )
    .await;
    addresses(list(&created.unwrap_or_default()["spec"]["clusterIPs"]))
}

/// Parses addresses, and puts IPv4 first.
fn addresses<'a>(texts: impl Iterator<Item = &'a Value>) -> Vec<IpAddr> {
    let mut found = Vec::from_iter(texts.filter_map(|text| text.as_str()?.parse().ok()));
    found.sort();
    found
}

/// A pod that satisfies the `restricted` level. The scheduler places it, and it displaces no other pod.
fn manifest(namespace: &str, name: &str, node: &NodeName, image: &str) -> Value {
    let tolerations = [
        "node-role.kubernetes.io/control-plane",
        "node.kubernetes.io/unschedulable",
    ]
    .map(|key| json!({ "key": key, "operator": "Exists" }));
    let term =
        json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] });
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name, "labels": { LABEL: name } },
        "spec": {
            "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } } },
            "tolerations": tolerations,
            "activeDeadlineSeconds": LIFE_MAX_S,
            "terminationGracePeriodSeconds": 0,
            "securityContext": { "runAsNonRoot": true, "runAsUser": 65535, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{
                "name": "check",
                "image": image,
                "imagePullPolicy": "Never",
                "env": [{ "name": VARIABLE, "value": namespace }],
                "resources": { "requests": { "cpu": "10m", "memory": "8Mi" }, "limits": { "memory": "64Mi" } },
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            }],
        },
    })
}

/// Starts a pod, and returns its addresses: at least one.
async fn run(
    client: &Client,
    namespace: &str,
    name: &str,
    node: &NodeName,
    image: &str,
) -> Result<Vec<IpAddr>, TrialResult> {
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    create(client, &pods, &manifest(namespace, name, node, image)).await?;
    let began = tokio::time::Instant::now();
    let waited = until(STARTS_WITHIN, || async {
        let pod = get(client, &format!("{pods}/{name}")).await?;
        // Most pods run before their events are worth reading.
        let is_late = began.elapsed() > Duration::from_secs(5);
        let warning = if is_late {
            last_warning(client, &pod).await
        } else {
            None
        };
        state(&pod, warning.as_ref(), began.elapsed())
    });
    waited.await.map_err(TrialResult::Failed)?
}

/// The pod's addresses, or why it will not run. The outer error says what it still waits for.
fn state(
    pod: &Value,
    warning: Option<&Value>,
    waited: Duration,
) -> Result<Result<Vec<IpAddr>, TrialResult>, String> {
    let (status, text) = (&pod["status"], |value: &Value| {
        capped(value.as_str().unwrap_or_default())
    });
    let condition = |name: &str| list(&status["conditions"]).find(|one| one["type"] == name);
    let own = addresses(list(&status["podIPs"]).map(|one| &one["ip"]));
    if condition("Ready").is_some_and(|ready| ready["status"] == "True") && !own.is_empty() {
        return Ok(Ok(own));
    }
    let waiting = &status["containerStatuses"][0]["state"]["waiting"];
    let unschedulable = condition("PodScheduled").filter(|one| one["status"] == "False");
    if let Some(why) = unschedulable.filter(|_| waited > Duration::from_secs(3)) {
        return Ok(Err(TrialResult::NotChecked(text(&why["message"]))));
    }
    // A policy has changed the image, or makes the kubelet pull it.
    if waiting["reason"] == "ErrImagePull" || waiting["reason"] == "ImagePullBackOff" {
        return Ok(Err(TrialResult::NotChecked(text(&waiting["message"]))));
    }
    match warning {
        // The kubelet tries again after about ten seconds.
        Some(event)
            if waited > scaled(Duration::from_secs(20))
                && event["reason"] != "FailedScheduling" =>
        {
            Ok(Err(TrialResult::Failed(described(event))))
        }
        Some(event) => Err(described(event)),
        None if pod["spec"]["nodeName"].is_null() => {
            Err("no scheduler has assigned it to the node".to_owned())
        }
        None if status["phase"] == "Failed" => {
            Ok(Err(TrialResult::Failed(text(&status["message"]))))
        }
        None => Err("the kubelet has not started it, and reports no error".to_owned()),
    }
}

fn described(event: &Value) -> String {
    let about = if event["reason"] == "FailedCreatePodSandBox" {
        "its sandbox: "
    } else {
        ""
    };
    format!(
        "{about}{}",
        capped(event["message"].as_str().unwrap_or_default())
    )
}

/// The newest warning about a pod.
pub(super) async fn last_warning(client: &Client, pod: &Value) -> Option<Value> {
    let (namespace, uid) = (
        pod["metadata"]["namespace"].as_str()?,
        pod["metadata"]["uid"].as_str()?,
    );
    let path = format!(
        "/api/v1/namespaces/{namespace}/events?fieldSelector=type%3DWarning%2CinvolvedObject.uid%3D{uid}"
    );
    let events = get(client, &path).await.ok()?;
    list(&events["items"])
        .max_by_key(|event| event["lastTimestamp"].as_str())
        .cloned()
}

/// Deletes the pods, so that no drain finds them, and then their namespace.
pub(super) async fn end(client: &Client, namespace: &str, waits: bool) -> Trial {
    let path = format!("/api/v1/namespaces/{namespace}");
    let deleted = async {
        for path in [format!("{path}/pods"), path.clone()] {
            present(client.delete(&path, 3 * scaled(ANSWER_WITHIN)).await).map_err(line)?;
        }
        if !waits {
            return Ok(());
        }
        until(CONTROLLER_WITHIN, || async {
            let Some(left) =
                present(client.get(&path, scaled(ANSWER_WITHIN)).await).map_err(line)?
            else {
                return Ok(());
            };
            let why = list(&left["status"]["conditions"]).find(|one| one["status"] == "True");
            Err(format!(
                "{namespace} is still there: {}",
                capped(
                    why.and_then(|it| it["message"].as_str())
                        .unwrap_or("no controller manager works on it")
                )
            ))
        })
        .await
    };
    Trial::of(TrialKind::Deletion, None, deleted.await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taint_is_no_failure_and_a_missing_sandbox_is() {
        let late = Duration::from_secs(600);
        let tainted = json!({ "status": { "conditions": [{ "type": "PodScheduled", "status": "False", "message": "taint" }] } });
        assert_eq!(
            state(&tainted, None, late),
            Ok(Err(TrialResult::NotChecked("taint".into())))
        );
        let (pod, event) = (
            json!({ "spec": { "nodeName": "a" } }),
            json!({ "reason": "FailedCreatePodSandBox", "message": "full" }),
        );
        assert_eq!(
            state(&pod, Some(&event), Duration::ZERO),
            Err("its sandbox: full".into())
        );
        assert_eq!(
            state(&pod, Some(&event), late),
            Ok(Err(TrialResult::Failed("its sandbox: full".into())))
        );
        assert!(
            state(&json!({}), None, late)
                .unwrap_err()
                .contains("no scheduler")
        );
    }
}
