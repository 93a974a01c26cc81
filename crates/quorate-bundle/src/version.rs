//! The Kubernetes version of a bundle, and the image tags that kubeadm of this minor version expects. Start at [`KubernetesVersion`]. This module
//! does no I/O.

use std::fmt;
use std::str::FromStr;

use quorate_base::releases;
pub use quorate_base::releases::KubeadmTags;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A released Kubernetes version, such as 1.35.4. Pre-releases are not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KubernetesVersion {
    /// The major version.
    pub major: u16,
    /// The minor version, which kubeadm, kubelet and API server must share.
    pub minor: u16,
    /// The patch version.
    pub patch: u16,
}

/// The text is not a released Kubernetes version.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("expected a Kubernetes version like 1.35.4, got {0:?}")]
pub struct VersionError(String);

impl KubernetesVersion {
    /// The version with the leading `v`, as in image tags and git tags.
    pub fn tag(&self) -> String {
        format!("v{self}")
    }

    /// Major and minor version, such as `1.35`. Used in the name of the source directory.
    pub fn line(&self) -> String {
        format!("{}.{}", self.major, self.minor)
    }

    /// The image tags that kubeadm of this minor version uses by default.
    ///
    /// # Errors
    /// If this minor version is not in the table. A guess could be wrong, and kubeadm would then pull the images.
    pub fn kubeadm_tags(&self) -> Result<&'static KubeadmTags, UnknownMinor> {
        releases::kubeadm_tags([self.major, self.minor, self.patch].map(u32::from))
            .ok_or(UnknownMinor(*self))
    }
}

/// This program does not know the image tags for this minor version.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("Kubernetes {0}: this program knows the image tags of {known} only", known = releases::listed(releases::KNOWN))]
pub struct UnknownMinor(pub KubernetesVersion);

impl FromStr for KubernetesVersion {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Self, VersionError> {
        let wrong = || VersionError(text.chars().take(40).collect());
        let mut numbers = text.strip_prefix('v').unwrap_or(text).split('.');
        let mut next = || -> Option<u16> {
            let digits = numbers.next()?;
            let plain = digits.bytes().all(|b| b.is_ascii_digit())
                && (digits == "0" || !digits.starts_with('0'));
            plain.then(|| digits.parse().ok())?
        };
        let (major, minor, patch) = (next(), next(), next());
        if numbers.next().is_some() {
            return Err(wrong());
        }
        match (major, minor, patch) {
            (Some(major), Some(minor), Some(patch)) => Ok(Self {
                major,
                minor,
                patch,
            }),
            _ => Err(wrong()),
        }
    }
}

impl fmt::Display for KubernetesVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

impl TryFrom<String> for KubernetesVersion {
    type Error = VersionError;
    fn try_from(text: String) -> Result<Self, VersionError> {
        text.parse()
    }
}

impl From<KubernetesVersion> for String {
    fn from(version: KubernetesVersion) -> String {
        version.to_string()
    }
}

/// The architecture of a bundle, with the names in Go, OCI images and the release layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Arch {
    /// x86-64.
    Amd64,
    /// 64-bit Arm.
    Arm64,
}

impl Arch {
    /// The architecture of this machine. `None` if bundles do not support it.
    pub fn here() -> Option<Self> {
        match std::env::consts::ARCH {
            "x86_64" => Some(Self::Amd64),
            "aarch64" => Some(Self::Arm64),
            _ => None,
        }
    }

    /// The name in Go and OCI.
    pub fn name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// The name of Debian's library directory for this architecture.
    pub(crate) fn triplet(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64-linux-gnu",
            Self::Arm64 => "aarch64-linux-gnu",
        }
    }
}

impl fmt::Display for Arch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_versions() {
        for (text, want) in [
            ("1.35.4", Some("1.35.4")),
            ("v1.36.3", Some("1.36.3")),
            ("1.0.0", Some("1.0.0")),
        ] {
            assert_eq!(
                text.parse::<KubernetesVersion>()
                    .ok()
                    .map(|v| v.to_string())
                    .as_deref(),
                want,
                "{text}"
            );
        }
        for text in [
            "",
            "1",
            "1.35",
            "1.35.4.1",
            "1.35.4-rc.1",
            "1.035.4",
            "vv1.35.4",
            "1.-3.4",
            "1. 3.4",
            "1.70000.0",
        ] {
            let err = text.parse::<KubernetesVersion>().unwrap_err();
            assert!(err.to_string().contains("like 1.35.4"), "{text}: {err}");
        }
    }

    #[test]
    fn tags_change_between_patch_releases() {
        let etcd = |version: &str| {
            let version: KubernetesVersion = version.parse().unwrap();
            version.kubeadm_tags().unwrap().etcd
        };
        assert_eq!(etcd("1.34.1"), "3.6.4-0");
        assert_eq!(etcd("1.34.2"), "3.6.5-0");
        assert_eq!(etcd("1.35.0"), "3.6.6-0");
        assert_eq!(etcd("1.37.3"), "3.7.0-0");
    }

    #[test]
    fn an_unknown_minor_names_the_known_ones() {
        let version: KubernetesVersion = "1.20.0".parse().unwrap();
        let err = version.kubeadm_tags().unwrap_err();
        assert_eq!(
            err.to_string(),
            "Kubernetes 1.20.0: this program knows the image tags of 1.29 to 1.38 only"
        );
    }
}
