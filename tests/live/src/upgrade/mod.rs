//! Upgrades of Kubernetes and etcd.

pub mod converted;
pub mod etcd;
pub mod minor;
pub mod packages;
pub mod patch;

use crate::catalogue::{Chain, Need, PATCH_PAIR, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "upgrade",
        tier: Tier::Full,
        kubernetes: &["1.35.4", "1.36.8"],
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade",
            about: "under load: an upgrade is blocked, paused, rolled back on a control-plane node, an add-on and a worker, and completed",
            run: minor::run,
        }],
    },
    Chain {
        name: "upgrade-patch",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-patch",
            about: "under load: a patch upgrade and a reboot of all nodes, without a failed request on an established connection",
            run: patch::run,
        }],
    },
    Chain {
        name: "upgrade-existing",
        tier: Tier::Full,
        kubernetes: &["1.35.4", "1.36.8"],
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-existing",
            about: "a cluster of kubeadm with official image names and a packaged kubelet is upgraded, with a power loss in the middle",
            run: minor::existing,
        }],
    },
    Chain {
        name: "upgrade-1.37",
        tier: Tier::Full,
        kubernetes: &["1.36.8", "1.37.3"],
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-1.37",
            about: "under load: 1.36 becomes 1.37 and etcd 3.6 becomes 3.7, old API servers proxy a new resource, the last member joins again; then a backup",
            run: etcd::run,
        }],
    },
    Chain {
        name: "upgrade-two-minors",
        tier: Tier::Full,
        kubernetes: &["1.35.4", "1.36.8", "1.37.3"],
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-two-minors",
            about: "one command takes 1.35 to 1.37; a node fails and returns from etcd 3.7 to 3.6, and the same command continues",
            run: etcd::two_minors,
        }],
    },
    Chain {
        name: "upgrade-converted",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-converted",
            about: "a converted cluster is upgraded by runs that are each killed at the next step; a worker is lost in the middle",
            run: converted::run,
        }],
    },
    Chain {
        name: "upgrade-packages",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[Need::Packaging],
        scenarios: &[Scenario {
            name: "upgrade-packages",
            about: "under load at a shared address: official components are upgraded, once the repository has the new packages",
            run: packages::run,
        }],
    },
    Chain {
        name: "upgrade-repository",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[Need::Packaging],
        scenarios: &[Scenario {
            name: "upgrade-repository",
            about: "one control-plane node and a worker with `source: packages` are upgraded to the version that the cluster file names",
            run: packages::from_one_repository,
        }],
    },
];
