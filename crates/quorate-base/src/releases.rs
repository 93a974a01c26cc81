//! Everything that depends on the version of Kubernetes or etcd. To support a new minor version, add it to [`MINORS`] and its sources to `bundle/`.
//!
//! Flags and feature gates that a component rejects are not listed: an upgrade asks the new program.

use std::ops::RangeInclusive;

/// A supported minor version of Kubernetes 1.
#[derive(Debug)]
pub struct Minor {
    /// 36 for Kubernetes 1.36.
    pub minor: u32,
    /// The day on which the Kubernetes project ends its support.
    pub support_ends: &'static str,
    /// kubeadm's default images, sorted by patch release.
    tags: &'static [KubeadmTags],
    /// Feature gates of kubeadm itself that the previous minor version knows, and this one rejects.
    pub removed_kubeadm_gates: &'static [&'static str],
}

/// The tags of images whose version differs from the Kubernetes version, from `cmd/kubeadm/app/constants/constants.go`. The build of a bundle compares
/// them with the source that it compiles.
#[derive(Debug, PartialEq, Eq)]
pub struct KubeadmTags {
    /// The first patch release with these tags.
    patch: u32,
    /// `PauseVersion`.
    pub pause: &'static str,
    /// `CoreDNSVersion`.
    pub coredns: &'static str,
    /// `DefaultEtcdVersion`.
    pub etcd: &'static str,
}

const fn tags(patch: u32, [pause, coredns, etcd]: [&'static str; 3]) -> KubeadmTags {
    KubeadmTags {
        patch,
        pause,
        coredns,
        etcd,
    }
}

/// The supported minor versions, sorted and without gaps.
pub const MINORS: &[Minor] = &[
    Minor {
        minor: 34,
        support_ends: "2026-10-27",
        tags: &[
            tags(0, ["3.10.1", "v1.12.1", "3.6.4-0"]),
            tags(2, ["3.10.1", "v1.12.1", "3.6.5-0"]),
        ],
        removed_kubeadm_gates: &[],
    },
    Minor {
        minor: 35,
        support_ends: "2027-02-28",
        tags: &[tags(0, ["3.10.1", "v1.13.1", "3.6.6-0"])],
        removed_kubeadm_gates: &["WaitForAllControlPlaneComponents"],
    },
    Minor {
        minor: 36,
        support_ends: "2027-06-28",
        tags: &[tags(0, ["3.10.2", "v1.14.2", "3.6.8-0"])],
        removed_kubeadm_gates: &["ControlPlaneKubeletLocalMode"],
    },
    Minor {
        minor: 37,
        support_ends: "2027-10-28",
        tags: &[tags(0, ["3.10.2", "v1.14.6", "3.7.0-0"])],
        removed_kubeadm_gates: &["NodeLocalCRISocket", "PublicKeysECDSA"],
    },
];

/// The numbers of [`MINORS`].
pub const SUPPORTED: RangeInclusive<u32> = MINORS[0].minor..=MINORS[MINORS.len() - 1].minor;

/// From this minor version on, the kubelet refuses cgroup v1 unless it is told otherwise.
pub const REFUSES_CGROUP_V1_SINCE: u32 = 35;

/// From this minor version on, the kubelet's restart delay can be configured.
pub const RESTART_PERIOD_SINCE: u32 = 35;

/// A flag that kubeadm used to give to the kubelet, and the first minor version whose kubelet rejects it.
pub const OBSOLETE_KUBELET_FLAG: (&str, u32) = ("--pod-infra-container-image=", 35);

/// The first minor version that does not support containerd 1.x.
pub const NEEDS_CONTAINERD_2_SINCE: u32 = 36;

/// From this minor version on, `--peer-ca-file` alone turns the mixed version proxy on. Earlier API servers do not start with it.
pub const PEER_PROXY_SINCE: u32 = 36;

/// The oldest patch release of each minor version of etcd from which its upgrade guide permits the next one. Older ones can bring removed members back.
pub const ETCD_UPGRADES_FROM: [[u32; 3]; 2] = [[3, 5, 32], [3, 6, 11]];

/// Official components run the second tag of etcd's image in place of the first, which is kubeadm's default and older than [`ETCD_UPGRADES_FROM`] allows
/// for the next Kubernetes version.
pub const OFFICIAL_ETCD: (&str, &str) = ("3.6.8-0", "3.6.11-0");

/// The official image of etcd with the first tag has no `etcdutl`. That with the second tag has one for the same data.
pub const ETCDUTL_FROM: (&str, &str) = ("3.6.4-0", "3.6.5-0");

/// A range of versions with a bug that affects the addition of a member.
///
/// `why` recommends the version that etcd's own guide requires before an upgrade to 3.6: earlier patch releases forget promotions, or bring removed
/// members back.
#[derive(Debug)]
pub struct KnownBad {
    /// The program.
    pub component: &'static str,
    /// The first version with the bug.
    pub first: [u32; 3],
    /// The last one.
    pub last: [u32; 3],
    /// The bug may cost data, so it affects every change. The other bugs only affect the addition of a member.
    pub data: bool,
    /// The bug and its fix, for a refusal.
    pub why: &'static str,
}

/// The first matching range counts.
pub const KNOWN_BAD: [KnownBad; 3] = [
    // etcd's CHANGELOG/README.md and postmortem of 2022: after a kill under load, committed transactions were missing on some members.
    KnownBad {
        component: "etcd",
        first: [3, 5, 0],
        last: [3, 5, 2],
        data: true,
        why: "its members may hold different data after a crash; upgrade to 3.5.32 or later first",
    },
    // etcd pull request 15096, in 3.5.7.
    KnownBad {
        component: "etcd",
        first: [3, 5, 3],
        last: [3, 5, 6],
        data: false,
        why: "it may promote a learner that never started; upgrade to 3.5.32 or later first",
    },
    // etcd issues 19557 and 20793: the promotion is not persisted, so the member is a learner again during the upgrade to 3.6.
    KnownBad {
        component: "etcd",
        first: [3, 5, 7],
        last: [3, 5, 19],
        data: false,
        why: "it forgets on disk that a learner was promoted, and the upgrade to 3.6 fails; upgrade to 3.5.32 or later first",
    },
];

/// The image tags that kubeadm of this version uses by default. `None`: its minor version is not supported.
pub fn kubeadm_tags([major, minor, patch]: [u32; 3]) -> Option<&'static KubeadmTags> {
    let known = MINORS
        .iter()
        .find(|known| (1, known.minor) == (major, minor))?;
    known.tags.iter().rfind(|tags| tags.patch <= patch)
}

/// The supported minor versions for a sentence: `1.34, 1.35 and 1.36`.
pub fn listed() -> String {
    let (first, last) = SUPPORTED.into_inner();
    let others: Vec<String> = (first..last).map(|minor| format!("1.{minor}")).collect();
    format!("{} and 1.{last}", others.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guide_has_every_minor_version() {
        let guide = include_str!("../../../docs/guide/upgrade.md");
        assert!(MINORS.iter().map(|known| known.minor).eq(SUPPORTED));
        for known in MINORS {
            let newest = kubeadm_tags([1, known.minor, u32::MAX]).unwrap();
            let etcd = newest.etcd.trim_end_matches("-0");
            let row = format!("| 1.{} | {} | {etcd} |", known.minor, known.support_ends);
            assert!(guide.contains(&row), "{row}");
        }
    }
}
