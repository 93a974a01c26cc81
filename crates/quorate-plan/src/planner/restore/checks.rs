//! What a restore refuses before it stops anything. Start at [`fits`].

use std::collections::BTreeMap;

use super::is_new;
use crate::{
    Intent, NodeName, Observation, Refusal,
    backup::BackupDescription,
    control_plane::{manifest::Manifest, restore::Restore},
    primitives::{image::minor_version, version::Version},
};

/// Checks that the backup is of this cluster, and of the version in its file.
pub(super) fn fits(
    intent: &Intent,
    seen: &Observation,
    backup: &BackupDescription,
) -> Result<(), Refusal> {
    let spec = &intent.spec;
    same("name", backup.summary.cluster.as_str(), spec.name.as_str())?;
    version(intent, seen, backup)?;
    if backup.precedes_conversion_to(spec) {
        // Only the original host has the record with which `convert` continues on several nodes.
        if spec.control_plane.len() > 1 && !has_original_host(intent, seen, backup)? {
            let own = "several control-plane nodes, none of them on that host";
            same("before a conversion", "one original host", own)?;
        }
    } else if !backup.lacks_kubeadm_config
        && !backup
            .kubeadm
            .has_endpoint(&spec.endpoint, spec.only_address())
    {
        same(
            "endpoint",
            &backup.kubeadm.endpoint,
            &spec.endpoint.to_string(),
        )?;
    }
    let workers = spec.workers.keys().filter(|node| seen.host(node).is_ok());
    for node in spec.control_plane.keys().chain(workers) {
        let facts = seen.host(node)?;
        let pki = facts.pki.get()?;
        for (what, saved, own) in [
            ("cluster CA", &backup.cluster_ca, &pki.cluster_ca),
            (
                "CAs and service account key",
                &backup.authority,
                &pki.authority,
            ),
        ] {
            if let (Some(saved), Some(own)) = (saved, own) {
                same(&format!("{what} on {node}"), saved, own)?;
            }
        }
    }
    Ok(())
}

/// Whether the node that took this backup still runs the components that another tool installed, and so was not reinstalled.
fn has_original_host(
    intent: &Intent,
    seen: &Observation,
    backup: &BackupDescription,
) -> Result<bool, Refusal> {
    let node = &backup.summary.node;
    if !intent.spec.control_plane.contains_key(node) {
        return Ok(false);
    }
    let facts = seen.host(node)?;
    Ok(facts.components.get()?.is_none() && facts.kubeconfigs.get()?.contains_key("kubelet.conf"))
}

fn same(what: &str, backup: &str, cluster: &str) -> Result<(), Refusal> {
    match backup == cluster {
        true => Ok(()),
        false => Err(Refusal::BackupMismatch {
            what: what.into(),
            backup: quorate_base::escape::line(backup),
            cluster: cluster.into(),
        }),
    }
}

/// The cluster file has to name the backup's version. In the middle of an upgrade there are two, and new hosts need the newer one.
fn version(intent: &Intent, seen: &Observation, backup: &BackupDescription) -> Result<(), Refusal> {
    let (spec, old) = (&intent.spec, &backup.kubeadm.kubernetes);
    let Some(new) = backup.upgrading_to() else {
        return same("Kubernetes version", old, &spec.kubernetes);
    };
    let is_installed = |node| matches!(seen.host(node).and_then(is_new), Ok(false));
    if spec.kubernetes == *old
        && (minor(old) == minor(&new) || spec.control_plane.keys().all(is_installed))
    {
        return Ok(());
    }
    same(
        "Kubernetes version, in an unfinished upgrade",
        &new,
        &spec.kubernetes,
    )
}

fn minor(version: &str) -> Option<u32> {
    Version::parse(version).map(|version| version.minor())
}

/// Checks the versions in the manifests that the members have, or will get.
pub(super) fn members_fit(
    members: &BTreeMap<&NodeName, BTreeMap<String, Manifest>>,
    backup: &BackupDescription,
) -> Result<(), Refusal> {
    for (&node, manifests) in members {
        for (name, own) in manifests {
            // A node that the upgrade had not reached ran with this data. Only etcd's data may have become too new for it.
            let lags = name != "etcd"
                && Version::of_image(&own.image)
                    .is_some_and(|own| Some(own.minor()) == minor(&backup.kubeadm.kubernetes));
            if let Some(saved) = backup.manifests.get(name)
                && minor_version(&saved.image) != minor_version(&own.image)
                && !lags
            {
                same(&format!("{name} on {node}"), &saved.image, &own.image)?;
            }
        }
    }
    Ok(())
}

/// Workers whose kubelets would be newer than the API servers, which Kubernetes does not support.
pub(super) fn newer_workers<'a>(
    intent: &'a Intent,
    seen: &'a Observation,
) -> impl Iterator<Item = Refusal> + 'a {
    let spec = &intent.spec;
    spec.workers
        .keys()
        .filter(|node| seen.reaches_kubelet_host(node))
        .filter_map(move |node| {
            let own = kubelet_version(seen, node)?;
            (own.minor() > minor(&spec.kubernetes)?).then(|| Refusal::UnfitHost {
                node: node.clone(),
                expected: format!(
                    "a kubelet that is not newer than the backup's Kubernetes {}",
                    spec.kubernetes
                ),
                seen: format!("{own}: restore a newer backup, or reinstall this worker"),
            })
        })
}

/// Without an API, the newest image of kube-proxy on a host shows its version, unless an upgrade has only staged it.
fn kubelet_version(seen: &Observation, node: &NodeName) -> Option<Version> {
    let reported = || Version::parse(&seen.api().ok()??.nodes.get().ok()?.get(node)?.kubelet);
    reported().or_else(|| {
        let facts = seen
            .host(node)
            .ok()
            .filter(|facts| matches!(facts.upgrade(), Ok(None)))?;
        let images = facts
            .images
            .get()
            .ok()?
            .iter()
            .filter(|image| image.contains("/kube-proxy:"));
        images.filter_map(|image| Version::of_image(image)).max()
    })
}

/// Members whose names the cluster file gives to new hosts at other addresses. Their old hosts may only be cut off.
pub(super) fn displaced<'a>(
    intent: &'a Intent,
    seen: &'a Observation,
    restore: &'a Restore,
    backup: &'a BackupDescription,
) -> impl Iterator<Item = Refusal> + 'a {
    let spec = &intent.spec;
    backup
        .stored_members()
        .filter(move |(node, member)| {
            let is_gone = member.address.is_some_and(|old| {
                spec.machines()
                    .all(|(_, machine, _)| machine.address != old)
            });
            restore.recovers
                && is_gone
                && spec.machine(node).is_some()
                && matches!(
                    seen.host(node).and_then(|facts| facts.has_been_a_member()),
                    Ok(false)
                )
        })
        .map(|(node, _)| Refusal::NotProvenOff { node: node.clone() })
}
