//! Upgrades what kubeadm keeps in the cluster. kube-proxy and CoreDNS only get new images: kubeadm would overwrite their owner's changes.

use std::time::{Duration, Instant};

use quorate_base::releases::UPGRADE_PHASES_SINCE;
use quorate_kube::{Client, PatchKind};
use quorate_plan::{Permit, primitives::version::Version, state};
use serde_json::{Value, json};

use super::{Staged, configuration, new_program, supersedes};
use crate::{
    ensure::{
        ANSWER_WITHIN, Act, TOOL_WITHIN, Work,
        cluster_config::{PROXY_PODS, local_kubeconfig},
        config_map, note, objects, own_api,
        registered::record_runtime,
    },
    error::ActionError,
    facts,
    kubernetes::{clients, kubeadm::Kubeadm},
    system::shown,
};

const ADDONS: [(&str, &str); 2] = [("kube-proxy", PROXY_PODS), ("coredns", facts::DNS)];

/// The annotation with a workload's previous image, for the rollback of a rollout that was interrupted.
const PREVIOUS: &str = "quorate/previous-image";

/// A rollout has failed if it replaces no pod for this long.
const STALLED_MAX: Duration = Duration::from_secs(300);

/// Time for a kubelet to create a missing mirror pod. It syncs a pod every 60 to 90 seconds.
const MIRRORED_WITHIN: Duration = Duration::from_secs(240);

impl Act for state::AddonsUpgraded {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let (client, staged) = (own_api(work)?, Staged::read(work.paths)?);
        note(&client, Self::NOTE, Self::BEGUN).await?;
        config_map::edit(work, &client, configuration::PLACE, |text| {
            configuration::at_version(text, &self.version, &staged)
        })
        .await?;

        // A new version may need other RBAC rules for joining nodes. Those without this phase have not changed them.
        if Version::parse(&self.version)
            .is_none_or(|version| version.minor() >= UPGRADE_PHASES_SINCE)
        {
            // A Node that was deleted has registered again without it.
            record_runtime(work, &client).await?;
            wait_for_mirror_pod(work, &client).await?;
            let kubeconfig = local_kubeconfig(work, &self.node).await?;
            let config = format!(
                "apiVersion: kubeadm.k8s.io/v1beta4\nkind: UpgradeConfiguration\napply: {{ kubernetesVersion: v{} }}\n",
                self.version
            );
            let kubeadm = Kubeadm::with_configuration(
                work.paths,
                work.tools,
                &new_program(work, "kubeadm"),
                &config,
            )?;
            let flag = format!("--kubeconfig={}", kubeconfig.path().display());
            let phase = async {
                Ok(kubeadm
                    .run(&["upgrade", "apply", "phase", "bootstrap-token", &flag])
                    .await
                    .map(drop)?)
            };
            Box::pin(objects::keeping(work, &client, None, phase)).await?;
        }

        for (name, path) in ADDONS {
            if let Some(image) = staged.images.get(name) {
                roll_out(work, &client, name, path, image).await?;
            }
        }
        note(&client, Self::NOTE, &self.version).await
    }
}

/// `kubeadm upgrade` reads this host's address from the mirror pod of its API server, and waits only a minute for it. It can be missing for
/// longer after the API server has restarted.
async fn wait_for_mirror_pod(work: &Work<'_>, client: &Client) -> Result<(), ActionError> {
    let path = format!(
        "/api/v1/namespaces/kube-system/pods?fieldSelector=spec.nodeName%3D{}\
         &labelSelector=component%3Dkube-apiserver%2Ctier%3Dcontrol-plane",
        work.node
    );
    let what = "the mirror pod of the API server";
    work.wait_for(what, MIRRORED_WITHIN, || async {
        let pods = client.list(&path, ANSWER_WITHIN).await;
        match pods.map_err(|error| shown::chain(&error))?.items.is_empty() {
            true => Err("the kubelet has not created it".to_owned()),
            false => Ok(()),
        }
    })
    .await
}

/// Checks that all pods of the add-ons run. Otherwise their rollouts would stall, after the control plane is upgraded.
pub(super) async fn are_available(work: &Work<'_>, client: &Client) -> Result<(), ActionError> {
    for (name, path) in ADDONS {
        work.wait_for(&format!("all pods of {name}"), TOOL_WITHIN, || async {
            let object = clients::present(client.get(path, ANSWER_WITHIN).await)
                .map_err(|error| shown::chain(&error))?;
            let rolls =
                object.filter(|object| object["spec"]["updateStrategy"]["type"] != "OnDelete");
            rolls
                .as_ref()
                .and_then(unfinished)
                .map_or(Ok(()), |(_, state)| Err(state))
        })
        .await?;
    }
    Ok(())
}

/// Gives a workload the new image, and the previous one again if its rollout stalls. One that the cluster does not have is not created.
async fn roll_out(
    work: &Work<'_>,
    client: &Client,
    name: &str,
    path: &str,
    image: &str,
) -> Result<(), ActionError> {
    let object = clients::present(client.get(path, ANSWER_WITHIN).await)
        .map_err(ActionError::kube(format!("reading {name}")))?
        .unwrap_or_default();
    let container = &object["spec"]["template"]["spec"]["containers"][0];
    let Some(previous) = container["image"].as_str() else {
        return Ok(());
    };
    if previous != image && !supersedes(image, previous) {
        work.progress
            .say(format!("{name} keeps its image {previous}"));
        return Ok(());
    }
    let noted = object["metadata"]["annotations"][PREVIOUS].as_str();
    let previous = noted.filter(|_| previous == image).unwrap_or(previous);
    let set = async |image: &str| {
        let patch = json!({
            "metadata": { "annotations": { PREVIOUS: previous } },
            "spec": { "template": { "spec": { "containers": [{ "name": container["name"], "image": image }] } } },
        });
        client
            .patch(path, PatchKind::Strategic, &patch, ANSWER_WITHIN)
            .await
            .map_err(ActionError::kube(format!("setting the image of {name}")))
    };
    set(image).await?;
    if object["spec"]["updateStrategy"]["type"] == "OnDelete" {
        work.progress.say(format!(
            "the pods of {name} get the new image when you delete them"
        ));
        return Ok(());
    }
    let progress = std::sync::Mutex::new((0, Instant::now()));
    let stalled = work
        .wait(&format!("the rollout of {name}"), || async {
            let object = client
                .get(path, ANSWER_WITHIN)
                .await
                .map_err(|error| shown::chain(&error))?;
            let Some((updated, state)) = unfinished(&object) else {
                return Ok(None);
            };
            let mut last = progress.lock().expect("nothing panics with the lock");
            if updated != last.0 {
                *last = (updated, Instant::now());
            }
            if last.1.elapsed() > STALLED_MAX {
                Ok(Some(state))
            } else {
                Err(state)
            }
        })
        .await?;
    let Some(state) = stalled else {
        return Ok(());
    };
    set(previous).await?;
    Err(ActionError::because(
        format!("{name} did not become ready with {image}"),
        state,
        format!(
            "it has {previous} again; `kubectl -n kube-system get events` shows why its pods were not ready"
        ),
    ))
}

/// The number of new pods and a description, while the rollout of a DaemonSet or Deployment is not complete.
pub(in crate::ensure) fn unfinished(object: &Value) -> Option<(u64, String)> {
    let count = |name: &str| object["status"][name].as_u64().unwrap_or(0);
    let (wanted, updated, available) = match object["spec"]["replicas"].as_u64() {
        // Old pods count until they are deleted.
        Some(replicas) => (
            replicas.max(count("replicas")),
            count("updatedReplicas"),
            count("availableReplicas"),
        ),
        None => (
            count("desiredNumberScheduled"),
            count("updatedNumberScheduled"),
            count("numberAvailable"),
        ),
    };
    let is_current = object["metadata"]["generation"] == count("observedGeneration");
    (!is_current || updated.min(available) < wanted).then(|| {
        (
            updated,
            format!("{updated} of {wanted} pods updated, {available} available"),
        )
    })
}
