//! Compares the manifests that kubeadm would write for a joining node with those of the running control-plane nodes. Start at [`compare`].
//!
//! A new node without the others' encryption or OIDC flags would serve wrong answers immediately. So the comparison comes before any change to the
//! cluster. One table has the settings that may differ between hosts, [`crate::control_plane::inheritance::SETTINGS`]; everything else is a difference. If another
//! tool created the cluster, the kubelet's settings are compared as well.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

pub use crate::observation::DryRun;
use crate::{
    NodeName, Observation,
    backup::BackupDescription,
    control_plane::{
        encryption, inheritance,
        manifest::SYSTEM_MOUNTS,
        pods::{API_SERVER, STATIC_PODS},
    },
    observation::{HostFacts, Kubelet, Manifest},
    primitives::{proxies, seen::Missing},
};

/// A setting in which a joining node would differ from every control-plane node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ManifestDifference {
    /// The manifest's name without `.yaml`, or `kubelet` for a setting of the kubelet.
    pub file: String,
    /// The setting: `--audit-log-path`, `image`, `mount /etc/kubernetes/enc`, `maxPods`.
    pub what: String,
    /// The value that the joining node would have.
    #[serde(rename = "joiner")]
    pub joining_node: String,
    /// The values on the control-plane nodes. There are several if these differ among themselves.
    #[serde(rename = "masters")]
    pub control_plane_nodes: BTreeSet<String>,
}

impl fmt::Display for ManifestDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let control_plane_nodes: Vec<&str> = self
            .control_plane_nodes
            .iter()
            .map(String::as_str)
            .collect();
        let suffix = if self.file == inheritance::KUBELET {
            ""
        } else {
            ".yaml"
        };
        write!(
            f,
            "{}{suffix}: {}: {} on the new node, {} on the control-plane nodes",
            self.file,
            self.what,
            self.joining_node,
            control_plane_nodes.join(" or ")
        )
    }
}

/// All differences between the settings that `joining_node` would have and those of the serving control-plane nodes. If these differ among themselves, the
/// joining node has to match one of them.
///
/// # Errors
/// [`Missing`] if the manifests of the joining node were not rendered or not observed, or if those of no control-plane node were.
pub fn compare(
    seen: &Observation,
    joining_node: &NodeName,
) -> Result<BTreeSet<ManifestDifference>, Missing> {
    let facts = seen.host(joining_node)?;
    let Some(dry_run) = facts.rendered.get()? else {
        return Err(Missing::not_looked(format!(
            "the comparison of the settings of {joining_node}"
        )));
    };
    let mut control_plane_nodes = Vec::new();
    let mut kubelets = Vec::new();
    for (node, view) in &seen.etcd {
        let takes_part = matches!(view.get(), Ok(Some(view)) if view.linearizable);
        if node != joining_node
            && takes_part
            && let Ok(host) = seen.host(node)
        {
            control_plane_nodes.push(Settings::of(node, host, host.manifests.get()?)?);
            if dry_run.kubelet.is_some() {
                kubelets.extend(host.kubelet.get()?);
            }
        }
    }
    if control_plane_nodes.is_empty() {
        return Err(Missing::not_looked(
            "the manifests of a running control-plane node",
        ));
    }
    let own = Settings::of(joining_node, facts, &dry_run.manifests)?;
    let mut found = differences(&own, &control_plane_nodes);
    if let Some(kubelet) = &dry_run.kubelet {
        found.extend(kubelet_differences(kubelet, facts, &kubelets)?);
    }
    Ok(found)
}

/// The differences between all kubelets in `control_plane_nodes` and a kubelet with the settings `kubelet` and those that the owner of its host adds. If
/// `control_plane_nodes` is empty, there are none.
///
/// # Errors
/// [`Missing`] if the host's own settings were not observed.
pub fn kubelet_differences(
    kubelet: &Kubelet,
    host: &HostFacts,
    control_plane_nodes: &[&Kubelet],
) -> Result<BTreeSet<ManifestDifference>, Missing> {
    if control_plane_nodes.is_empty() {
        return Ok(BTreeSet::new());
    }
    let mut kubelet = kubelet.clone();
    if let Some(there) = host.kubelet.get()? {
        kubelet.own = there.own.clone();
    }
    let control_plane_nodes: Vec<Settings> = control_plane_nodes
        .iter()
        .map(|one| Settings::of_kubelet(one))
        .collect();
    let mut found = differences(&Settings::of_kubelet(&kubelet), &control_plane_nodes);
    // The owner of the host may add arguments, labels and taints that the others do not have.
    found.retain(|one| {
        let has = |mark: &str| one.joining_node.split(',').any(|own| own == mark);
        let has_all = |control_plane_node: &String| control_plane_node.split(',').all(has);
        let more = one.what.starts_with("--") && one.control_plane_nodes.contains(NOTHING);
        let more_marks =
            MARKING.contains(&one.what.as_str()) && one.control_plane_nodes.iter().any(has_all);
        !more && !more_marks
    });
    Ok(found)
}

/// The running API servers with settings that no other one has, each with the names of those. Their images may differ.
pub(crate) fn odd_api_servers(seen: &Observation) -> BTreeMap<NodeName, BTreeSet<String>> {
    let of = |node: &NodeName| {
        let facts = seen.api_at(node).ok()?.and(seen.host(node).ok())?;
        let own = BTreeMap::from([(
            API_SERVER.to_owned(),
            facts.manifests.get().ok()?.get(API_SERVER)?.clone(),
        )]);
        Some((node.clone(), Settings::of(node, facts, &own).ok()?))
    };
    let (nodes, mut all): (Vec<NodeName>, Vec<Settings>) = seen.api.keys().filter_map(of).unzip();
    let mut found = BTreeMap::new();
    for node in nodes {
        if let [own, others @ ..] = all.as_slice()
            && !others.is_empty()
        {
            let names = differences(own, others).into_iter().map(|one| one.what);
            found.insert(node, names.filter(|name| name != "image").collect());
        }
        all.rotate_left(1);
    }
    found
}

/// Like [`compare`], with the manifests in a backup instead of running nodes.
pub(crate) fn compare_with_backup(
    seen: &Observation,
    node: &NodeName,
    backup: &BackupDescription,
) -> Result<BTreeSet<ManifestDifference>, Missing> {
    let facts = seen.host(node)?;
    let rendered = facts.rendered.get()?.as_ref();
    let rendered =
        rendered.ok_or_else(|| Missing::not_looked(format!("the manifests of {node}")))?;
    // Manifests that the operator has copied to the host stay.
    let mut manifests = rendered.manifests.clone();
    let copied = facts.manifests.get()?;
    if STATIC_PODS.iter().all(|name| copied.contains_key(*name)) {
        manifests.clone_from(copied);
    }
    let own = Settings::of(node, facts, &manifests)?;
    let saved = Settings::at(&backup.summary.node, &backup.addresses, &backup.manifests);
    let mut found = differences(&own, &[saved]);
    // The keys in this file are compared instead, because it may have more than the backup's.
    let encryption = manifests
        .values()
        .find_map(|manifest| manifest.encryption.as_ref());
    found.retain(|one| encryption.is_none_or(|own| one.what != format!("file {}", own.file)));
    // Quorate's configuration takes the place of whatever the backup has.
    if let Some(path) = manifests
        .get(API_SERVER)
        .and_then(Manifest::managed_encryption)
    {
        let saved = backup
            .manifests
            .get(API_SERVER)
            .and_then(Manifest::encryption_at_rest);
        let replaced = [
            format!("--{}", encryption::FLAG),
            format!("file {path}"),
            format!("file {}", saved.unwrap_or_default().file),
        ];
        found.retain(|one| !replaced.contains(&one.what));
    }
    // Earlier backups lack the digests of files in kubeadm's folder of certificates. The flag that names one is compared.
    found.retain(|one| {
        !(one.what.starts_with("file ") && one.control_plane_nodes.contains(NOTHING))
    });
    Ok(found)
}

fn differences(own: &Settings, control_plane_nodes: &[Settings]) -> BTreeSet<ManifestDifference> {
    let mut keys: BTreeSet<&Key> = own.0.keys().collect();
    keys.extend(
        control_plane_nodes
            .iter()
            .flat_map(|control_plane_node| control_plane_node.0.keys()),
    );
    let mut found = BTreeSet::new();
    for key in keys {
        let values: BTreeSet<String> = control_plane_nodes
            .iter()
            .map(|control_plane_node| control_plane_node.value(key))
            .collect();
        let value = own.value(key);
        if !values.contains(&value) {
            found.insert(ManifestDifference {
                file: key.0.clone(),
                what: key.1.clone(),
                joining_node: value,
                control_plane_nodes: values,
            });
        }
    }
    found
}

/// Kubelet arguments with the labels and taints of a node.
const MARKING: [&str; 2] = ["--node-labels", "--register-with-taints"];

/// The value of a setting that is not set.
pub(crate) const NOTHING: &str = "nothing";

/// A file, and a setting in it.
type Key = (String, String);

/// The settings of one host. Its own name and address are replaced where they may differ.
struct Settings(BTreeMap<Key, String>);

impl Settings {
    fn of(
        node: &NodeName,
        facts: &HostFacts,
        manifests: &BTreeMap<String, Manifest>,
    ) -> Result<Self, Missing> {
        Ok(Self::at(node, &facts.machine.get()?.addresses, manifests))
    }

    fn at(
        node: &NodeName,
        addresses: &BTreeSet<IpAddr>,
        manifests: &BTreeMap<String, Manifest>,
    ) -> Self {
        let mut settings: BTreeMap<Key, Vec<String>> = BTreeMap::new();
        for file in STATIC_PODS {
            let Some(manifest) = manifests.get(file) else {
                continue;
            };
            let mut note = |what: String, value: String| {
                settings
                    .entry((file.to_owned(), what))
                    .or_default()
                    .push(value);
            };
            note("image".into(), manifest.image.clone());
            for flag in &manifest.flags {
                let (name, value) = flag.split_once('=').unwrap_or((flag, "set"));
                let name = name.trim_start_matches("--");
                if let Some(value) = inheritance::comparable(file, name, value, node, addresses) {
                    note(format!("--{name}"), value);
                }
            }
            // The hosts that a component reaches without a proxy depend on its node, so they are not compared: see `ClusterSettings::proxies`.
            for (name, value) in &manifest.proxies {
                if !proxies::is_no_proxy(name) {
                    note(name.clone(), value.clone());
                }
            }
            for mount in &manifest.mounts {
                if !SYSTEM_MOUNTS.contains(&mount.as_str()) {
                    note(format!("mount {mount}"), "there".into());
                }
            }
            for (path, sum) in &manifest.files {
                note(format!("file {path}"), sum.clone());
            }
        }
        Self(
            settings
                .into_iter()
                .map(|(key, values)| (key, values.join(" and ")))
                .collect(),
        )
    }

    fn of_kubelet(kubelet: &Kubelet) -> Self {
        let told = kubelet.comparable().into_iter();
        let told = told.map(|(what, value)| ((inheritance::KUBELET.to_owned(), what), value));
        Self(told.collect())
    }

    fn value(&self, key: &Key) -> String {
        self.0.get(key).cloned().unwrap_or_else(|| NOTHING.into())
    }
}
