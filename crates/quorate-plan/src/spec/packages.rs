//! Kubernetes' programs from a package repository. Start at [`Packages`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The server of Kubernetes' package repositories.
const REPOSITORIES: &str = "https://pkgs.k8s.io";

/// The directory of Docker's repositories, which have the package `containerd.io`.
const CONTAINERD_REPOSITORIES: &str = "https://download.docker.com/linux";

/// The registry of Kubernetes' images.
const IMAGES: &str = "registry.k8s.io";

/// kubelet, kubeadm and kubectl of one exact version, from a signed repository of packages.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Packages {
    /// The directory of the repository, with `InRelease` and `Packages`: `https://HOST/core:/stable:/v1.35/deb/`.
    pub repository: String,
    /// The file with the key that signs the repository, as the cluster file names it. Empty, with `official` only: hosts fetch the key from the
    /// repository.
    pub key_file: String,
    /// The content of that file: a public OpenPGP key in ASCII armour. Empty until the command line has read it.
    pub key: String,
    /// The version of the packages with their revision: `1.35.4-1.1`. With `official`, the revision may be missing: hosts choose the newest one.
    pub version: String,
    /// The settings of a cluster without a bundle. `None`: `source: packages`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub official: Option<Official>,
}

impl Packages {
    /// The packages that are installed and held at that version.
    pub const NAMES: [&'static str; 3] = ["kubeadm", "kubectl", "kubelet"];

    /// The official packages of a Kubernetes version, signed by the key that their repository publishes.
    pub fn official(official: Official, kubernetes: &str) -> Self {
        let (minor, _) = kubernetes.rsplit_once('.').unwrap_or((kubernetes, ""));
        Self {
            repository: format!("{}/core:/stable:/v{minor}/deb/", official.repositories),
            key_file: String::new(),
            key: String::new(),
            version: kubernetes.to_owned(),
            official: Some(official),
        }
    }

    /// The same source for another Kubernetes version. With `source: packages`, only the cluster file can name another repository and version.
    #[must_use]
    pub fn for_version(&self, kubernetes: &str) -> Self {
        match &self.official {
            Some(official) if self.kubernetes() != kubernetes => Self {
                key_file: self.key_file.clone(),
                key: self.key.clone(),
                ..Self::official(official.clone(), kubernetes)
            },
            Some(_) | None => self.clone(),
        }
    }

    /// The Kubernetes version of the packages.
    pub fn kubernetes(&self) -> &str {
        without_revision(&self.version)
    }

    /// Whether a package of this version, with its revision, is the wanted one.
    pub fn accepts(&self, version: &str) -> bool {
        self.version == version || self.version == without_revision(version)
    }

    /// The part that a host's configuration has to follow. A new node must not restart containerd on the others.
    pub(crate) fn without_nodes(&self) -> Self {
        let mut stable = self.clone();
        if let Some(proxy) = stable.official.as_mut().and_then(|it| it.proxy.as_mut()) {
            proxy.nodes.clear();
        }
        stable
    }
}

fn without_revision(version: &str) -> &str {
    version.split_once('-').map_or(version, |(first, _)| first)
}

/// Where the components come from if there is no bundle.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Official {
    /// The URL above `core:/stable:/v1.NN/`, without a final slash.
    pub repositories: String,
    /// The URL above `debian/`, `ubuntu/`, `rhel/` and `centos/` of containerd's vendor, without a final slash.
    pub containerd_repositories: String,
    /// The file with the vendor's key, as the cluster file names it. Empty: hosts fetch the key from the repository.
    pub containerd_key_file: String,
    /// The content of that file. Empty until the command line has read it.
    pub containerd_key: String,
    /// kubeadm's `imageRepository`.
    pub image_repository: String,
    /// The URL of a mirror, by registry.
    pub mirrors: BTreeMap<String, String>,
    /// The proxy for packages and images.
    pub proxy: Option<Proxy>,
}

impl Default for Official {
    fn default() -> Self {
        Self {
            repositories: REPOSITORIES.to_owned(),
            containerd_repositories: CONTAINERD_REPOSITORIES.to_owned(),
            containerd_key_file: String::new(),
            containerd_key: String::new(),
            image_repository: IMAGES.to_owned(),
            mirrors: BTreeMap::new(),
            proxy: None,
        }
    }
}

/// An HTTP proxy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Proxy {
    /// Its URL, without credentials.
    pub url: String,
    /// Names, domains and networks that are reached directly: those in the cluster file, the endpoint, the pod network and the service network.
    pub no_proxy: Vec<String>,
    /// The addresses of the nodes, which are reached directly too. A host gets them with its configuration, and keeps them when nodes come and go.
    pub nodes: Vec<String>,
}

impl Proxy {
    /// The value of `NO_PROXY`.
    pub fn exceptions(&self) -> String {
        [&self.no_proxy[..], &self.nodes[..]].concat().join(",")
    }
}
