//! Reboots, settings and certificates of a running cluster.

pub mod certificates;
pub mod external_ca;
pub mod reboot;
pub mod settings;
pub mod tune;

use crate::catalogue::{Chain, DEFAULT, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "certificates",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "certificates",
            about: "certificates are renewed under a running API, and after all of them have expired",
            run: certificates::run,
        }],
    },
    Chain {
        name: "external-ca",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "external-ca",
            about: "certificates are renewed by CSR while the keys of the CAs are not on the hosts",
            run: external_ca::run,
        }],
    },
    Chain {
        name: "reboot",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "reboot",
            about: "under load: all control-plane nodes and workers reboot one after the other, a command runs on nodes, etcd is defragmented, and a worker is removed",
            run: reboot::run,
        }],
    },
    Chain {
        name: "settings",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "settings",
            about: "arguments, audit, authentication and admission: from the start, changed under load, rolled back after a typo, and on a replaced node",
            run: settings::run,
        }],
    },
    Chain {
        name: "tune",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "tune",
            about: "under load: etcd gets short timers, and a replaced node inherits them",
            run: tune::run,
        }],
    },
];
