//! Backups, restores and recoveries.

pub mod archives;
pub mod continuity;
pub mod copies;
pub mod encrypted;
pub mod five;
pub mod offsite;
pub mod restore;

use crate::catalogue::{Chain, DEFAULT, Need, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "offsite",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::S3],
        scenarios: &[Scenario {
            name: "offsite",
            about: "a new cluster uploads scheduled backups with a write-only key, and is restored from the bucket; backups that are killed or lack a quorum; S3 is a stand-in",
            run: offsite::run,
        }],
    },
    Chain {
        name: "disaster",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "disaster",
            about: "the guide to backups, and full disks; a restore and a recovery are killed in each phase and continued; all nodes are lost and restored",
            run: restore::disaster,
        }],
    },
    Chain {
        name: "restore-encrypted",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "restore-encrypted",
            about: "with encryption at rest, audit and admission, all control-plane nodes are lost and restored from one archive, then one is replaced",
            run: encrypted::run,
        }],
    },
    Chain {
        name: "restore-killed",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "restore-killed",
            about: "a restore and a recovery on new hosts are killed at every step and continued",
            run: restore::killed,
        }],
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
