//! The value of the key `provider.system`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    findings::Findings,
    read::{At, Read, word},
    yaml::Node,
};

/// The operating system of local hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum LocalSystem {
    /// Debian 12.
    #[default]
    #[serde(rename = "debian-12")]
    Debian12,
    /// Debian 13.
    #[serde(rename = "debian-13")]
    Debian13,
    /// Debian 14, with cgroup v2.
    #[serde(rename = "debian-14")]
    Debian14,
    /// Debian 13 that behaves like Ubuntu 24.04.
    #[serde(rename = "like-ubuntu-24.04")]
    LikeUbuntu24,
    /// Debian 12 that behaves like Rocky Linux 9.
    #[serde(rename = "like-rocky-9")]
    LikeRocky9,
}

impl LocalSystem {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Read for At<LocalSystem> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let words = [
            ("debian-12", LocalSystem::Debian12),
            ("debian-13", LocalSystem::Debian13),
            ("debian-14", LocalSystem::Debian14),
            ("like-ubuntu-24.04", LocalSystem::LikeUbuntu24),
            ("like-rocky-9", LocalSystem::LikeRocky9),
        ];
        word(findings, node, &words)
    }
}
