//! `manifest.json`: the list of all files in a bundle. Start at [`Manifest`].
//!
//! The manifest contains no times, no host names and no paths outside the bundle. So the same inputs produce the same bytes, and the same
//! [`BundleId`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use quorate_base::version::Version;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::arch::Arch;
use crate::digest::Sha256;

/// The format version that this program reads and writes. Increase it when an older program would misinterpret the file.
pub const FORMAT: u32 = 1;

/// The repository in the names of all images in a bundle. It is not a registry, and no image is ever pulled from it.
pub const IMAGE_REPOSITORY: &str = "quorate.local";

/// The size limit of a manifest, in bytes. A bundle has only about forty files.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 4 << 20;

/// The manifest of a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Manifest {
    /// The format version, [`FORMAT`].
    pub format: u32,
    /// The Kubernetes version of the components.
    pub kubernetes: Version,
    /// The architecture that they run on.
    pub arch: Arch,
    /// The origin of the components.
    pub origin: Origin,
    /// kubeadm's `imageRepository` for this bundle.
    pub image_repository: String,
    /// The full reference of each image, by component.
    pub images: BTreeMap<ImageRole, String>,
    /// Every file except the manifest itself, sorted by path.
    pub files: Vec<FileEntry>,
}

/// The origin of a bundle's components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase", deny_unknown_fields)]
pub enum Origin {
    /// Compiled from Go modules on the operator's machine.
    Built {
        /// The Go toolchain, such as `go1.26.8`.
        toolchain: String,
        /// The version of each Debian package whose files are in the network images.
        debian: BTreeMap<String, String>,
    },
    /// Downloaded from a mirror of the official release.
    Fetched,
}

/// One file of a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FileEntry {
    /// Its path in the bundle.
    pub path: BundlePath,
    /// Its size in bytes.
    pub size: u64,
    /// The digest of its bytes.
    pub sha256: Sha256,
    /// Its purpose.
    pub role: Role,
    /// The upstream version of its content.
    pub version: String,
    /// The Go module and its version (`module@version`), or the name by which it was fetched.
    pub source: String,
    /// How it was created: the build command without paths, or how a fetched file was verified.
    pub built: String,
    /// The digest of all inputs of a built file. Equal inputs produce equal files.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub inputs: Option<Sha256>,
    /// The reference of the image, if the file is an image archive.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub image: Option<String>,
}

/// The purpose of a file in a bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// An executable for the host, installed into its PATH.
    Binary,
    /// A CNI plugin, installed into `/opt/cni/bin`.
    CniPlugin,
    /// An OCI image archive, imported into containerd.
    Image,
    /// A manifest with Kubernetes objects, with placeholders.
    Addon,
}

impl Role {
    /// Whether files with this role must be executable.
    pub(crate) fn runs(self) -> bool {
        matches!(self, Self::Binary | Self::CniPlugin)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Binary => "binary",
            Self::CniPlugin => "cni plugin",
            Self::Image => "image",
            Self::Addon => "addon",
        })
    }
}

/// The component in an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ImageRole {
    /// The API server.
    KubeApiserver,
    /// The controller manager.
    KubeControllerManager,
    /// The scheduler.
    KubeScheduler,
    /// The service proxy on every node.
    KubeProxy,
    /// etcd, with etcdctl and etcdutl.
    Etcd,
    /// The cluster's DNS server.
    Coredns,
    /// The container that holds the namespaces of a pod.
    Pause,
    /// The pod network.
    Flannel,
}

impl ImageRole {
    /// Every image, in the order in which a control plane needs them.
    pub const ALL: [Self; 8] = [
        Self::Pause,
        Self::Etcd,
        Self::KubeApiserver,
        Self::KubeControllerManager,
        Self::KubeScheduler,
        Self::KubeProxy,
        Self::Flannel,
        Self::Coredns,
    ];

    /// The name in references and file names.
    pub fn name(self) -> &'static str {
        match self {
            Self::KubeApiserver => "kube-apiserver",
            Self::KubeControllerManager => "kube-controller-manager",
            Self::KubeScheduler => "kube-scheduler",
            Self::KubeProxy => "kube-proxy",
            Self::Etcd => "etcd",
            Self::Coredns => "coredns",
            Self::Pause => "pause",
            Self::Flannel => "flannel",
        }
    }

    /// The full reference of this image with a tag.
    pub(crate) fn reference(self, tag: &str) -> String {
        format!("{IMAGE_REPOSITORY}/{}:{tag}", self.name())
    }

    /// The path of the archive in a bundle.
    pub(crate) fn path(self) -> BundlePath {
        BundlePath(format!("images/{}.tar", self.name()))
    }
}

impl fmt::Display for ImageRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A path in a bundle. It is relative and consists of simple names, separated by `/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BundlePath(String);

/// The text is not a valid path in a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{0:?} is not a path inside a bundle (expected names of letters, digits, '.', '_' and '-', with '/' between)"
)]
pub struct PathError(String);

impl BundlePath {
    /// The path as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The last part of the path.
    pub fn file_name(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or(&self.0)
    }

    /// The path below a bundle's directory.
    pub fn under(&self, dir: &Path) -> PathBuf {
        dir.join(&self.0)
    }
}

impl fmt::Display for BundlePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for BundlePath {
    type Err = PathError;
    fn from_str(text: &str) -> Result<Self, PathError> {
        let plain = |name: &str| {
            !name.is_empty()
                && !name.starts_with('.')
                && name
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
        };
        if text.len() <= 255 && text.split('/').all(plain) {
            Ok(Self(text.to_owned()))
        } else {
            Err(PathError(text.chars().take(80).collect()))
        }
    }
}

impl TryFrom<String> for BundlePath {
    type Error = PathError;
    fn try_from(text: String) -> Result<Self, PathError> {
        text.parse()
    }
}

impl From<BundlePath> for String {
    fn from(path: BundlePath) -> String {
        path.0
    }
}

/// The ID of a bundle: the SHA-256 of the bytes of `manifest.json`. It covers the whole content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BundleId(pub Sha256);

impl BundleId {
    /// The ID for the bytes of a manifest.
    pub fn of(manifest: &[u8]) -> Self {
        Self(Sha256::of(manifest))
    }
}

impl fmt::Display for BundleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Why a manifest is invalid.
#[derive(Debug, Error)]
pub enum ManifestError {
    /// The file is not JSON, or a field is wrong.
    #[error("it is not a valid bundle manifest")]
    Shape(#[source] serde_json::Error),
    /// A newer or older program wrote the manifest.
    #[error(
        "its format is {0}, this program reads format {FORMAT}: use the quorate that made the bundle, or build it again"
    )]
    Format(u64),
    /// The same path is listed twice.
    #[error("it lists {0} twice")]
    Twice(BundlePath),
    /// The manifest lists an image without a file for it.
    #[error("it names {reference} as the {role} image, but no file of role \"image\" holds it")]
    NoArchive {
        /// The component in the image.
        role: ImageRole,
        /// The image reference.
        reference: String,
    },
}

impl Manifest {
    /// The bytes of `manifest.json`: indented JSON, files sorted by path, with a trailing newline.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut sorted = self.clone();
        sorted.files.sort_by(|a, b| a.path.cmp(&b.path));
        let mut bytes = serde_json::to_vec_pretty(&sorted)
            .expect("a manifest has no map keys or numbers JSON lacks");
        bytes.push(b'\n');
        bytes
    }

    /// Parses and checks the bytes of a manifest.
    ///
    /// # Errors
    /// If the format version differs, a field is wrong, or entries contradict each other.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ManifestError> {
        #[derive(Deserialize)]
        struct Head {
            format: u64,
        }
        // Check the format version first, because a later one may have unknown fields.
        let head: Head = serde_json::from_slice(bytes).map_err(ManifestError::Shape)?;
        if head.format != u64::from(FORMAT) {
            return Err(ManifestError::Format(head.format));
        }
        let manifest: Self = serde_json::from_slice(bytes).map_err(ManifestError::Shape)?;
        let mut paths = BTreeSet::new();
        for file in &manifest.files {
            if !paths.insert(&file.path) {
                return Err(ManifestError::Twice(file.path.clone()));
            }
        }
        for (&role, reference) in &manifest.images {
            let held = |file: &FileEntry| {
                file.role == Role::Image && file.image.as_ref() == Some(reference)
            };
            if !manifest.files.iter().any(held) {
                return Err(ManifestError::NoArchive {
                    role,
                    reference: reference.clone(),
                });
            }
        }
        Ok(manifest)
    }

    /// The total size of all files, in bytes.
    pub fn size(&self) -> u64 {
        self.files.iter().map(|file| file.size).sum()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Creates a manifest for files with this content.
    pub(crate) fn manifest_of(files: &[(&str, Role, &[u8])]) -> Manifest {
        Manifest {
            format: FORMAT,
            kubernetes: "1.35.4".parse().unwrap(),
            arch: Arch::Amd64,
            origin: Origin::Fetched,
            image_repository: IMAGE_REPOSITORY.to_owned(),
            images: BTreeMap::new(),
            files: files
                .iter()
                .map(|&(path, role, content)| FileEntry {
                    path: path.parse().unwrap(),
                    size: content.len() as u64,
                    sha256: Sha256::of(content),
                    role,
                    version: "v1".into(),
                    source: "example.org/m@v1".into(),
                    built: "by hand".into(),
                    inputs: None,
                    image: None,
                })
                .collect(),
        }
    }

    #[test]
    fn bytes_there_and_back_ordered_by_path() {
        let manifest = manifest_of(&[("bin/b", Role::Binary, b"b"), ("bin/a", Role::Binary, b"a")]);
        let bytes = manifest.to_bytes();
        let back = Manifest::from_bytes(&bytes).unwrap();
        assert_eq!(back.files[0].path.as_str(), "bin/a");
        assert_eq!(back.to_bytes(), bytes);
    }

    #[test]
    fn paths_stay_inside() {
        for good in ["bin/kubeadm", "images/kube-proxy.tar", "a_b-c.d"] {
            assert!(good.parse::<BundlePath>().is_ok(), "{good}");
        }
        for bad in [
            "",
            "/etc/passwd",
            "../x",
            "bin/../x",
            "bin//x",
            "bin/",
            "./bin",
            ".hidden",
            "a b",
            "a\0",
            "bin\\x",
        ] {
            assert!(bad.parse::<BundlePath>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn refuses_other_formats_and_contradictions() {
        let good = manifest_of(&[("bin/a", Role::Binary, b"a")]);
        let text = String::from_utf8(good.to_bytes()).unwrap();

        let newer = text.replace("\"format\": 1", "\"format\": 2, \"new\": true");
        assert!(matches!(
            Manifest::from_bytes(newer.as_bytes()),
            Err(ManifestError::Format(2))
        ));

        let escape = text.replace("bin/a", "../a");
        assert!(matches!(
            Manifest::from_bytes(escape.as_bytes()),
            Err(ManifestError::Shape(_))
        ));

        let mut twice = good.clone();
        twice.files.push(twice.files[0].clone());
        assert!(matches!(
            Manifest::from_bytes(&twice.to_bytes()),
            Err(ManifestError::Twice(_))
        ));

        let mut nowhere = good;
        nowhere
            .images
            .insert(ImageRole::Pause, "quorate.local/pause:3".into());
        assert!(matches!(
            Manifest::from_bytes(&nowhere.to_bytes()),
            Err(ManifestError::NoArchive { .. })
        ));
    }
}
