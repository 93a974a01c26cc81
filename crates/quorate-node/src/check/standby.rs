//! Whether this control-plane node could do the work alone, and which pods are stuck. It only reads. Start at [`look`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use quorate_base::timeouts::scaled;
use quorate_kube::{Client, KubeError, Request};
use quorate_plan::{
    NodeName,
    control_plane::pods::{CONTROLLER_MANAGER, SCHEDULER},
    observation::Standby,
};
use serde_json::Value;

use super::{ANSWER_WITHIN, LABEL, line, pods::last_warning};
use crate::{
    error::ActionError,
    facts::{
        self, list,
        static_pods::{capped, error_in, last_log},
    },
    system::{paths::Paths, shown},
    utc,
};

/// Time limit for a request that the API server passes on.
const PROXY_WITHIN: Duration = Duration::from_secs(3);

/// A candidate reads its Lease every 2 to 4.4 s, and logs each failure. The newest of them is at most this old.
const LEASE_ERROR_AGE_MAX_MS: u64 = 8_000;

/// Number of failures within half a minute that show more than a restart of the API server.
const LEASE_ERRORS_MIN: usize = 3;

/// A pod that has waited this long for its sandbox has failed to get one more than once.
const SANDBOX_WITHIN_MS: u64 = 30_000;

/// Number of waiting pods whose events are read.
const PODS_MAX: usize = 16;

pub(super) async fn look(
    paths: &Paths,
    client: &Client,
    kubelets: &BTreeSet<NodeName>,
    lists_pods: bool,
) -> Result<Standby, ActionError> {
    let kubelets = join_all(kubelets.iter().map(async |node| {
        Some((
            node.clone(),
            responds(client, &format!("/api/v1/nodes/{node}/proxy/healthz"))
                .await
                .err()?,
        ))
    }));
    let pods = async {
        match lists_pods {
            true => tokio::join!(without_sandbox(client), facts::failing_deployments(client)),
            false => (Ok(BTreeMap::new()), BTreeMap::new()),
        }
    };
    let (kubelets, apis, (stuck, failing_pods)) =
        tokio::join!(kubelets, failing_apis(client), Box::pin(pods));
    Ok(Standby {
        without_lease: without_lease(paths),
        unreachable_kubelets: kubelets.into_iter().flatten().collect(),
        failing_apis: apis.map_err(ActionError::kube("listing APIServices"))?,
        without_sandbox: stuck.map_err(ActionError::kube("listing pending pods"))?,
        failing_pods,
    })
}

/// The components of this host that cannot read their Lease, each with the error.
pub(crate) fn without_lease(paths: &Paths) -> BTreeMap<String, String> {
    let of = |name: &str| {
        Some((
            name.to_owned(),
            lease_error(&last_log(paths, name)?, utc::now_ms())?,
        ))
    };
    [CONTROLLER_MANAGER, SCHEDULER]
        .into_iter()
        .filter_map(of)
        .collect()
}

/// Requests a page that need not be JSON.
pub(super) async fn responds(client: &Client, path: &str) -> Result<(), String> {
    let answer = client
        .raw(Request::get(path), scaled(PROXY_WITHIN))
        .await
        .map_err(line)?;
    if answer.status.is_success() {
        return Ok(());
    }
    let status: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    Err(capped(
        status["message"]
            .as_str()
            .unwrap_or(&format!("it answers {}", answer.status)),
    ))
}

async fn failing_apis(client: &Client) -> Result<BTreeMap<String, String>, KubeError> {
    // Only those that the API server serves itself have this label.
    let path = "/apis/apiregistration.k8s.io/v1/apiservices?labelSelector=%21kube-aggregator.kubernetes.io%2Fautomanaged";
    let services = client.get(path, scaled(ANSWER_WITHIN)).await?;
    let asked = list(&services["items"]).map(async |service| {
        let api = format!(
            "{}/{}",
            service["spec"]["group"].as_str()?,
            service["spec"]["version"].as_str()?
        );
        let error = responds(client, &format!("/apis/{api}")).await.err()?;
        Some((shown::line(&api), error))
    });
    Ok(join_all(asked).await.into_iter().flatten().collect())
}

async fn without_sandbox(client: &Client) -> Result<BTreeMap<NodeName, String>, KubeError> {
    let path =
        "/api/v1/pods?fieldSelector=status.phase%3DPending%2Cspec.nodeName%21%3D&resourceVersion=0";
    let (pods, now_ms) = (
        client.get(path, scaled(ANSWER_WITHIN)).await?,
        utc::now_ms(),
    );
    let mut waiting =
        Vec::from_iter(list(&pods["items"]).filter(|pod| waits_for_sandbox(pod, now_ms)));
    // Pods of different nodes come first.
    let mut nodes = BTreeSet::new();
    waiting.sort_by_cached_key(|pod| !nodes.insert(pod["spec"]["nodeName"].to_string()));
    let explained = waiting.into_iter().take(PODS_MAX).map(async |pod| {
        let event = last_warning(client, pod)
            .await
            .filter(|event| event["reason"] == "FailedCreatePodSandBox")?;
        let name = format!(
            "{}/{}",
            pod["metadata"]["namespace"].as_str()?,
            pod["metadata"]["name"].as_str()?
        );
        let what = format!(
            "{}: {}",
            shown::line(&name),
            capped(event["message"].as_str()?)
        );
        Some((pod["spec"]["nodeName"].as_str()?.parse().ok()?, what))
    });
    Ok(join_all(explained).await.into_iter().flatten().collect())
}

fn waits_for_sandbox(pod: &Value, now_ms: u64) -> bool {
    let has_waited = |condition: &Value| {
        let since = condition["lastTransitionTime"]
            .as_str()
            .and_then(utc::parse_ms);
        condition["status"] == "False"
            && since.is_some_and(|since| since + SANDBOX_WITHIN_MS < now_ms)
    };
    pod["metadata"]["deletionTimestamp"].is_null()
        && pod["metadata"]["labels"][LABEL].is_null()
        && list(&pod["status"]["conditions"])
            .any(|one| one["type"] == "PodReadyToStartContainers" && has_waited(one))
}

/// The error with which a component keeps failing to read its Lease. Each line of a container's log begins with a time, a stream and a tag.
fn lease_error(log: &str, now_ms: u64) -> Option<String> {
    let failure = |line: &str| {
        let [time, _, _, text] = Vec::from_iter(line.splitn(4, ' '))[..] else {
            return None;
        };
        let lower = text.to_lowercase();
        let is_about_lease = lower.contains("error retrieving resource lock")
            || lower.contains("error retrieving lease lock");
        let age_ms = now_ms.saturating_sub(utc::parse_ms(time)?);
        (is_about_lease && age_ms < 30_000).then_some((age_ms, error_in(text)?))
    };
    let mut recent = Vec::from_iter(log.lines().filter_map(failure));
    let keeps_failing = recent.len() >= LEASE_ERRORS_MIN;
    let (age_ms, error) = recent.pop()?;
    // An API server that starts may forbid a request, but it already knows the certificate.
    let is_rejected = error.ends_with("Unauthorized");
    ((keeps_failing || is_rejected) && age_ms <= LEASE_ERROR_AGE_MAX_MS).then_some(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_failure_to_read_the_lease_counts_if_it_repeats_or_is_a_rejection() {
        let start_ms = utc::parse_ms("2027-01-05T10:00:00Z").unwrap();
        for text in [
            "error retrieving resource lock kube-system/kube-scheduler: Unauthorized",
            r#""Error retrieving lease lock" err="Unauthorized" lock="kube-system/kube-scheduler""#,
        ] {
            let line = |second| {
                format!(
                    "2027-01-05T10:00:0{second}.123456789Z stderr F E0105 10:00:00.1 1 leaderelection.go:448] {text}\n"
                )
            };
            let log = [1, 4, 7].map(line).concat();
            assert!(
                lease_error(&log, start_ms + 9_000)
                    .unwrap()
                    .ends_with("Unauthorized")
            );
            assert_eq!(lease_error(&log, start_ms + 20_000), None);
            assert!(lease_error(&line(7), start_ms + 9_000).is_some());
            let refused = |log: &str| {
                lease_error(
                    &log.replace("Unauthorized", "connection refused"),
                    start_ms + 9_000,
                )
            };
            assert!(refused(&log).is_some() && refused(&line(7)).is_none());
        }
    }
}
