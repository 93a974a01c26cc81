//! The benchmarks of `cargo xtask bench`. They report times, and also check that the measured operations succeed.

pub mod convert;
pub mod encryption;
pub mod memory;
pub mod orchestrate;
pub mod replace;
pub mod snapshot;
pub mod status;
pub mod upgrade;

use anyhow::{Context, Result};

use crate::catalogue::{Chain, DEFAULT, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "bench-replace",
        tier: Tier::Bench,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-replace",
            about: "a dead control-plane node replaced by hand, with kubeadm, and by Quorate, in turn",
            run: replace::run,
        }],
    },
    Chain {
        name: "bench-failover",
        tier: Tier::Bench,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-failover",
            about: "leaders lose power, with default and with tuned timers",
            run: crate::maintenance::tune::bench,
        }],
    },
    Chain {
        name: "bench-orchestrate",
        tier: Tier::Bench,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-orchestrate",
            about: "three control-plane nodes by quorate apply and by plays, with Ansible's connections and with Mitogen's",
            run: orchestrate::run,
        }],
    },
    Chain {
        name: "bench-convert",
        tier: Tier::Bench,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-convert",
            about: "a single control-plane node becomes three under load: gaps, failed requests, and what each stage took",
            run: convert::run,
        }],
    },
    Chain {
        name: "bench-snapshot",
        tier: Tier::Bench,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-snapshot",
            about: "backups, restores, a recovery and defragmentation, beside etcdctl and etcdutl",
            run: snapshot::run,
        }],
    },
    Chain {
        name: "bench-memory",
        tier: Tier::Bench,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-memory",
            about: "the memory of a backup and a restore, for databases of several sizes",
            run: memory::run,
        }],
    },
    Chain {
        name: "bench-status",
        tier: Tier::Bench,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-status",
            about: "`status` and `check` on a healthy cluster, beside the `status` of the last release",
            run: status::run,
        }],
    },
    Chain {
        name: "bench-upgrade",
        tier: Tier::Bench,
        kubernetes: &[DEFAULT[0], upgrade::NEW],
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-upgrade",
            about: "a patch upgrade of three control-plane nodes under load, by Quorate and by hand with kubeadm",
            run: upgrade::run,
        }],
    },
    Chain {
        name: "bench-encryption",
        tier: Tier::Bench,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bench-encryption",
            about: "10,000 Secrets are rewritten with a new key, by Quorate and with kubectl",
            run: encryption::run,
        }],
    },
];

/// The number of repetitions from `cargo xtask bench`, or the given default.
pub fn rounds(otherwise: usize) -> Result<usize> {
    match std::env::var("QUORATE_ROUNDS") {
        Ok(text) => text.parse().context("QUORATE_ROUNDS is a number"),
        Err(_) => Ok(otherwise),
    }
}
