//! Other systems than Debian 12, and another pod network than Flannel.
//!
//! Creation and conversion, pod networks and Kubernetes versions are spread over the systems. All hosts of a cluster have one system, so these
//! scenarios share no cluster.

mod cilium;
pub mod cilium_build;
mod dnf;
mod flannel;
mod hosts;
mod stock;

use quorate_local::System;

use self::cilium::Proxy;
use crate::catalogue::{Chain, DEFAULT, Need, OLDEST, PATCH_PAIR, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "stock",
        tier: Tier::Full,
        kubernetes: &[OLDEST[0], stock::NEW],
        needs: &[Need::Packaging],
        scenarios: &[
            Scenario {
                name: "stock-flannel",
                about: "Flannel uses the private interface; `status` reports another one, and `tune` corrects it",
                run: |stage| stage.shared(stock::Servers::create, stock::flannel),
            },
            Scenario {
                name: "stock-reboot",
                about: "open ports and the endpoint's name survive a boot with cloud-init",
                run: |stage| stage.shared(stock::Servers::create, stock::reboot),
            },
            Scenario {
                name: "stock-restore",
                about: "a backup is restored with containerd 2.2.1",
                run: |stage| stage.shared(stock::Servers::create, stock::restore),
            },
            Scenario {
                name: "stock-upgrade",
                about: "a minor upgrade of official components names an expired key, and renews the certificates",
                run: |stage| stage.shared(stock::Servers::create, stock::upgrade),
            },
        ],
    },
    Chain {
        name: "debian-14",
        tier: Tier::Full,
        kubernetes: &["1.37.3"],
        needs: &[],
        scenarios: &[Scenario {
            name: "debian-14",
            about: "Debian 14 with cgroup v2, Kubernetes 1.37: a new cluster, a power loss and a replacement",
            run: |stage| flannel::create(stage, System::Debian14),
        }],
    },
    Chain {
        name: "convert-debian-14",
        tier: Tier::Full,
        kubernetes: &["1.36.8"],
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-debian-14",
            about: "Debian 14 with cgroup v2, Kubernetes 1.36: a conversion under load, with sudo and host firewalls, and a power loss",
            run: |stage| flannel::convert(stage, System::Debian14),
        }],
    },
    Chain {
        name: "like-ubuntu",
        tier: Tier::Full,
        kubernetes: &["1.36.8"],
        needs: &[Need::Cilium],
        scenarios: &[Scenario {
            name: "like-ubuntu",
            about: "like Ubuntu 24.04, Cilium in place of kube-proxy: a new cluster, a power loss and a replacement; a removed worker keeps nothing of Cilium",
            run: |stage| cilium::create(stage, System::LikeUbuntu24),
        }],
    },
    Chain {
        name: "convert-debian-13",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::Cilium],
        scenarios: &[Scenario {
            name: "convert-debian-13",
            about: "Debian 13, Cilium in place of kube-proxy: a conversion with sudo once Cilium uses the endpoint, a replacement and a power loss",
            run: |stage| cilium::convert(stage, System::Debian13, Proxy::Cilium),
        }],
    },
    Chain {
        name: "convert-like-rocky",
        tier: Tier::Full,
        kubernetes: OLDEST,
        needs: &[Need::Cilium],
        scenarios: &[Scenario {
            name: "convert-like-rocky",
            about: "like Rocky Linux 9, Cilium beside kube-proxy: a conversion with sudo, a replacement and a power loss",
            run: |stage| cilium::convert(stage, System::LikeRocky9, Proxy::KubeProxy),
        }],
    },
    Chain {
        name: "dnf",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[Need::Packaging],
        scenarios: &[Scenario {
            name: "dnf",
            about: "official components on a host that behaves like Rocky Linux 9: dnf installs, holds and upgrades signed packages, and refuses unsigned and forged ones",
            run: dnf::run,
        }],
    },
];
