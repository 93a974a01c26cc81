//! Pods of kube-proxy and the pod network that do not start or keep exiting. Start at [`failing`].
//!
//! This only explains why other pods fail. If a request fails, the numbers of ready pods and the query to cluster DNS still show the problem.

use std::{collections::BTreeMap, time::Duration};

use quorate_kube::{Client, Request};
use quorate_plan::observation::FailingPod;
use serde_json::Value;

use super::{
    objects::list,
    patience,
    static_pods::{capped, error_in},
};
use crate::{system::shown, utc};

/// Number of pods that are read in each namespace, so that observations of a large cluster stay cheap. A fault of all nodes shows in any sample.
const PODS_MAX: usize = 100;

/// Time limit for reading a log. All other facts become older meanwhile.
const LOG_WITHIN: Duration = Duration::from_millis(500);

/// A container that exits within this time has failed to start.
const START_MAX_MS: u64 = 60_000;

/// How much longer than its previous, failed run a container has to run until it counts as working. Also the tolerance for clocks.
const MARGIN_MS: u64 = 5_000;

/// One failing pod of each such DaemonSet in these namespaces, by `namespace/name`.
pub(super) async fn failing(client: &Client, namespaces: &[&str]) -> BTreeMap<String, FailingPod> {
    let mut found = BTreeMap::new();
    for namespace in namespaces {
        let pods = format!("/api/v1/namespaces/{namespace}/pods");
        // Only pods of DaemonSets have this label.
        let sample = format!("{pods}?labelSelector=pod-template-generation&limit={PODS_MAX}");
        let Ok(sample) = client.get(&sample, patience()).await else {
            break;
        };
        for pod in list(&sample["items"]).filter(|pod| connects_pods(pod)) {
            let daemon_set = shown::line(daemon_set(pod).unwrap_or_default());
            let workload = format!("{namespace}/{daemon_set}");
            if !found.contains_key(&workload)
                && let Some(failure) = failure(pod, utc::now_ms())
                && let Ok(node) = text(&pod["spec"]["nodeName"]).parse()
            {
                let path = format!("{pods}/{}", text(&pod["metadata"]["name"]));
                let reason = failure.explain(client, &path).await;
                found.insert(workload, FailingPod { node, reason });
            }
        }
    }
    found
}

/// The same for the Deployments in `kube-system`.
pub(crate) async fn of_deployments(client: &Client) -> BTreeMap<String, FailingPod> {
    let pods = "/api/v1/namespaces/kube-system/pods";
    let sample = format!("{pods}?labelSelector=pod-template-hash&resourceVersion=0");
    let sample = client.get(&sample, patience()).await.unwrap_or_default();
    let mut found = BTreeMap::new();
    for pod in list(&sample["items"]).filter(|pod| pod["status"]["phase"] != "Failed") {
        let set = text(&pod["metadata"]["ownerReferences"][0]["name"]);
        let workload = format!(
            "kube-system/{}",
            shown::line(set.rsplit_once('-').unwrap_or_default().0)
        );
        if !found.contains_key(&workload)
            && let Some(failure) = failure(pod, utc::now_ms())
            && let Ok(node) = text(&pod["spec"]["nodeName"]).parse()
        {
            let reason = failure
                .explain(
                    client,
                    &format!("{pods}/{}", text(&pod["metadata"]["name"])),
                )
                .await;
            found.insert(workload, FailingPod { node, reason });
        }
    }
    found
}

/// Whether a pod belongs to kube-proxy or the pod network.
pub(crate) fn connects_pods(pod: &Value) -> bool {
    let mut mounted =
        list(&pod["spec"]["volumes"]).filter_map(|volume| volume["hostPath"]["path"].as_str());
    daemon_set(pod).is_some()
        && (pod["metadata"]["labels"]["k8s-app"] == "kube-proxy"
            || mounted.any(|path| path.starts_with("/etc/cni")))
}

fn daemon_set(pod: &Value) -> Option<&str> {
    list(&pod["metadata"]["ownerReferences"])
        .find(|owner| owner["controller"] == true && owner["kind"] == "DaemonSet")?["name"]
        .as_str()
}

/// The API omits empty strings.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A container that does not work.
struct Failure {
    /// What the kubelet reports.
    reason: String,
    /// The query that selects the log of the failed run. `None`: it has not run.
    log: Option<String>,
}

impl Failure {
    /// The reason, with the last error in the log of the pod at `path`.
    async fn explain(self, client: &Client, path: &str) -> String {
        let Some(query) = &self.log else {
            return self.reason;
        };
        let request = Request::get(format!("{path}/log?{query}&tailLines=50"));
        let answer = client.raw(request, LOG_WITHIN).await.ok();
        let error = answer
            .filter(|answer| answer.status.is_success())
            .and_then(|answer| {
                String::from_utf8_lossy(&answer.body)
                    .lines()
                    .rev()
                    .find_map(error_in)
            });
        match error {
            Some(error) => format!("{}: {error}", self.reason),
            None => self.reason,
        }
    }
}

fn failure(pod: &Value, now_ms: u64) -> Option<Failure> {
    if !pod["metadata"]["deletionTimestamp"].is_null() {
        return None;
    }
    list(&pod["status"]["initContainerStatuses"])
        .chain(list(&pod["status"]["containerStatuses"]))
        .find_map(|container| failure_of(container, now_ms))
}

fn failure_of(container: &Value, now_ms: u64) -> Option<Failure> {
    let (state, last) = (&container["state"], &container["lastState"]["terminated"]);
    let exits = |run: &Value, previous: bool| {
        let code = run["exitCode"].as_i64().filter(|code| *code != 0)?;
        // The kubelet reports this for the containers from before a reboot.
        (run["reason"] != "Unknown").then(|| Failure {
            reason: format!("it exits with code {code}"),
            log: Some(format!(
                "container={}&previous={previous}",
                text(&container["name"])
            )),
        })
    };
    if state["terminated"].is_object() {
        return exits(&state["terminated"], false);
    }
    if let Some(reason) = state["waiting"]["reason"].as_str() {
        let waits = || Failure {
            reason: capped(&format!("{reason}: {}", text(&state["waiting"]["message"]))),
            log: None,
        };
        return match reason {
            "ContainerCreating" | "PodInitializing" => None,
            "CrashLoopBackOff" => exits(last, true).or_else(|| Some(waits())),
            _ => Some(waits()),
        };
    }
    // It runs, but has not outlasted its previous run yet.
    let time_ms = |time: &Value| utc::parse_ms(time.as_str()?);
    let lasted_ms = time_ms(&last["finishedAt"])?.saturating_sub(time_ms(&last["startedAt"])?);
    let started_ms = time_ms(&state["running"]["startedAt"])?;
    let is_unproven =
        lasted_ms <= START_MAX_MS && now_ms.abs_diff(started_ms) <= lasted_ms + MARGIN_MS;
    exits(last, true).filter(|_| is_unproven)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    fn ago(seconds: u64) -> String {
        utc::rfc3339(NOW_S - seconds)
    }

    fn run(code: i64, reason: &str, lasted_s: u64) -> Value {
        let run = json!({ "exitCode": code, "reason": reason, "startedAt": ago(100 + lasted_s), "finishedAt": ago(100) });
        json!({ "terminated": run })
    }

    fn found(state: &Value, last: &Value) -> Option<(String, Option<String>)> {
        let container = json!({ "name": "kube-proxy", "state": state, "lastState": last });
        let pod = json!({ "status": { "containerStatuses": [container] } });
        failure(&pod, NOW_S * 1000).map(|failure| (failure.reason, failure.log))
    }

    #[test]
    fn a_crash_loop_is_found_in_each_of_its_states() {
        let crash = run(1, "Error", 1);
        for (state, previous) in [
            (json!({ "running": { "startedAt": ago(1) } }), true),
            (crash.clone(), false),
            (json!({ "waiting": { "reason": "CrashLoopBackOff" } }), true),
        ] {
            let log = format!("container=kube-proxy&previous={previous}");
            let expected = ("it exits with code 1".to_owned(), Some(log));
            assert_eq!(found(&state, &crash), Some(expected), "{state}");
        }
    }

    #[test]
    fn a_container_that_cannot_start_has_the_kubelets_message() {
        let state = json!({ "waiting": { "reason": "ErrImagePull", "message": "not found" } });
        let expected = ("ErrImagePull: not found".to_owned(), None);
        assert_eq!(found(&state, &json!({})), Some(expected));
    }

    #[test]
    fn starts_reboots_and_earlier_crashes_are_no_failures() {
        let running = |seconds| json!({ "running": { "startedAt": ago(seconds) } });
        for (state, last) in [
            (
                json!({ "waiting": { "reason": "PodInitializing" } }),
                json!({}),
            ),
            (run(0, "Completed", 1), json!({})),
            (running(1), json!({})),
            (running(1), run(255, "Unknown", 10)),
            (running(1), run(2, "Error", 3600)),
            (running(30), run(1, "Error", 1)),
        ] {
            assert_eq!(found(&state, &last), None, "{state} after {last}");
        }
    }

    #[test]
    fn the_error_of_kube_proxy_is_read_from_its_log() {
        let line = r#"E0104 21:00:00.000000       1 run.go:72] "command failed" err="open /proc/sys/net/netfilter/nf_conntrack_max: permission denied""#;
        assert_eq!(
            error_in(line).unwrap(),
            "open /proc/sys/net/netfilter/nf_conntrack_max: permission denied"
        );
    }
}
