//! Encryption at rest, re-signed CAs, and hardening.

mod cas;
pub mod cluster;
mod controls;
pub mod encryption;
mod hardening;
pub mod keys;
pub mod metrics_server;
mod owner;
pub mod secrets;

use self::cluster::Cluster;
use crate::catalogue::{Chain, DEFAULT, Need, PATCH_PAIR, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "encryption",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[
            Scenario {
                name: "encryption-enable",
                about: "under load: 10,000 Secrets of a running cluster are encrypted, and no plaintext stays in etcd's database",
                run: |stage| stage.shared(Cluster::with_many_secrets, encryption::enable),
            },
            Scenario {
                name: "encryption-rotate",
                about: "under load: a rotation is killed in its second pass, a node is replaced, and the rotation continues",
                run: |stage| stage.shared(Cluster::with_many_secrets, encryption::rotate),
            },
            Scenario {
                name: "ca-renew",
                about: "under load: short-lived CAs are re-signed, and old certificates and kubeconfigs keep working",
                run: |stage| stage.shared(Cluster::with_many_secrets, cas::renew),
            },
            Scenario {
                name: "encryption-restore",
                about: "backups from before a rotation and from before encryption are restored, and get the current key",
                run: |stage| stage.shared(Cluster::with_many_secrets, encryption::restore),
            },
            Scenario {
                name: "ca-expired",
                about: "one command brings back a cluster whose CAs have expired",
                run: |stage| stage.shared(Cluster::with_many_secrets, cas::expired),
            },
        ],
    },
    Chain {
        name: "hardened",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[Need::MetricsServer],
        scenarios: &[
            Scenario {
                name: "hardening",
                about: "a running cluster gets twelve CIS controls",
                run: |stage| stage.shared(hardening::create, hardening::run),
            },
            Scenario {
                name: "serving-certificate",
                about: "`certs renew` replaces the serving certificate of one kubelet",
                run: |stage| stage.shared(hardening::create_hardened, hardening::renew),
            },
            Scenario {
                name: "metrics-server",
                about: "metrics-server verifies the serving certificates of all kubelets",
                run: |stage| stage.shared(hardening::create_hardened, metrics_server::run),
            },
            Scenario {
                name: "hardened-replace",
                about: "new hosts replace a control-plane node and the worker, and get the controls",
                run: |stage| stage.shared(hardening::create_hardened, hardening::replace),
            },
            Scenario {
                name: "hardened-upgrade",
                about: "controls and encryption outlast a patch upgrade",
                run: |stage| stage.shared(hardening::create_hardened, hardening::upgrade),
            },
        ],
    },
    Chain {
        name: "encryption-owner",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "encryption-take-over",
            about: "the owner's configuration for Secrets and ConfigMaps is only replaced with `--take-over`",
            run: owner::run,
        }],
    },
];
