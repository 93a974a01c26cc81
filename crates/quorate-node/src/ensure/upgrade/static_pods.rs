//! What a new kubelet does to the control plane. It derives the UID of a static pod from its own version of the Pod type, so another minor version
//! re-creates etcd and the API server. That begins seconds after the node is Ready. Start at [`send_clients_away`] and [`await_taken_over`].

use std::time::{Duration, Instant};

use quorate_plan::{derived::dry_run::FILES, primitives::version::Version};
use serde_json::Value;

use super::{HEALTHY_WITHIN, control_plane};
use crate::{
    ensure::{ANSWER_WITHIN, Work, api_server, own_api, own_node},
    error::ActionError,
    runtime::containers,
    system::{command::CommandError, shown},
};

/// How long the API server may fail to reach the kubelet. In some clusters it never does. A kubelet has begun to re-create its pods long before.
const KUBELET_ANSWERS_WITHIN: Duration = Duration::from_secs(60);

/// Before another minor version of the kubelet, makes clients leave the connections that they keep open. It would kill the API server within seconds.
pub(super) async fn send_clients_away(work: &Work<'_>, target: Version) -> Result<(), ActionError> {
    let node = own_node(work).await.unwrap_or_default();
    let running = node["status"]["nodeInfo"]["kubeletVersion"].as_str();
    match running.and_then(Version::parse) {
        Some(running) if running.minor() != target.minor() => {
            api_server::without_clients(work, async { Ok(()) }).await
        }
        Some(_) | None => Ok(()),
    }
}

/// Waits until only static pods run that the kubelet knows as its own, and until they are healthy.
pub(super) async fn await_taken_over(work: &Work<'_>) -> Result<(), ActionError> {
    let (api, began) = (own_api(work)?, Instant::now());
    let path = format!("/api/v1/nodes/{}/proxy/pods", work.node);
    work.wait_for("the control plane", HEALTHY_WITHIN, || async {
        match api.get(&path, ANSWER_WITHIN).await {
            Ok(pods) => only_own_run(work, &pods).await?,
            Err(_) if began.elapsed() > KUBELET_ANSWERS_WITHIN => {}
            Err(error) => return Err(shown::line(&shown::chain(&error))),
        }
        control_plane::is_healthy(work).await
    })
    .await
}

async fn only_own_run(work: &Work<'_>, pods: &Value) -> Result<(), String> {
    let failed = |error: CommandError| shown::chain(&error);
    let running = containers::running(work.tools).await.map_err(failed)?;
    for name in FILES {
        let pod = format!("{name}-{}", work.node);
        let uid = uid(pods, &pod).ok_or_else(|| format!("the kubelet has not read {name} yet"))?;
        let others = containers::of_other_pods(work.tools, &pod, uid);
        if !others.await.map_err(failed)?.is_disjoint(&running) {
            return Err(format!("the kubelet re-creates {name}"));
        }
    }
    Ok(())
}

/// The UID of a static pod in the kubelet's list.
fn uid<'a>(pods: &'a Value, name: &str) -> Option<&'a str> {
    let mut all = pods["items"].as_array()?.iter().map(|pod| &pod["metadata"]);
    let own = all.find(|pod| {
        pod["name"] == name && pod["annotations"]["kubernetes.io/config.source"] == "file"
    })?;
    let is_plain = |uid: &&str| uid.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    own["uid"].as_str().filter(is_plain)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_pods_from_files_count() {
        let pod = |name: &str, source: &str, uid: &str| json!({ "metadata": { "name": name, "uid": uid, "annotations": { "kubernetes.io/config.source": source } } });
        let pods = json!({ "items": [pod("etcd-a", "api", "1"), pod("etcd-a", "file", "2f"), pod("odd-a", "file", "\",")] });
        assert_eq!(uid(&pods, "etcd-a"), Some("2f"));
        assert_eq!(uid(&pods, "odd-a"), None);
        assert_eq!(uid(&json!({ "items": null }), "etcd-a"), None);
    }
}
