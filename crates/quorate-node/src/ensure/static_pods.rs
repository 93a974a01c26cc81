//! The one way to replace the static pods of the control plane. Start at [`switch`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Mutex,
    time::Duration,
};

use quorate_plan::{
    control_plane::pods::{API_SERVER, STATIC_PODS},
    observation::StaticPod,
};
use tokio::net::TcpStream;

use super::{ANSWER_WITHIN, Work, api_server, own_api};
use crate::{
    error::ActionError,
    facts::{self, maintenance::RESTARTING},
    kubernetes::clients,
    runtime::containers,
    system::{
        durable::{self, FileError},
        shown,
    },
};

/// Time for a replaced component to become healthy. It is that of the startup probes in kubeadm's manifests.
pub(super) const HEALTHY_WITHIN: Duration = Duration::from_secs(240);

/// The pause between two checks of a starting pod. Each check starts several programs, which compete with the pod for processors.
const HEALTH_POLL: Duration = Duration::from_millis(400);

/// The texts of manifests, by component.
pub(super) type Manifests = BTreeMap<String, String>;

/// A component that needs this many starts, although those that it depends on are healthy, will not become healthy.
const STARTS_MAX: usize = 3;

/// For each pod, the manifest with which its containers were started, as a digest, and their IDs. The record outlives an interruption: without it the
/// next node could be stopped while the old etcd still runs here, and is about to stop too.
type Replaced = BTreeMap<String, (String, BTreeSet<String>)>;

/// Writes the manifests, and waits until the kubelet has replaced their pods by healthy ones.
pub(super) async fn switch(work: &Work<'_>, texts: &Manifests) -> Result<(), ActionError> {
    let record = work.paths.state(RESTARTING);
    let mut replaced: Replaced = durable::read_json(&record)?.unwrap_or_default();
    let (mut changes, mut restarts) = (BTreeMap::new(), BTreeSet::new());
    for (pod, new) in texts {
        let old = read(work, pod)?;
        if old == *new {
            continue;
        }
        let now = running(work, pod).await?;
        // A rollback has no pod to replace if the kubelet never acted on the change.
        let is_running = replaced.get(pod).is_some_and(|(started_with, ids)| {
            *started_with == digest(new) && !ids.is_disjoint(&now)
        });
        if !is_running {
            restarts.insert(pod.as_str());
            replaced.insert(pod.clone(), (digest(&old), now));
        }
        changes.insert(pod.as_str(), new);
    }
    durable::write_json(&record, &replaced)?;
    let restarts_etcd = restarts.contains("etcd");
    // Its clients would otherwise wait for this etcd.
    if restarts_etcd || restarts.contains(API_SERVER) {
        api_server::stop(work).await?;
    }
    let restarts_api = restarts.contains(API_SERVER);
    if let Some(new) = changes.remove(API_SERVER) {
        durable::write(&work.paths.manifest(API_SERVER), new.as_bytes(), 0o600)?;
    }
    // Its watches would keep etcd from stopping for 30 s.
    let address = clients::apiserver_address(work.seen.host(work.node)?.manifests.get()?);
    if let Some(address) = address.filter(|_| restarts_api && restarts_etcd) {
        wait_until_closed(work, "the API server", address, &replaced[API_SERVER].1).await?;
    }
    for (pod, new) in changes {
        durable::write(&work.paths.manifest(pod), new.as_bytes(), 0o600)?;
    }
    if restarts_etcd && !restarts_api {
        let address = ([127, 0, 0, 1], 2379).into();
        wait_until_closed(work, "etcd", address, &replaced["etcd"].1).await?;
        // The kubelet starts it again, with the same manifest.
        api_server::end(work).await?;
    }
    // Each component exits while those before it are down.
    for pod in STATIC_PODS {
        let old = match replaced.get(pod) {
            Some((old_digest, old)) if digest(&read(work, pod)?) != *old_digest => old.clone(),
            None if pod != "etcd" && pod != API_SERVER => continue,
            Some(_) | None => BTreeSet::new(),
        };
        wait_until_healthy(work, pod, &old).await?;
    }
    Ok(durable::remove(&record)?)
}

/// Kills the containers of these pods, which serve no client. The kubelet starts them again. Returns their IDs.
pub(super) async fn kill(work: &Work<'_>, pods: &[&str]) -> Result<BTreeSet<String>, ActionError> {
    let mut killed = BTreeSet::new();
    for pod in pods {
        let created = containers::created(work.tools, pod, work.node).await?;
        for id in &created & &containers::running(work.tools).await? {
            work.progress.say(format!("restarting {pod}"));
            // It may have ended at this moment.
            let _ = containers::signal(work.tools, &id, "SIGKILL").await;
            killed.insert(id);
        }
    }
    Ok(killed)
}

/// Waits until a pod is healthy without the containers `old`.
pub(super) async fn wait_until_healthy(
    work: &Work<'_>,
    pod: &str,
    old: &BTreeSet<String>,
) -> Result<(), ActionError> {
    let chain = |error: ActionError| shown::chain(&error);
    let before = containers::created(work.tools, pod, work.node).await?;
    // The containers since then, and the last error. That of the newest container is not in its log yet.
    let starts = Mutex::new((BTreeSet::new(), String::new()));
    work.wait_every(
        HEALTH_POLL,
        &format!("{pod} to restart"),
        HEALTHY_WITHIN,
        || async {
            if !running(work, pod).await.map_err(chain)?.is_disjoint(old) {
                return Err("the kubelet has not replaced it yet".to_owned());
            }
            let Err(error) = health(work, pod).await else {
                return Ok(Ok(()));
            };
            let created = containers::created(work.tools, pod, work.node).await;
            let created = created.map_err(|error| shown::chain(&error))?;
            let (ids, last) = &mut *starts.lock().expect("no holder of the lock panics");
            ids.extend(&created - &before);
            if ids.len() >= STARTS_MAX {
                return Ok(Err(ActionError::because(
                    format!("{pod} exits after each start"),
                    last,
                    "its logs are in /var/log/pods on this host",
                )));
            }
            last.clone_from(&error);
            Err(error)
        },
    )
    .await?
}

/// Checks that all static pods run, that etcd reaches a quorum, and that the API server is ready.
pub(super) async fn are_healthy(work: &Work<'_>) -> Result<(), String> {
    for pod in STATIC_PODS {
        let named = |error| format!("{pod}: {error}");
        health(work, pod).await.map_err(named)?;
    }
    Ok(())
}

pub(super) fn read(work: &Work<'_>, pod: &str) -> Result<String, FileError> {
    let file = work.paths.manifest(pod);
    durable::read_text(&file)?.ok_or_else(|| FileError::senseless(&file, "it is missing"))
}

/// Fails with the component's last error.
async fn health(work: &Work<'_>, pod: &str) -> Result<(), String> {
    let pods = facts::static_pods(work.paths, work.tools).await;
    match pods.get().map_err(|missing| missing.to_string())?.get(pod) {
        Some(StaticPod::Running) => {}
        Some(StaticPod::Failing { error } | StaticPod::NotStarted { error }) => {
            return Err(error.clone());
        }
        None => return Err("it has no manifest".to_owned()),
    }
    if pod == "etcd" {
        let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD);
        let etcd = etcd.map_err(|error| shown::chain(&error))?;
        let members = etcd.members(true, ANSWER_WITHIN).await;
        members.map_err(|error| shown::chain(&error))?;
    } else if pod == API_SERVER {
        let api = own_api(work).map_err(|error| shown::chain(&error))?;
        let readyz = api.readyz(ANSWER_WITHIN).await;
        if !readyz.map_err(|error| shown::chain(&error))?.is_ready() {
            return Err("it is not ready".to_owned());
        }
    }
    Ok(())
}

/// Waits until these containers no longer listen at an address.
async fn wait_until_closed(
    work: &Work<'_>,
    name: &str,
    address: SocketAddr,
    old: &BTreeSet<String>,
) -> Result<(), ActionError> {
    work.wait_for(&format!("{name} to stop"), HEALTHY_WITHIN, || async {
        let running = containers::running(work.tools)
            .await
            .map_err(|error| shown::chain(&error))?;
        match running.is_disjoint(old) || TcpStream::connect(address).await.is_err() {
            true => Ok(()),
            false => Err("it still accepts connections".to_owned()),
        }
    })
    .await
}

fn digest(text: &str) -> String {
    use quorate_base::sha256::Sha256;
    facts::hex(&Sha256::digest(text))
}

async fn running(work: &Work<'_>, pod: &str) -> Result<BTreeSet<String>, ActionError> {
    let all = containers::of_pod(work.tools, &format!("{pod}-{}", work.node)).await?;
    Ok(&all & &containers::running(work.tools).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_an_earlier_release_is_read() {
        crate::released_tests::is_read_as::<Replaced>(RESTARTING);
    }
}
