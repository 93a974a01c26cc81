//! Describes the cluster in a snapshot. Start at [`describe`].

use std::{collections::BTreeMap, time::Duration};

use prost::Message;
use quorate_etcd::Client;
use quorate_plan::{
    backup::{BackupDescription, BackupSummary},
    dry_run::FILES,
    observation::{HostReport, KubeadmConfig, Manifest},
    state::ADOPTED,
};

use crate::{clients::flag_of, error::ActionError, facts};

const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// `restored` serves the snapshot. `report` is of the node that took it.
pub(super) async fn describe(
    summary: BackupSummary,
    report: &HostReport,
    restored: &Client,
) -> Result<BackupDescription, ActionError> {
    let facts = &report.facts;
    let mut manifests = facts.manifests.get()?.clone();
    manifests.retain(|name, _| FILES.contains(&name.as_str()));
    let api = report.api.get().ok().and_then(Option::as_ref);
    let prefix = etcd_prefix(&manifests);
    // Only an API server can read ConfigMaps that are encrypted at rest.
    let from_api = || api?.kubeadm.get().ok()?.clone();
    let mut kubeadm = stored_config(restored, prefix)
        .await?
        .or_else(from_api)
        .ok_or_else(|| {
            ActionError::new(
                "cannot read kubeadm-config: the snapshot lacks it, or it is encrypted and the API does not respond",
                "restore an earlier backup if the API cannot return",
            )
        })?;
    if let Some(adopted) = kubeadm.adopted.take() {
        kubeadm.adopted = Some(Box::new(adopted.like(facts)?));
    }
    let daemon_sets = api.and_then(|api| api.node_images.get().ok());
    let static_pods = manifests.values().map(|manifest| &manifest.image);
    let names: Vec<&str> = match report.etcd.get() {
        Ok(Some(view)) => view
            .members
            .values()
            .map(|member| member.name.as_str())
            .collect(),
        // The members when this one joined. Later ones are missing.
        Ok(None) | Err(_) => {
            let initial = flag_of(&manifests, "etcd", "initial-cluster").unwrap_or_default();
            initial
                .split(',')
                .filter_map(|entry| Some(entry.split_once('=')?.0))
                .collect()
        }
    };
    let status = restored.status(ANSWER_WITHIN).await;
    let pki = facts.pki.get()?;
    Ok(BackupDescription {
        summary,
        kubeadm,
        etcd_version: status
            .map_err(ActionError::etcd("the restored member's status"))?
            .version,
        members: names.iter().filter_map(|name| name.parse().ok()).collect(),
        authority: pki.authority.clone(),
        cluster_ca: pki.cluster_ca.clone(),
        settings: facts.maintenance.get()?.settings.clone(),
        addresses: facts.machine.get()?.addresses.clone(),
        images: static_pods
            .chain(daemon_sets.into_iter().flatten())
            .cloned()
            .collect(),
        schedule: facts
            .backups
            .get()
            .ok()
            .and_then(|own| Some(own.as_ref()?.schedule.clone())),
        manifests,
    })
}

/// Where the API server stores its objects.
pub(super) fn etcd_prefix(manifests: &BTreeMap<String, Manifest>) -> &str {
    flag_of(manifests, "kube-apiserver", "etcd-prefix").unwrap_or("/registry")
}

async fn stored_config(etcd: &Client, prefix: &str) -> Result<Option<KubeadmConfig>, ActionError> {
    let mut maps = Vec::new();
    for name in ["kubeadm-config", "kubelet-config", "quorate"] {
        let key = format!(
            "/{}/configmaps/kube-system/{name}",
            prefix.trim_matches('/')
        );
        let stored = etcd.get(key.as_bytes(), ANSWER_WITHIN).await;
        match stored
            .map_err(ActionError::etcd("reading a restored ConfigMap"))?
            .map(|entry| config_map(&entry.value))
        {
            Some(None) => return Ok(None),
            data => maps.push(data.flatten()),
        }
    }
    let value = |map: usize, key: &str| Some(maps[map].as_ref()?.get(key)?.as_str());
    let config = value(0, "ClusterConfiguration")
        .and_then(|text| facts::parse_kubeadm_config(text, value(1, "kubelet")));
    let is_adopted = maps[2]
        .as_ref()
        .is_none_or(|notes| notes.contains_key(ADOPTED));
    Ok(config.map(|config| KubeadmConfig {
        adopted: config.adopted.filter(|_| is_adopted),
        ..config
    }))
}

/// The data of a ConfigMap as the API server stores it. `None`: it is encrypted.
fn config_map(stored: &[u8]) -> Option<BTreeMap<String, String>> {
    #[derive(Message)]
    struct Envelope {
        #[prost(message, optional, tag = "2")]
        object: Option<ConfigMap>,
    }
    #[derive(Message)]
    struct ConfigMap {
        #[prost(btree_map = "string, string", tag = "2")]
        data: BTreeMap<String, String>,
    }
    Some(
        Envelope::decode(stored.strip_prefix(b"k8s\0")?)
            .ok()?
            .object?
            .data,
    )
}
