//! Sets timers in the static pod manifests, and waits until the kubelet has replaced their pods.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use quorate_plan::{Permit, state};
use tokio::net::TcpStream;

use super::{ANSWER_WITHIN, Act, Work, apiserver, required};
use crate::{
    clients, containers,
    durable::{self, FileError},
    error::ActionError,
    facts::{self, maintenance::RESTARTING},
    kubeadm::with_timers,
    shown,
};

/// For each pod, the manifest with which its containers were started, as a digest, and their IDs. The record outlives an interruption: without it the
/// next node could be stopped while the old etcd still runs here, and is about to stop too.
type Replaced = BTreeMap<String, (String, BTreeSet<String>)>;

impl Act for state::Tuned {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        if self.votes {
            required(self, permit)?;
        }
        let record = work.paths.state(RESTARTING);
        let mut replaced: Replaced = durable::read_json(&record)?.unwrap_or_default();
        let mut changes = Vec::new();
        for pod in self.flags.0.keys() {
            let (file, old) = (work.paths.manifest(pod), read(work, pod)?);
            if self
                .flags
                .hold_for(pod, &facts::parse_manifest(&file, &old)?)
            {
                continue;
            }
            replaced.insert(pod.clone(), (digest(&old), running(work, pod).await?));
            let new = with_timers(old, pod, &self.flags);
            if !facts::parse_manifest(&file, &new)
                .is_ok_and(|manifest| self.flags.hold_for(pod, &manifest))
            {
                return Err(ActionError::unexpected(
                    format!("each flag once in {pod}.yaml, on a line like `- --name=value`"),
                    "another layout",
                    "write its flags as kubeadm does, and run the command again",
                ));
            }
            changes.push((file, new));
        }
        durable::write_json(&record, &replaced)?;
        let restarts_etcd = changes
            .iter()
            .any(|(file, _)| *file == work.paths.manifest("etcd"));
        if restarts_etcd {
            // It sends its remaining clients to the other API servers. They would otherwise wait for this etcd.
            let old = signal_api_server(work, "SIGTERM").await?;
            wait_until_closed(work, "the API server", apiserver(&self.node), &old).await?;
        }
        for (file, new) in changes {
            durable::write(&file, new.as_bytes(), 0o600)?;
        }
        if restarts_etcd {
            wait_until_closed(
                work,
                "etcd",
                ([127, 0, 0, 1], 2379).into(),
                &replaced["etcd"].1,
            )
            .await?;
            // Its watches would keep etcd from stopping for 30 s. The kubelet starts it again.
            signal_api_server(work, "SIGKILL").await?;
        }
        for (pod, (old_digest, old)) in &replaced {
            let has_changed = digest(&read(work, pod)?) != *old_digest;
            work.wait(&format!("{pod} to restart"), || async {
                let now = running(work, pod)
                    .await
                    .map_err(|error| shown::chain(&error))?;
                match now.is_empty() || (has_changed && !now.is_disjoint(old)) {
                    true => Err("the kubelet has not replaced it yet".to_owned()),
                    false => Ok(()),
                }
            })
            .await?;
        }
        let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        work.wait("etcd to reach its quorum", || async {
            etcd.members(true, ANSWER_WITHIN)
                .await
                .map(drop)
                .map_err(|error| shown::chain(&error))
        })
        .await?;
        Ok(durable::remove(&record)?)
    }
}

async fn signal_api_server(work: &Work<'_>, signal: &str) -> Result<BTreeSet<String>, ActionError> {
    // Other clusters' API servers may run as pods on this node.
    let own = &running(work, "kube-apiserver").await?
        & &containers::of(work.tools, "kube-apiserver").await?;
    for id in &own {
        // It may have ended at this moment.
        let _ = containers::signal(work.tools, id, signal).await;
    }
    Ok(own)
}

/// Waits until these containers no longer listen at an address.
async fn wait_until_closed(
    work: &Work<'_>,
    name: &str,
    address: SocketAddr,
    old: &BTreeSet<String>,
) -> Result<(), ActionError> {
    work.wait(&format!("{name} to stop"), || async {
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

fn read(work: &Work<'_>, pod: &str) -> Result<String, FileError> {
    let file = work.paths.manifest(pod);
    durable::read_text(&file)?.ok_or_else(|| FileError::senseless(&file, "it is missing"))
}

fn digest(text: &str) -> String {
    facts::hex(&<sha2::Sha256 as sha2::Digest>::digest(text))
}

async fn running(work: &Work<'_>, pod: &str) -> Result<BTreeSet<String>, ActionError> {
    let all = containers::of_pod(work.tools, &format!("{pod}-{}", work.node)).await?;
    Ok(&all & &containers::running(work.tools).await?)
}
