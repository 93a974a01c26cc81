//! Parses the text of one static pod manifest.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use quorate_plan::{
    control_plane::{
        encryption::{self, Encryption},
        manifest,
        pods::STATIC_PODS,
        settings::SECRET_FILES,
    },
    observation::Manifest,
    primitives::{proxies, secrets},
};
use serde::Deserialize;

use crate::system::durable::FileError;

/// Where kubeadm writes files that differ between hosts: certificates, and the kubeconfigs of the components.
const ISSUED: [&str; 3] = [
    "/etc/kubernetes/pki/",
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/scheduler.conf",
];

/// The path on the host of a file that a flag refers to, resolved through the mounts. `None`: the flag refers to no file, to one that kubeadm issues
/// for each host, or to one that the component writes.
fn named_file(flag: &str, mounts: &[(String, String)], certificates: &str) -> Option<String> {
    let (name, value) = flag.split_once('=')?;
    let written = ["log", "dir"].iter().any(|word| name.contains(word));
    if written || !value.starts_with('/') {
        return None;
    }
    let below = |mount: &str| {
        let rest = value.strip_prefix(mount)?;
        (rest.is_empty() || rest.starts_with('/')).then_some(rest)
    };
    let found = mounts.iter().filter_map(|(inside, outside)| {
        Some((inside.len(), format!("{outside}{}", below(inside)?)))
    });
    let (_, path) = found.max()?;
    // Owners often put these among the certificates, which are mounted already.
    let is_owners = SECRET_FILES.contains(&name.trim_start_matches("--"));
    (is_owners
        || !ISSUED
            .iter()
            .chain([&certificates])
            .any(|issued| path.starts_with(issued)))
    .then_some(path)
}

/// The names of the volumes that kubeadm always gives to a pod.
const KUBEADM_VOLUMES: [&str; 6] = [
    "ca-certs",
    "etcd-certs",
    "etcd-data",
    "flexvolume-dir",
    "k8s-certs",
    "kubeconfig",
];

/// The flags among the words of a command. A value that is the next word is joined to its flag.
fn flags(words: impl Iterator<Item = String>) -> Vec<String> {
    let (mut words, mut found) = (words.peekable(), Vec::new());
    while let Some(word) = words.next() {
        if word.starts_with("--") {
            let value = words.next_if(|next| !word.contains('=') && !next.starts_with('-'));
            found.push(value.map_or_else(|| word.clone(), |value| format!("{word}={value}")));
        }
    }
    found
}

impl Mount {
    /// `None`: it is one of kubeadm's, or no path of the host.
    fn added(&self, volumes: &[Volume]) -> Option<manifest::Mount> {
        let host = volumes
            .iter()
            .find(|one| one.name == self.name)?
            .host_path
            .as_ref()?;
        let is_kubeadms = KUBEADM_VOLUMES.contains(&self.name.as_str())
            || manifest::SYSTEM_MOUNTS.contains(&host.path.as_str());
        (!is_kubeadms).then(|| manifest::Mount {
            host_path: host.path.clone(),
            path_type: host.kind.clone(),
            sub_path: self.sub_path.clone(),
            mount_path: self.mount_path.clone(),
            read_only: self.read_only,
        })
    }
}

impl Pod {
    pub(super) fn read(path: &Path, text: &str) -> Result<Self, FileError> {
        let pod: Self = serde_saphyr::from_str(text).map_err(|err| {
            let place = crate::system::shown::place_in_yaml(&err);
            FileError::senseless(path, format!("it is not a pod manifest{place}"))
        })?;
        if pod.spec.containers.is_empty() {
            return Err(FileError::senseless(path, "it has no container"));
        }
        Ok(pod)
    }

    /// Whether the pod has the name of one of kubeadm's pods.
    pub(super) fn is_kubeadms(&self) -> bool {
        self.metadata.namespace == "kube-system"
            && STATIC_PODS.contains(&self.metadata.name.as_str())
    }

    /// Only the image of a pod that kubeadm did not create. Its flags and files do not matter to Quorate, and may contain secrets.
    pub(super) fn image_alone(self) -> Manifest {
        let container = self.spec.containers.into_iter().next();
        Manifest {
            image: container.map(|one| one.image).unwrap_or_default(),
            flags: Vec::new(),
            mounts: BTreeSet::new(),
            files: BTreeMap::new(),
            encryption: None,
            added_mounts: Default::default(),
            container: Default::default(),
            proxies: BTreeMap::new(),
        }
    }

    pub(super) fn describe(self, path: &Path) -> Result<Manifest, FileError> {
        let spec = self.spec;
        let container = spec
            .containers
            .into_iter()
            .next()
            .ok_or_else(|| FileError::senseless(path, "it has no container"))?;
        let flags = flags(container.command.into_iter().chain(container.args));
        let added_mounts = container.volume_mounts.iter();
        let added_mounts = added_mounts
            .filter_map(|mount| mount.added(&spec.volumes))
            .collect();
        let outside = |mount: &Mount| {
            let volume = spec.volumes.iter().find(|one| one.name == mount.name)?;
            let host_path = volume.host_path.as_ref()?;
            let trimmed = |path: &str| path.trim_end_matches('/').to_owned();
            Some((trimmed(&mount.mount_path), trimmed(&host_path.path)))
        };
        let through: Vec<_> = container.volume_mounts.iter().filter_map(outside).collect();
        let own = container
            .volume_mounts
            .iter()
            .find(|mount| ["k8s-certs", "etcd-certs"].contains(&mount.name.as_str()));
        let certificates = own
            .and_then(outside)
            .map_or_else(|| ISSUED[0].to_owned(), |(_, folder)| folder + "/");
        let files = flags
            .iter()
            .filter_map(|flag| Some((named_file(flag, &through, &certificates)?, String::new())))
            .collect();
        // The rules are read together with the digests of the files.
        let encryption = flags
            .iter()
            .rfind(|flag| flag.starts_with(&format!("--{}=", encryption::FLAG)))
            .and_then(|flag| named_file(flag, &through, &certificates))
            .map(|file| {
                Box::new(Encryption {
                    file,
                    rules: Vec::new(),
                })
            });
        let more = more_settings(&container.env, &container.resources);
        let variables = container.env.into_iter();
        let proxies = variables.filter(|one| proxies::NAMES.contains(&one.name.as_str()));
        let proxies = proxies.map(|one| {
            let value = secrets::in_variable(&one.name, &one.value);
            (one.name, value)
        });
        let mounts = spec
            .volumes
            .into_iter()
            .filter_map(|volume| Some(volume.host_path?.path))
            .collect();
        Ok(Manifest {
            image: container.image,
            flags,
            mounts,
            files,
            encryption,
            added_mounts,
            container: more,
            proxies: proxies.filter(|(_, value)| !value.is_empty()).collect(),
        })
    }
}

/// How the names of variables begin that hold no secret.
const TUNING: [&str; 8] = [
    "GOMEMLIMIT",
    "GOGC",
    "GOMAXPROCS",
    "GODEBUG",
    "HTTP2_",
    "KUBE_FEATURE_",
    "KUBE_WATCH",
    "TZ",
];

fn more_settings(variables: &[Variable], resources: &serde_json::Value) -> manifest::Container {
    let variable = |one: &Variable| {
        let is_read =
            TUNING.iter().any(|begin| one.name.starts_with(begin)) && !one.value.is_empty();
        (
            one.name.clone(),
            if is_read { &one.value } else { secrets::HIDDEN }.to_owned(),
        )
    };
    let mut found = manifest::Container::default();
    let own = variables
        .iter()
        .filter(|one| !proxies::NAMES.contains(&one.name.as_str()));
    found.variables.extend(own.map(variable));
    for kind in ["requests", "limits"] {
        for (name, amount) in resources[kind].as_object().into_iter().flatten() {
            let amount = amount
                .as_str()
                .map_or_else(|| amount.to_string(), str::to_owned);
            found.resources.insert(format!("{kind}.{name}"), amount);
        }
    }
    found
}

#[derive(Deserialize)]
pub(super) struct Pod {
    #[serde(default)]
    pub(super) metadata: Metadata,
    spec: Spec,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Metadata {
    #[serde(default)]
    pub(super) name: String,
    #[serde(default = "default_namespace")]
    pub(super) namespace: String,
}

fn default_namespace() -> String {
    "default".into()
}

#[derive(Deserialize)]
struct Spec {
    #[serde(default)]
    containers: Vec<Container>,
    #[serde(default)]
    volumes: Vec<Volume>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    #[serde(default)]
    image: String,
    #[serde(default)]
    command: Vec<String>,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<Variable>,
    #[serde(default)]
    resources: serde_json::Value,
    #[serde(default)]
    volume_mounts: Vec<Mount>,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    #[serde(default)]
    value: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mount {
    name: String,
    mount_path: String,
    sub_path: Option<String>,
    #[serde(default)]
    read_only: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    #[serde(default)]
    name: String,
    host_path: Option<HostPath>,
}

#[derive(Deserialize)]
struct HostPath {
    path: String,
    #[serde(rename = "type")]
    kind: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_for_secrets_among_the_certificates_are_compared() {
        let mounts = [("/etc/kubernetes/pki".into(), "/etc/kubernetes/pki".into())];
        let named = |name: &str| {
            named_file(
                &format!("--{name}=/etc/kubernetes/pki/a"),
                &mounts,
                ISSUED[0],
            )
        };
        assert_eq!(named("tls-cert-file"), None);
        assert_eq!(
            named("encryption-provider-config").unwrap(),
            "/etc/kubernetes/pki/a"
        );
    }
}
