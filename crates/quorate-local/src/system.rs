//! The operating systems that hosts can run. Start at [`System`].
//!
//! All are built from Debian's archive. Those named after another distribution get its habits from a script, and none of its packages.

use serde::{Deserialize, Serialize};

/// The operating system of a cluster's hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum System {
    /// Debian 12.
    #[default]
    #[serde(rename = "debian-12")]
    Debian12,
    /// Debian 13.
    #[serde(rename = "debian-13")]
    Debian13,
    /// Debian 14, whose systemd only boots with cgroup v2.
    #[serde(rename = "debian-14")]
    Debian14,
    /// Debian 13 with systemd-resolved, the host name on a loopback address, and swap.
    #[serde(rename = "like-ubuntu-24.04")]
    LikeUbuntu24,
    /// Debian 12 with dnf in place of apt, fewer programs, and hardened defaults.
    #[serde(rename = "like-rocky-9")]
    LikeRocky9,
}

impl System {
    /// All systems.
    pub const ALL: [System; 5] = [
        System::Debian12,
        System::Debian13,
        System::Debian14,
        System::LikeUbuntu24,
        System::LikeRocky9,
    ];

    /// Its name in cluster files.
    pub fn as_str(self) -> &'static str {
        match self {
            System::Debian12 => "debian-12",
            System::Debian13 => "debian-13",
            System::Debian14 => "debian-14",
            System::LikeUbuntu24 => "like-ubuntu-24.04",
            System::LikeRocky9 => "like-rocky-9",
        }
    }

    /// Whether its hosts have cgroup v2, even on a machine with v1.
    pub fn needs_cgroup_v2(self) -> bool {
        self == System::Debian14
    }

    /// Whether its hosts report swap, even on a machine without.
    pub fn reports_swap(self) -> bool {
        self == System::LikeUbuntu24
    }

    /// Whether its hosts resolve names as Ubuntu's do.
    pub(crate) fn has_resolved(self) -> bool {
        self == System::LikeUbuntu24
    }

    /// The Debian suite from which it is built.
    pub(crate) fn suite(self) -> &'static str {
        match self {
            System::Debian12 | System::LikeRocky9 => "bookworm",
            System::Debian13 | System::LikeUbuntu24 => "trixie",
            System::Debian14 => "forky",
        }
    }

    /// Its packages, sorted, in addition to Debian's minimal base.
    pub(crate) fn packages(self) -> Vec<&'static str> {
        let own: &[&[&str]] = match self {
            System::Debian12 | System::Debian13 | System::Debian14 => &[NETWORK_TOOLS],
            System::LikeUbuntu24 => &[NETWORK_TOOLS, &["systemd-resolved"]],
            System::LikeRocky9 => &[&["dnf", "rpm"]],
        };
        let mut all = [PACKAGES, &own.concat()].concat();
        all.sort_unstable();
        all
    }

    /// The shell script that finishes its image. It runs with the image as its root directory.
    pub(crate) fn script(self) -> &'static str {
        match self {
            System::Debian12 | System::Debian13 => "",
            System::Debian14 => include_str!("system/without-controllers.sh"),
            System::LikeUbuntu24 => include_str!("system/like-ubuntu.sh"),
            System::LikeRocky9 => include_str!("system/like-rocky.sh"),
        }
    }
}

/// An init system, SSH, tools for machines that run containers or share an address, and Python for Ansible.
const PACKAGES: &[&str] = &[
    "ca-certificates",
    "curl",
    "dbus",
    "e2fsprogs",
    "ethtool",
    "iproute2",
    "iputils-ping",
    "keepalived",
    "kmod",
    "nftables",
    "openssh-server",
    "procps",
    "python3",
    "runc",
    "sudo",
    "systemd",
    "systemd-sysv",
];

/// Programs that a minimal Rocky Linux lacks.
const NETWORK_TOOLS: &[&str] = &["conntrack", "iptables", "socat"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_is_stored_under_its_name() {
        for system in System::ALL {
            let stored = serde_json::to_value(system).expect("serialized");
            assert_eq!(stored, system.as_str());
        }
    }
}
