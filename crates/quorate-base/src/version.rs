//! Versions of Kubernetes and etcd, and the upgrades between them that their projects support.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    image::Image,
    releases::{self, ETCD_UPGRADES_FROM, KubeadmTags},
};

/// Major, minor and patch version. [`Version::parse`] reads what programs report, and [`FromStr`] only the name of a release, such as 1.35.4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Version(pub [u32; 3]);

/// The text is not a released Kubernetes version.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("expected a Kubernetes version like 1.35.4, got {0:?}")]
pub struct VersionError(String);

/// This program does not know the image tags for this minor version.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("Kubernetes {0}: this program knows the image tags of {known} only", known = releases::listed(releases::KNOWN))]
pub struct UnknownMinor(pub Version);

impl Version {
    /// The oldest Kubernetes that a new cluster can have.
    pub const OLDEST_SUPPORTED: Self = Self([1, *releases::SUPPORTED.start(), 0]);

    /// Ignores a leading `v`, and suffixes such as `-0` and `+git`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text
            .trim_start_matches('v')
            .split(['.', '-', '+'])
            .map(|part| part.parse().ok());
        Some(Self([parts.next()??, parts.next()??, parts.next()??]))
    }

    /// The version in the tag of an image.
    pub fn of_image(image: &str) -> Option<Self> {
        Self::parse(Image::of(image).tag)
    }

    /// The minor version.
    pub fn minor(self) -> u32 {
        self.0[1]
    }

    /// The version with the leading `v`, as in image tags and git tags.
    pub fn tag(self) -> String {
        format!("v{self}")
    }

    /// The image tags that kubeadm of this version uses by default.
    ///
    /// # Errors
    /// If this minor version is not in the table. A guess could be wrong, and kubeadm would then pull the images.
    pub fn kubeadm_tags(self) -> Result<&'static KubeadmTags, UnknownMinor> {
        releases::kubeadm_tags(self.0).ok_or(UnknownMinor(self))
    }

    /// The oldest patch release of this minor version of etcd from which the next one can be reached.
    pub fn required_etcd_patch(self) -> Option<Self> {
        ETCD_UPGRADES_FROM
            .map(Self)
            .into_iter()
            .find(|from| from.0[..2] == self.0[..2])
    }

    /// The etcd that kubeadm of this version installs.
    pub fn default_etcd(self) -> Option<Self> {
        Self::parse(self.kubeadm_tags().ok()?.etcd)
    }

    /// Why an etcd member of this version cannot be upgraded to `target`.
    pub fn blocks_etcd(self, target: Self) -> Option<String> {
        if target.0[..2] <= self.0[..2] {
            return None;
        }
        let oldest = ETCD_UPGRADES_FROM
            .map(Self)
            .into_iter()
            .find(|from| [from.0[0], from.minor() + 1] == target.0[..2]);
        match oldest {
            Some(oldest) if self >= oldest => None,
            Some(oldest) => Some(format!(
                "etcd {self} must be at {oldest} or later before it can run {target}: run `quorate etcd upgrade` first"
            )),
            None => Some(format!(
                "the upgrade path from etcd {self} to {target} is unknown"
            )),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

impl FromStr for Version {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Self, VersionError> {
        let digits = text.strip_prefix('v').unwrap_or(text);
        let is_small = |number: &u32| u16::try_from(*number).is_ok();
        Self::parse(digits)
            .filter(|version| version.to_string() == digits && version.0.iter().all(is_small))
            .ok_or_else(|| VersionError(text.chars().take(40).collect()))
    }
}

impl TryFrom<String> for Version {
    type Error = VersionError;

    fn try_from(text: String) -> Result<Self, VersionError> {
        text.parse()
    }
}

impl From<Version> for String {
    fn from(version: Version) -> Self {
        version.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags() {
        assert_eq!(
            Version::of_image("mirror:5000/etcd:3.6.8-0@sha256:12"),
            Some(Version([3, 6, 8]))
        );
        assert_eq!(Version::of_image("mirror:5000/etcd"), None);
        assert!(Version::parse("v1.35.10") > Version::parse("1.35.9"));
    }

    #[test]
    fn upgrade_paths_of_etcd() {
        for (from, to, blocked) in [
            ([3, 6, 5], [3, 6, 16], false),
            ([3, 6, 10], [3, 7, 0], true),
            ([3, 6, 11], [3, 7, 0], false),
            ([3, 5, 21], [3, 6, 8], true),
            ([3, 5, 36], [3, 7, 0], true),
            ([3, 7, 4], [3, 8, 0], true),
        ] {
            assert_eq!(
                Version(from).blocks_etcd(Version(to)).is_some(),
                blocked,
                "{from:?} {to:?}"
            );
        }
    }

    #[test]
    fn reads_versions() {
        for (text, want) in [
            ("1.35.4", Some("1.35.4")),
            ("v1.36.3", Some("1.36.3")),
            ("1.0.0", Some("1.0.0")),
        ] {
            assert_eq!(
                text.parse::<Version>()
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
            let err = text.parse::<Version>().unwrap_err();
            assert!(err.to_string().contains("like 1.35.4"), "{text}: {err}");
        }
    }

    #[test]
    fn tags_change_between_patch_releases() {
        let etcd = |version: &str| {
            let version: Version = version.parse().unwrap();
            version.kubeadm_tags().unwrap().etcd
        };
        assert_eq!(etcd("1.34.1"), "3.6.4-0");
        assert_eq!(etcd("1.34.2"), "3.6.5-0");
        assert_eq!(etcd("1.35.0"), "3.6.6-0");
        assert_eq!(etcd("1.37.3"), "3.7.0-0");
    }

    #[test]
    fn an_unknown_minor_names_the_known_ones() {
        let version: Version = "1.20.0".parse().unwrap();
        let err = version.kubeadm_tags().unwrap_err();
        assert_eq!(
            err.to_string(),
            "Kubernetes 1.20.0: this program knows the image tags of 1.29 to 1.38 only"
        );
    }
}
