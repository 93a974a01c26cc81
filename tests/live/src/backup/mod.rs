//! Backups, restores and recoveries.

pub mod archives;
mod bad_day;
mod cluster;
pub mod continuity;
pub mod copies;
mod disaster;
pub mod encrypted;
mod etcd;
mod five;
mod killed;
mod offsite;
pub mod restore;
mod single;

use self::{cluster::Cluster, single::Single};
use crate::catalogue::{Chain, DEFAULT, Need, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "backups",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::S3],
        // `disaster` is the first one that changes the names of nodes, and the last one leaves no quorum.
        scenarios: &[
            Scenario {
                name: "backup-guide",
                about: "the guide to backups; stock tools open a backup, and a node without `ctr` takes one",
                run: |stage| stage.shared(Cluster::create, archives::guide),
            },
            Scenario {
                name: "backup-schedule",
                about: "scheduled backups write metrics, take turns without copies, and fail cleanly on a full disk or a kill",
                run: |stage| stage.shared(Cluster::create, archives::scheduled),
            },
            Scenario {
                name: "offsite",
                about: "nodes upload scheduled backups with a write-only key, and the cluster is restored from the bucket; S3 is a stand-in",
                run: |stage| stage.shared(Cluster::create, offsite::run),
            },
            Scenario {
                name: "etcd-commands",
                about: "`quorate etcd` shows the members, takes a snapshot and compacts the history",
                run: |stage| stage.shared(Cluster::create, etcd::run),
            },
            Scenario {
                name: "restore-killed",
                about: "a restore is killed in each phase and continued, and a node loses power meanwhile",
                run: |stage| stage.shared(Cluster::create, killed::restore),
            },
            Scenario {
                name: "disaster",
                about: "all nodes are lost, and one archive restores them with encryption at rest, audit and admission; then one is replaced",
                run: |stage| stage.shared(Cluster::create, disaster::run),
            },
            Scenario {
                name: "recover-killed",
                about: "a recovery on a reinstalled and a new host is killed in each phase and continued",
                run: |stage| stage.shared(Cluster::create, killed::recover),
            },
            Scenario {
                name: "backup-without-quorum",
                about: "a node without a quorum saves its data, and reports a failure",
                run: |stage| stage.shared(Cluster::create, archives::without_quorum),
            },
        ],
    },
    Chain {
        name: "bad-day",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::S3],
        scenarios: &[Scenario {
            name: "bad-day",
            about: "from new machines: a converted, encrypted cluster is recovered after a power failure, and then restored from its bucket",
            run: bad_day::run,
        }],
    },
    Chain {
        name: "restore-single",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[
            Scenario {
                name: "restore-alarms",
                about: "a corrupt member takes no backup, and the restore of a full one accepts writes",
                run: |stage| stage.shared(Single::create, single::alarms),
            },
            Scenario {
                name: "restore-external-ca",
                about: "a new host is restored through signing requests, with a cluster file from the archive",
                run: |stage| stage.shared(Single::create, single::external_ca),
            },
            Scenario {
                name: "backup-without-configuration",
                about: "a backup succeeds although kubeadm's configuration cannot be read",
                run: |stage| stage.shared(Single::create, single::without_configuration),
            },
        ],
    },
    Chain {
        name: "recover-five",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "recover-five",
            about: "three of five control-plane nodes are lost, and the cluster is recovered from the other two; an old member returns",
            run: five::run,
        }],
    },
];
