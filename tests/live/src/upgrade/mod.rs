//! Upgrades of Kubernetes and etcd. There is no downgrade, so each scenario has a cluster of its own.

mod containerd;
mod converted;
mod etcd;
pub mod minor;
mod next;
mod packages;
pub mod patch;
mod settings;

use crate::catalogue::{Chain, Need, PATCH_PAIR, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "upgrade",
        tier: Tier::Full,
        kubernetes: &["1.35.4", "1.36.8"],
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade",
            about: "under load: an upgrade is blocked, paused, rolled back on an add-on and a worker, and completed",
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
        name: "upgrade-settings",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-settings",
            about: "kubelets' fields, labels, taints, volumes and kube-proxy's mode change, and outlast replacements, an upgrade and a restore",
            run: settings::run,
        }],
    },
    Chain {
        name: "upgrade-two-minors",
        tier: Tier::Full,
        kubernetes: &["1.35.4", "1.36.8", "1.37.3"],
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-two-minors",
            about: "one command takes 1.35 to 1.37; under load, a node returns from etcd 3.7 to 3.6, old API servers proxy a new resource, and the last member joins again",
            run: etcd::run,
        }],
    },
    Chain {
        name: "upgrade-next",
        tier: Tier::Release,
        kubernetes: next::VERSIONS,
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-next",
            about: "1.37 becomes the release candidate of 1.38, on which nodes are replaced and a backup is restored",
            run: next::run,
        }],
    },
    Chain {
        name: "upgrade-converted",
        tier: Tier::Full,
        kubernetes: &["1.35.4", "1.36.8"],
        needs: &[],
        scenarios: &[Scenario {
            name: "upgrade-converted",
            about: "a converted cluster with a packaged kubelet is upgraded, despite kills at a sample of steps, a power loss and a lost worker",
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
            about: "official components with apt: missing packages block an upgrade, a broken containerd is rolled back, and a held one stays",
            run: packages::run,
        }],
    },
    Chain {
        name: "upgrade-containerd",
        tier: Tier::Full,
        kubernetes: &["1.35.4", "1.36.8"],
        needs: &[Need::Packaging],
        scenarios: &[Scenario {
            name: "upgrade-containerd",
            about: "Debian 12's containerd 1 becomes version 2, with a private registry, a broken package and a pin",
            run: containerd::run,
        }],
    },
    Chain {
        name: "upgrade-repository",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[Need::Packaging],
        scenarios: &[Scenario {
            name: "upgrade-repository",
            about: "a node with `source: packages` is upgraded to the version that the cluster file names",
            run: packages::from_one_repository,
        }],
    },
];
