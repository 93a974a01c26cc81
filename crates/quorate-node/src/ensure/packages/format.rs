//! Whether a host uses deb or rpm packages, and where it keeps their repositories and keys.

use crate::system::{command::installed, paths::Paths};

/// The kind of packages that a system uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ensure) enum Format {
    Deb,
    Rpm,
}

impl Format {
    /// `None`: the host has neither apt nor dnf. Each family has the other one's package manager as an optional package.
    pub(in crate::ensure) fn of(paths: &Paths) -> Option<Self> {
        if installed(paths, "apt-get") && !paths.at("/etc/redhat-release").exists() {
            return Some(Self::Deb);
        }
        installed(paths, "dnf").then_some(Self::Rpm)
    }

    /// The folder in which repositories are configured.
    pub(super) fn sources(self) -> &'static str {
        match self {
            Self::Deb => "/etc/apt/sources.list.d",
            Self::Rpm => "/etc/yum.repos.d",
        }
    }

    pub(super) fn source_file(self, id: &str) -> String {
        match self {
            Self::Deb => format!("{}/{id}.list", self.sources()),
            Self::Rpm => format!("{}/{id}.repo", self.sources()),
        }
    }

    pub(super) fn key_file(self, id: &str) -> String {
        match self {
            Self::Deb => format!("/etc/apt/keyrings/{id}.asc"),
            Self::Rpm => format!("/etc/pki/rpm-gpg/{id}.asc"),
        }
    }
}
