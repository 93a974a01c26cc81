//! Versions of Kubernetes and etcd, and the upgrades between them that their projects support.

use std::fmt;

use quorate_base::releases::{ETCD_UPGRADES_FROM, kubeadm_tags};

/// Major, minor and patch version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub [u32; 3]);

impl Version {
    /// The oldest Kubernetes that a new cluster can have.
    pub const OLDEST_SUPPORTED: Self = Self([1, *quorate_base::releases::SUPPORTED.start(), 0]);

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
        Self::parse(crate::primitives::image::Image::of(image).tag)
    }

    /// The minor version.
    pub fn minor(self) -> u32 {
        self.0[1]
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
        Self::parse(kubeadm_tags(self.0)?.etcd)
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
}
