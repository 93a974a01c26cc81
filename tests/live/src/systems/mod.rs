//! Other systems than Debian 12, and another pod network than Flannel.

pub mod cilium;
pub mod cilium_build;
pub mod distributions;
pub mod dnf;

use quorate_local::System;

use self::cilium::Proxy;
use crate::catalogue::{Chain, DEFAULT, Need, PATCH_PAIR, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "cilium",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "cilium",
            about: "Cilium from its chart replaces kube-proxy in a new cluster; a control-plane node is replaced, and a removed worker keeps nothing of Cilium",
            run: |stage| cilium::create(stage, Proxy::Cilium),
        }],
    },
    Chain {
        name: "convert-cilium",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-cilium",
            about: "a cluster with Cilium and without kube-proxy is converted once Cilium uses the endpoint",
            run: |stage| cilium::convert(stage, Proxy::Cilium),
        }],
    },
    Chain {
        name: "cilium-kube-proxy",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "cilium-kube-proxy",
            about: "as `cilium`, beside kube-proxy",
            run: |stage| cilium::create(stage, Proxy::KubeProxy),
        }],
    },
    Chain {
        name: "convert-cilium-kube-proxy",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-cilium-kube-proxy",
            about: "a cluster with Cilium and kube-proxy is converted",
            run: |stage| cilium::convert(stage, Proxy::KubeProxy),
        }],
    },
    Chain {
        name: "debian-13",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "debian-13",
            about: "on Debian 13: bring-up, a power loss and a replacement",
            run: |stage| distributions::create(stage, System::Debian13),
        }],
    },
    Chain {
        name: "convert-debian-13",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-debian-13",
            about: "on Debian 13: a conversion with sudo and host firewalls, and a power loss",
            run: |stage| distributions::convert(stage, System::Debian13),
        }],
    },
    Chain {
        name: "debian-14",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "debian-14",
            about: "on Debian 14 with cgroup v2: bring-up, a power loss and a replacement",
            run: |stage| distributions::create(stage, System::Debian14),
        }],
    },
    Chain {
        name: "convert-debian-14",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-debian-14",
            about: "on Debian 14 with cgroup v2: a conversion with sudo and host firewalls, and a power loss",
            run: |stage| distributions::convert(stage, System::Debian14),
        }],
    },
    Chain {
        name: "like-ubuntu",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "like-ubuntu",
            about: "on hosts like Ubuntu 24.04: bring-up, a power loss and a replacement",
            run: |stage| distributions::create(stage, System::LikeUbuntu24),
        }],
    },
    Chain {
        name: "convert-like-ubuntu",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-like-ubuntu",
            about: "on hosts like Ubuntu 24.04: a conversion with sudo and host firewalls, and a power loss",
            run: |stage| distributions::convert(stage, System::LikeUbuntu24),
        }],
    },
    Chain {
        name: "like-rocky",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "like-rocky",
            about: "on hosts like Rocky Linux 9: bring-up, a power loss and a replacement",
            run: |stage| distributions::create(stage, System::LikeRocky9),
        }],
    },
    Chain {
        name: "convert-like-rocky",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "convert-like-rocky",
            about: "on hosts like Rocky Linux 9: a conversion with sudo and host firewalls, and a power loss",
            run: |stage| distributions::convert(stage, System::LikeRocky9),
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
