//! The main flows on one cluster, from its creation to its recovery. CI runs them.

mod backups;
pub mod cluster;
mod dead_node;
mod newcomer;
mod operator;
mod upgrade;

use self::cluster::Cluster;
use crate::catalogue::{Chain, Need, PATCH_PAIR, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "lifecycle",
        tier: Tier::Main,
        kubernetes: PATCH_PAIR,
        needs: &[Need::Packaging],
        scenarios: &[
            Scenario {
                name: "newcomer",
                about: "the packaged program creates a cluster on three hosts over SSH, from official components",
                run: |stage| stage.shared(Cluster::create, newcomer::run),
            },
            Scenario {
                name: "drill",
                about: "a drill over SSH: the node with the shared address no longer hears the others",
                run: |stage| stage.shared(Cluster::create, dead_node::drill),
            },
            Scenario {
                name: "dead-node",
                about: "under load: the holder of the shared address loses power, and a new host replaces it",
                run: |stage| stage.shared(Cluster::create, dead_node::run),
            },
            Scenario {
                name: "backup",
                about: "under load: a manual backup, and a scheduled one with its copies",
                run: |stage| stage.shared(Cluster::create, backups::take),
            },
            Scenario {
                name: "patch-upgrade",
                about: "under load: a patch release from the package repository",
                run: |stage| stage.shared(Cluster::create, upgrade::run),
            },
            Scenario {
                name: "restore",
                about: "a backup from under load is restored, with every write that precedes it",
                run: |stage| stage.shared(Cluster::create, backups::restore),
            },
            Scenario {
                name: "recover",
                about: "two of three control-plane nodes are lost, and the cluster is recovered on new hosts",
                run: |stage| stage.shared(Cluster::create, backups::recover),
            },
        ],
    },
    Chain {
        name: "operator",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[Need::Packaging, Need::Operator],
        scenarios: &[
            Scenario {
                name: "operator-commands",
                about: "the build for other systems creates a cluster with its pinned programs, changes it with `apply --all`, and explains what needs Linux",
                run: |stage| stage.shared(operator::create, operator::run),
            },
            Scenario {
                name: "operator-backup",
                about: "that build takes and verifies backups",
                run: |stage| stage.shared(operator::create, backups::take),
            },
            Scenario {
                name: "operator-drill",
                about: "that build runs a drill",
                run: |stage| stage.shared(operator::create, dead_node::drill),
            },
        ],
    },
];
