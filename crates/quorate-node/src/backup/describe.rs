//! Describes the cluster in a snapshot. Start at [`describe`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    NodeName,
    backup::{BackupDescription, BackupSummary, Layout, StoredMember},
    control_plane::{
        certificates::SERVING,
        pods::{API_SERVER, STATIC_PODS},
    },
    observation::{HostFacts, HostReport, KubeadmConfig},
    primitives::version::Version,
    state::ADOPTED,
};

use super::{
    objects::{ConfigMap, Objects},
    programs::DATABASE_WITHIN,
};
use crate::{error::ActionError, facts};

/// `report` is of the node that took the snapshot.
pub(super) async fn describe(
    summary: BackupSummary,
    members: &BTreeMap<NodeName, StoredMember>,
    report: &HostReport,
    objects: &Objects<'_>,
) -> Result<BackupDescription, ActionError> {
    let facts = &report.facts;
    let mut manifests = facts.manifests.get()?.clone();
    manifests.retain(|name, _| STATIC_PODS.contains(&name.as_str()));
    for manifest in manifests.values_mut() {
        manifest.added_mounts.clear();
        manifest.container = Default::default();
    }
    let api = report.api.get().ok().and_then(Option::as_ref);
    // Only an API server can read ConfigMaps that a KMS encrypts.
    let from_api = || api?.kubeadm.get().ok()?.clone();
    let config = stored_config(objects).await?.or_else(from_api);
    let lacks_kubeadm_config = config.is_none();
    let mut kubeadm = config.unwrap_or_else(|| config_in_files(facts));
    if let Some(adopted) = kubeadm.adopted.take() {
        kubeadm.adopted = Some(Box::new(adopted.like(facts)?));
    }
    let daemon_sets = api.and_then(|api| api.node_images.get().ok());
    let kube_vip = facts
        .system()?
        .and_then(|system| Some(&system.kube_vip.as_ref()?.image));
    let static_pods = manifests
        .values()
        .map(|manifest| &manifest.image)
        .chain(kube_vip);
    let status = objects.etcd.status(DATABASE_WITHIN).await;
    let alarms = objects.etcd.alarms(DATABASE_WITHIN).await;
    let alarms = alarms.map_err(ActionError::etcd("listing the restored alarms"))?;
    let pki = facts.pki.get()?;
    Ok(BackupDescription {
        summary,
        kubeadm,
        etcd_version: status
            .map_err(ActionError::etcd("the restored member's status"))?
            .version,
        members: members.keys().cloned().collect(),
        alarms: alarms.iter().map(|alarm| alarm.kind.to_string()).collect(),
        lacks_kubeadm_config,
        layout: Some(layout(members, facts, objects).await?),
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
    }
    .with_versions())
}

/// A fact that is unknown leaves a gap, which the operator fills in. It must not cost the backup.
async fn layout(
    members: &BTreeMap<NodeName, StoredMember>,
    facts: &HostFacts,
    objects: &Objects<'_>,
) -> Result<Layout, ActionError> {
    let mut workers = objects.nodes().await?;
    workers.retain(|node, address| {
        !members.contains_key(node)
            && members
                .values()
                .all(|member| member.address != Some(*address))
    });
    let mut addons = BTreeSet::new();
    for name in [Layout::FLANNEL, Layout::KUBE_PROXY] {
        addons.extend(
            objects
                .get(&format!("daemonsets/{name}"))
                .await?
                .map(|_| name.to_owned()),
        );
    }
    Ok(Layout {
        members: members.clone(),
        workers,
        addons,
        shared_address: facts
            .sharing
            .get()
            .ok()
            .and_then(|sharing| Some(sharing.share.as_ref()?.address)),
        hosts_file: facts
            .hosts_file
            .get()
            .ok()
            .and_then(|lines| lines.values().next().copied()),
        sans: facts
            .pki
            .get()?
            .certificates
            .get(SERVING)
            .map(|serving| serving.sans.clone())
            .unwrap_or_default(),
        has_bundle: matches!(facts.components.get(), Ok(Some(own)) if !own.bundle.is_empty()),
        is_local: matches!(facts.mark.get(), Ok(Some(mark)) if mark.disposable),
    })
}

/// What the node's own files show of kubeadm's configuration. A recovery needs no more, because its API is back before other nodes join.
fn config_in_files(facts: &HostFacts) -> KubeadmConfig {
    let version = || Version::of_image(&facts.manifests.get().ok()?.get(API_SERVER)?.image);
    let server = || {
        facts
            .kubeconfigs
            .get()
            .ok()?
            .get("admin.conf")?
            .strip_prefix("https://")
    };
    KubeadmConfig {
        kubernetes: version()
            .map(|version| version.to_string())
            .unwrap_or_default(),
        endpoint: server().unwrap_or_default().to_owned(),
        adopted: None,
    }
}

/// `None`: the snapshot lacks it, or no key on this node decrypts it.
async fn stored_config(objects: &Objects<'_>) -> Result<Option<KubeadmConfig>, ActionError> {
    let mut maps = Vec::new();
    for name in ["kubeadm-config", "kubelet-config", "quorate"] {
        let stored = objects
            .get(&format!("configmaps/kube-system/{name}"))
            .await?;
        match stored.map(|stored| objects.decode::<ConfigMap>(&stored)) {
            Some(None) => return Ok(None),
            map => maps.push(map.flatten().map(|map| map.data)),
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
