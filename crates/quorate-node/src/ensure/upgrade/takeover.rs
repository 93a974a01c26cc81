//! What a new kubelet does to static pods. It derives their UIDs from its own version of the Pod type, so another minor version re-creates them. That
//! begins seconds after the node is Ready. Start at [`check`], [`send_clients_away`] and [`await_pods`].

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use quorate_base::releases::STATIC_PODS_STAND_ALONE_SINCE;
use quorate_plan::{control_plane::pods::STATIC_PODS, primitives::version::Version};
use serde_json::Value;

use super::{HEALTHY_WITHIN, checks::Findings};
use crate::{
    ensure::{ANSWER_WITHIN, Work, api_server, own_api, own_node, static_pods},
    error::ActionError,
    facts::list,
    kubernetes::yaml,
    runtime::containers,
    system::{command::CommandError, durable, paths::Paths, shown},
};

/// The fields with which a pod names an object of the API.
const REFERENCES: [&str; 17] = [
    "azureFile",
    "clusterTrustBundle",
    "configMap",
    "configMapKeyRef",
    "configMapRef",
    "csi",
    "ephemeral",
    "glusterfs",
    "imagePullSecrets",
    "persistentVolumeClaim",
    "podCertificate",
    "resourceClaims",
    "secret",
    "secretKeyRef",
    "secretRef",
    "serviceAccountName",
    "serviceAccountToken",
];

/// The owner's static pods, by their names in the manifests.
fn owners_pods(paths: &Paths) -> BTreeMap<String, Value> {
    let entries = fs::read_dir(paths.kubernetes("manifests")).into_iter();
    let pod = |entry: fs::DirEntry| {
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        let pod = yaml::parse(&durable::read_text(&entry.path()).ok()??)?;
        let name = pod["metadata"]["name"].as_str()?.to_owned();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
        (!is_hidden && !STATIC_PODS.contains(&name.as_str()) && name.chars().all(is_plain))
            .then_some((name, pod))
    };
    entries.flatten().flatten().filter_map(pod).collect()
}

/// The first field in a pod's specification that names an object of the API.
fn reference(value: &Value) -> Option<&str> {
    let Some(fields) = value.as_object() else {
        return list(value).find_map(reference);
    };
    fields.iter().find_map(|(name, inner)| {
        let is_set =
            !(inner.is_null() || inner == "" || inner.as_array().is_some_and(Vec::is_empty));
        match REFERENCES.contains(&name.as_str()) && is_set {
            true => Some(name.as_str()),
            false => reference(inner).filter(|_| name != "nodeSelector"),
        }
    })
}

/// Returns the owner's static pods that run, and notes those that the new kubelet would ignore.
pub(super) async fn check(
    work: &Work<'_>,
    target: Version,
    found: &mut Findings,
) -> Result<Vec<String>, ActionError> {
    let mut running = Vec::new();
    for (name, pod) in owners_pods(work.paths) {
        if !runs(work, &name).await? {
            continue;
        }
        if let Some(field) = reference(&pod["spec"])
            && target.minor() >= STATIC_PODS_STAND_ALONE_SINCE
        {
            found.risks.push(format!(
                "the new kubelet does not run the static pod {name}, because it has `{field}`"
            ));
        } else {
            running.push(name);
        }
    }
    Ok(running)
}

/// Whether a container of a static pod runs, beside its sandbox.
async fn runs(work: &Work<'_>, name: &str) -> Result<bool, CommandError> {
    let all = containers::of_pod(work.tools, &format!("{name}-{}", work.node)).await?;
    Ok((&all & &containers::running(work.tools).await?).len() > 1)
}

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

/// Waits until the control plane's static pods and these of the owner run under the new kubelet.
pub(super) async fn await_pods(work: &Work<'_>, owners: &[String]) -> Result<(), ActionError> {
    let present = owners_pods(work.paths);
    let owners = owners.iter().filter(|name| present.contains_key(*name));
    let owners = Vec::from_iter(owners.map(String::as_str));
    if work.claim.intent.spec.control_plane.contains_key(work.node) {
        let (api, began) = (own_api(work)?, Instant::now());
        let path = format!("/api/v1/nodes/{}/proxy/pods", work.node);
        let names = [&STATIC_PODS[..], &owners].concat();
        work.wait_for("the control plane", HEALTHY_WITHIN, || async {
            match api.get(&path, ANSWER_WITHIN).await {
                Ok(pods) => only_own_run(work, &pods, &names).await?,
                Err(_) if began.elapsed() > KUBELET_ANSWERS_WITHIN => {}
                Err(error) => return Err(shown::line(&shown::chain(&error))),
            }
            static_pods::are_healthy(work).await
        })
        .await?;
    }
    for name in owners {
        let what = format!("the static pod {name}");
        work.wait_for(&what, HEALTHY_WITHIN, || async {
            match runs(work, name).await {
                Ok(true) => Ok(()),
                Ok(false) => Err("it ran before the upgrade, and does not now".to_owned()),
                Err(error) => Err(shown::chain(&error)),
            }
        })
        .await?;
    }
    Ok(())
}

/// Checks that these static pods only run as the kubelet knows them.
async fn only_own_run(work: &Work<'_>, pods: &Value, names: &[&str]) -> Result<(), String> {
    let failed = |error: CommandError| shown::chain(&error);
    let running = containers::running(work.tools).await.map_err(failed)?;
    for name in names {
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
    fn a_static_pod_that_names_an_object_is_found() {
        let machine = crate::testing::machine();
        for (file, name, spec) in [
            (
                "a.yml",
                "haproxy",
                "{ volumes: [{ name: v, configMap: { name: c } }] }",
            ),
            (
                "b.json",
                "plain",
                "{ serviceAccountName: '', nodeSelector: { secret: a } }",
            ),
            (".c.yaml", "hidden", "{}"),
            ("etcd.yaml", "etcd", "{}"),
        ] {
            let text = format!("{{ metadata: {{ name: {name} }}, spec: {spec} }}");
            machine.write(&format!("/etc/kubernetes/manifests/{file}"), text);
        }
        let pods = owners_pods(&machine.paths);
        let found = pods
            .iter()
            .map(|(name, pod)| (name.as_str(), reference(&pod["spec"])));
        assert_eq!(
            Vec::from_iter(found),
            [("haproxy", Some("configMap")), ("plain", None)]
        );
    }

    #[test]
    fn only_pods_from_files_count() {
        let pod = |name: &str, source: &str, uid: &str| json!({ "metadata": { "name": name, "uid": uid, "annotations": { "kubernetes.io/config.source": source } } });
        let pods = json!({ "items": [pod("etcd-a", "api", "1"), pod("etcd-a", "file", "2f"), pod("odd-a", "file", "\",")] });
        assert_eq!(uid(&pods, "etcd-a"), Some("2f"));
        assert_eq!(uid(&pods, "odd-a"), None);
        assert_eq!(uid(&json!({ "items": null }), "etcd-a"), None);
    }
}
