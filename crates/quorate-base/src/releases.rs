//! Everything that depends on the version of Kubernetes or etcd. To support a new minor version, add it to [`MINORS`] and its sources to `bundle/`.
//!
//! Flags and feature gates that a component rejects are not listed: an upgrade asks the new program.

use std::ops::RangeInclusive;

/// A minor version of Kubernetes 1.
#[derive(Debug)]
pub struct Minor {
    /// 36 for Kubernetes 1.36.
    pub minor: u32,
    /// The day on which the Kubernetes project ends its support.
    pub support_ends: &'static str,
    /// The patch release through which an upgrade with official components passes.
    pub via_patch: u32,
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

/// The known minor versions, sorted and without gaps.
pub const MINORS: &[Minor] = &[
    Minor {
        minor: 29,
        support_ends: "2025-02-28",
        via_patch: 14,
        tags: &[
            tags(0, ["3.9", "v1.11.1", "3.5.10-0"]),
            tags(3, ["3.9", "v1.11.1", "3.5.12-0"]),
            tags(9, ["3.9", "v1.11.1", "3.5.15-0"]),
            tags(11, ["3.9", "v1.11.1", "3.5.16-0"]),
        ],
        removed_kubeadm_gates: &[],
    },
    Minor {
        minor: 30,
        support_ends: "2025-07-15",
        via_patch: 14,
        tags: &[
            tags(0, ["3.9", "v1.11.1", "3.5.12-0"]),
            tags(5, ["3.9", "v1.11.3", "3.5.15-0"]),
        ],
        removed_kubeadm_gates: &[],
    },
    Minor {
        minor: 31,
        support_ends: "2025-11-11",
        via_patch: 14,
        tags: &[
            tags(0, ["3.10", "v1.11.1", "3.5.15-0"]),
            tags(1, ["3.10", "v1.11.3", "3.5.15-0"]),
            tags(14, ["3.10", "v1.11.3", "3.5.24-0"]),
        ],
        removed_kubeadm_gates: &[],
    },
    Minor {
        minor: 32,
        support_ends: "2026-02-28",
        via_patch: 13,
        tags: &[
            tags(0, ["3.10", "v1.11.3", "3.5.16-0"]),
            tags(10, ["3.10", "v1.11.3", "3.5.24-0"]),
        ],
        removed_kubeadm_gates: &[],
    },
    Minor {
        minor: 33,
        support_ends: "2026-06-28",
        via_patch: 13,
        tags: &[
            tags(0, ["3.10", "v1.12.0", "3.5.21-0"]),
            tags(6, ["3.10", "v1.12.0", "3.5.24-0"]),
        ],
        removed_kubeadm_gates: &[],
    },
    Minor {
        minor: 34,
        support_ends: "2026-10-27",
        via_patch: 4,
        tags: &[
            tags(0, ["3.10.1", "v1.12.1", "3.6.4-0"]),
            tags(2, ["3.10.1", "v1.12.1", "3.6.5-0"]),
        ],
        removed_kubeadm_gates: &[],
    },
    Minor {
        minor: 35,
        support_ends: "2027-02-28",
        via_patch: 12,
        tags: &[tags(0, ["3.10.1", "v1.13.1", "3.6.6-0"])],
        removed_kubeadm_gates: &["WaitForAllControlPlaneComponents"],
    },
    Minor {
        minor: 36,
        support_ends: "2027-06-28",
        via_patch: 8,
        tags: &[tags(0, ["3.10.2", "v1.14.2", "3.6.8-0"])],
        removed_kubeadm_gates: &["ControlPlaneKubeletLocalMode"],
    },
    Minor {
        minor: 37,
        support_ends: "2027-10-28",
        via_patch: 3,
        tags: &[tags(0, ["3.10.2", "v1.14.6", "3.7.0-0"])],
        removed_kubeadm_gates: &["NodeLocalCRISocket", "PublicKeysECDSA"],
    },
    // From the source of v1.38.0-rc.0. The end of its support follows from the project's yearly schedule.
    Minor {
        minor: 38,
        support_ends: "2028-02-28",
        via_patch: 0,
        tags: &[tags(0, ["3.10.2", "v1.15.0", "3.7.3-0"])],
        removed_kubeadm_gates: &[],
    },
];

/// The numbers of [`MINORS`]: what an existing cluster may run.
pub const KNOWN: RangeInclusive<u32> = MINORS[0].minor..=MINORS[MINORS.len() - 1].minor;

/// What a new cluster may run.
pub const SUPPORTED: RangeInclusive<u32> = 34..=*KNOWN.end();

/// From this minor version on, kubeadm reads `v1beta4`.
pub const V1BETA4_SINCE: u32 = 31;

/// From this minor version on, joins of control-plane nodes are tested.
pub const JOINS_SINCE: u32 = 31;

/// From this minor version on, `kubeadm upgrade apply` has phases.
pub const UPGRADE_PHASES_SINCE: u32 = 32;

/// Pod networks by the end of their image's path. Each release has the newest minor version of Kubernetes that its project tests, and also covers
/// later releases that are not listed. Flannel names no versions, and only uses stable APIs.
pub const POD_NETWORKS: [(&str, &[TestedRelease]); 3] = [
    (
        "calico/node",
        &[
            ((3, 28), 30),
            ((3, 29), 31),
            ((3, 31), 34),
            ((3, 32), 36),
            ((3, 33), 37),
        ],
    ),
    (
        "cilium",
        &[
            ((1, 15), 29),
            ((1, 16), 30),
            ((1, 17), 32),
            ((1, 18), 33),
            ((1, 19), 35),
            ((1, 20), 36),
        ],
    ),
    ("flannel", &[((0, 0), *KNOWN.end())]),
];

/// The major and minor version of a pod network, and a minor version of Kubernetes.
pub type TestedRelease = ((u32, u32), u32);

/// From this minor version on, kube-proxy has the mode nftables without a feature gate.
pub const NFTABLES_SINCE: u32 = 31;

/// The minor version that deprecates kube-proxy's mode IPVS.
pub const IPVS_DEPRECATED_SINCE: u32 = 35;

/// From this minor version on, the kubelet refuses cgroup v1 unless it is told otherwise.
pub const REFUSES_CGROUP_V1_SINCE: u32 = 35;

/// From this minor version on, the kubelet's restart delay can be configured.
pub const RESTART_PERIOD_SINCE: u32 = 35;

/// A flag that kubeadm used to give to the kubelet, and the first minor version whose kubelet rejects it.
pub const OBSOLETE_KUBELET_FLAG: (&str, u32) = ("--pod-infra-container-image=", 35);

/// The first minor version that does not support containerd 1.x.
pub const NEEDS_CONTAINERD_2_SINCE: u32 = 36;

/// The first minor version whose kubelet ignores static pods that name objects of the API.
pub const STATIC_PODS_STAND_ALONE_SINCE: u32 = 34;

/// The first minor version that mounts all volumes with an SELinux label, instead of labelling their files.
pub const SELINUX_MOUNT_SINCE: u32 = 37;

/// The first minor version whose kubelet does not start if its subordinate IDs include 2^32 - 1.
pub const CHECKS_SUBORDINATE_IDS_SINCE: u32 = 38;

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

/// The versions of etcd that do not store the promotion of a learner where 3.6 reads it. Later ones correct that when they start.
pub const FORGETS_PROMOTIONS: RangeInclusive<[u32; 3]> = [3, 5, 7]..=[3, 5, 19];

/// The first matching range counts.
pub const KNOWN_BAD: [KnownBad; 3] = [
    // etcd's CHANGELOG/README.md and postmortem of 2022: after a kill under load, committed transactions were missing on some members.
    KnownBad {
        component: "etcd",
        first: [3, 5, 0],
        last: [3, 5, 2],
        data: true,
        why: "its members may hold different data after a crash; run `quorate etcd upgrade` first",
    },
    // etcd pull request 15096, in 3.5.7.
    KnownBad {
        component: "etcd",
        first: [3, 5, 3],
        last: [3, 5, 6],
        data: false,
        why: "it may promote a learner that never started; run `quorate etcd upgrade` first",
    },
    // etcd issues 19557 and 20793: the promotion is not persisted, so the member is a learner again during the upgrade to 3.6.
    KnownBad {
        component: "etcd",
        first: *FORGETS_PROMOTIONS.start(),
        last: *FORGETS_PROMOTIONS.end(),
        data: false,
        why: "it forgets on disk that a learner was promoted, and the upgrade to 3.6 fails; run `quorate etcd upgrade` first",
    },
];

/// The facts about the minor version of this release.
pub fn minor_of([major, minor, _]: [u32; 3]) -> Option<&'static Minor> {
    MINORS
        .iter()
        .find(|known| (1, known.minor) == (major, minor))
}

/// The image tags that kubeadm of this version uses by default. `None`: its minor version is not known.
pub fn kubeadm_tags(version: [u32; 3]) -> Option<&'static KubeadmTags> {
    minor_of(version)?
        .tags
        .iter()
        .rfind(|tags| tags.patch <= version[2])
}

/// The warning about a version after [`KNOWN`].
pub fn unknown(version: impl std::fmt::Display) -> String {
    format!(
        "Kubernetes {version} is newer than this Quorate knows, so only some commands work: see `quorate explain unknown-version`"
    )
}

/// Minor versions for a sentence: `1.34 to 1.36`.
pub fn listed(minors: RangeInclusive<u32>) -> String {
    format!("1.{} to 1.{}", minors.start(), minors.end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guide_has_every_minor_version() {
        let guide = include_str!("../../../docs/guide/upgrade.md");
        assert!(MINORS.iter().map(|known| known.minor).eq(KNOWN));
        for known in MINORS {
            let newest = kubeadm_tags([1, known.minor, u32::MAX]).unwrap();
            let etcd = newest.etcd.trim_end_matches("-0");
            let row = format!("| 1.{} | {} | {etcd} |", known.minor, known.support_ends);
            assert!(guide.contains(&row), "{row}");
        }
    }
}
