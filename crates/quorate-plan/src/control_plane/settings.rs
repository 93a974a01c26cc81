//! Arguments and files that the cluster file gives to Kubernetes' components. [`SettingsSpec`] is what the file wants, [`Settings`] what a node has.
//! None of it is secret: [`SettingsSpec::load`] and the parser refuse keys, tokens and passwords.

mod by_hand;
mod files;
pub mod kubelet;
pub mod node;
pub mod overlay;
pub mod proxy;
pub(crate) mod reserved;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::{kubelet::KubeletConfig, node::NodeSettings, proxy::ProxyMode};
use crate::{
    NodeName,
    control_plane::{
        inheritance::KUBELET,
        manifest::{COMPONENTS, Manifest},
        pods::API_SERVER,
    },
    primitives::digest::{digest, short},
};

pub use by_hand::{ByHand, SECRET_FILES};
pub(crate) use files::place;

/// Where the API server finds its files. On a host, each set of files has a folder of its own below this one. So new files change the manifest, and the
/// previous manifest still has the previous files.
pub const FOLDER: &str = "/etc/kubernetes/settings";

/// The folder of the audit log, on the host and in the pod.
pub(crate) const AUDIT_LOGS: &str = "/var/log/kubernetes/audit";

/// The names of Quorate's volumes begin with this.
const VOLUME_PREFIX: &str = "quorate-";

/// The settings in a cluster file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SettingsSpec {
    /// The components for which the file has a key. The others stay as they are.
    pub components: Settings,
    /// The API server's files, relative to the cluster file, each with the `kind` that it must have.
    pub sources: BTreeMap<String, Option<String>>,
    /// Additional names in the API server's certificate.
    pub sans: BTreeSet<String>,
    /// Secrets are encrypted at rest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypts: bool,
    /// The cluster's CA signs the kubelets' serving certificates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub signs_kubelets: bool,
    /// The hosts' files have the modes and owners of the CIS benchmark. Its arguments are among `components`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hardens: bool,
    /// The labels and taints of the nodes that have any, without their zones.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<NodeName, NodeSettings>,
    /// kube-proxy's mode. `None`: it stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_mode: Option<ProxyMode>,
}

impl SettingsSpec {
    /// Whether the file has none of these keys.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Settings by the name of the static pod, or `kubelet`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Settings(pub BTreeMap<String, Component>);

/// What Quorate gives to one component.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Component {
    /// The values of each argument, by its name without dashes.
    pub arguments: BTreeMap<String, Vec<String>>,
    /// The text of each file, by its name in [`FOLDER`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// Paths of the host that it mounts, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, Volume>,
    /// The kubelet's configuration.
    #[serde(default, skip_serializing_if = "KubeletConfig::is_empty")]
    pub config: KubeletConfig,
}

/// An entry of `extraVolumes`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// The path on the host.
    pub host_path: String,
    /// The path in the pod.
    pub mount_path: String,
    /// Whether the component cannot write to it.
    pub read_only: bool,
    /// What the kubelet expects on the host. Empty: anything.
    pub path_type: String,
}

static NOTHING: Component = Component {
    arguments: BTreeMap::new(),
    files: BTreeMap::new(),
    volumes: BTreeMap::new(),
    config: KubeletConfig::EMPTY,
};

impl Settings {
    /// Whether it names no component.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The settings of one component.
    pub fn of(&self, name: &str) -> &Component {
        self.0.get(name).unwrap_or(&NOTHING)
    }

    /// Takes over the settings of one component from others.
    pub fn copy(&mut self, name: &str, from: &Self) {
        match from.of(name) {
            component if *component == NOTHING => self.0.remove(name),
            component => self.0.insert(name.to_owned(), component.clone()),
        };
    }

    /// The part that concerns a worker.
    #[must_use]
    pub fn of_workers(&self) -> Self {
        let mut own = self.clone();
        own.0.retain(|name, _| name == KUBELET);
        for kubelet in own.0.values_mut() {
            kubelet.config = kubelet.config.of_workers();
        }
        own
    }

    /// The same without the kubelet's fields for a role, which the cluster's common configuration must not have.
    #[must_use]
    pub fn without_roles(&self) -> Self {
        let mut own = self.clone();
        if let Some(kubelet) = own.0.get_mut(KUBELET) {
            kubelet.config.control_plane.clear();
            kubelet.config.workers.clear();
        }
        own
    }

    /// Takes over the settings of each component that a control-plane node with these manifests has.
    pub(crate) fn inherit(&mut self, manifests: &BTreeMap<String, Manifest>, applied: &Self) {
        for (_, pod) in COMPONENTS {
            if manifests.contains_key(pod) {
                self.copy(pod, applied);
            }
        }
        if manifests.contains_key(API_SERVER) {
            self.copy(KUBELET, applied);
        }
    }

    /// The components that lack these settings on a node.
    pub fn differing<'a>(
        &'a self,
        applied: &'a Self,
        manifests: &'a BTreeMap<String, Manifest>,
    ) -> impl Iterator<Item = &'a str> {
        let differing = self.0.iter().filter(|(name, wanted)| {
            let runs_with = |manifest: &Manifest| {
                let mut flags = wanted.flags();
                flags.all(|flag| manifest.flags.contains(&flag))
            };
            applied.of(name) != *wanted || !manifests.get(*name).is_none_or(runs_with)
        });
        differing.map(|(name, _)| name.as_str())
    }
}

impl Component {
    /// Each argument with each of its values.
    pub fn pairs(&self) -> impl Iterator<Item = (&String, &String)> {
        self.arguments
            .iter()
            .flat_map(|(name, values)| values.iter().map(move |value| (name, value)))
    }

    /// The arguments as `--name=value`.
    pub fn flags(&self) -> impl Iterator<Item = String> {
        self.pairs()
            .map(|(name, value)| format!("--{name}={value}"))
    }

    /// The folder of its files on a host. `None`: it has none.
    pub fn folder(&self) -> Option<String> {
        (!self.files.is_empty()).then(|| format!("{FOLDER}/{}", short(&digest(&self.files))))
    }

    /// The entries for kubeadm's `extraArgs`.
    pub fn extra_args(&self) -> Vec<Value> {
        self.pairs()
            .map(|(name, value)| json!({ "name": name, "value": value }))
            .collect()
    }

    /// The entries for kubeadm's `extraVolumes`, sorted by name as in its manifests.
    pub fn extra_volumes(&self) -> Vec<Value> {
        let volume = |name: &str, host: &str, pod: &str, read_only: bool| {
            json!({
                "name": format!("{VOLUME_PREFIX}{name}"),
                "hostPath": host,
                "mountPath": pod,
                "readOnly": read_only,
                "pathType": "DirectoryOrCreate",
            })
        };
        let writes_log = self
            .pairs()
            .any(|(name, value)| name == "audit-log-path" && value.starts_with(AUDIT_LOGS));
        let log = writes_log.then(|| volume("audit-log", AUDIT_LOGS, AUDIT_LOGS, false));
        let files = self
            .folder()
            .map(|folder| volume("settings", &folder, FOLDER, true));
        let own = self.volumes.iter().map(|(name, volume)| {
            let mut entry = json!(volume);
            entry["name"] = format!("{VOLUME_PREFIX}extra-{name}").into();
            entry
        });
        log.into_iter().chain(own).chain(files).collect()
    }

    /// Its lines in a ClusterConfiguration.
    pub(crate) fn lines(&self, indent: &str) -> String {
        lines(self.extra_args(), self.extra_volumes(), indent)
    }
}

/// The lists are JSON, which is also valid YAML.
fn lines(arguments: Vec<Value>, volumes: Vec<Value>, indent: &str) -> String {
    [("extraArgs", arguments), ("extraVolumes", volumes)]
        .into_iter()
        .filter(|(_, list)| !list.is_empty())
        .map(|(key, list)| format!("{indent}{key}: {}\n", Value::from(list)))
        .collect::<Vec<_>>()
        .concat()
}
