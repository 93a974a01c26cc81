//! Reboots, settings and certificates of a running cluster.

pub mod certificates;
mod cluster;
pub mod external_ca;
mod reboot;
mod remove_worker;
pub mod settings;
pub mod tune;

use self::cluster::Cluster;
use crate::catalogue::{Chain, DEFAULT, Scenario, Tier};

/// The order matters. `settings` leaves short etcd timers, `remove-worker` leaves no worker, and no node can join after `external-ca`.
pub const CHAINS: &[Chain] = &[Chain {
    name: "maintenance",
    tier: Tier::Full,
    kubernetes: DEFAULT,
    needs: &[],
    scenarios: &[
        Scenario {
            name: "certificates",
            about: "certificates are renewed under a running API, and after all of them have expired",
            run: |stage| stage.shared(Cluster::create, certificates::run),
        },
        Scenario {
            name: "reboot",
            about: "under load: etcd is defragmented, and nodes without their sandbox image reboot; then a command runs on nodes, and etcd runs out of space",
            run: |stage| stage.shared(Cluster::create, reboot::run),
        },
        Scenario {
            name: "settings",
            about: "arguments, audit, authentication and admission from the start; changed under load with the timers, rolled back after a typo, and on a replaced node",
            run: |stage| stage.shared(Cluster::create, settings::run),
        },
        Scenario {
            name: "remove-worker",
            about: "a worker is drained, reset and removed",
            run: |stage| stage.shared(Cluster::create, remove_worker::run),
        },
        Scenario {
            name: "external-ca",
            about: "certificates are renewed by CSR while the keys of the CAs are not on the hosts",
            run: |stage| stage.shared(Cluster::create, external_ca::run),
        },
    ],
}];
