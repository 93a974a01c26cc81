//! The Ansible collection.

mod cluster;
mod convert;
mod day2;
mod packages;
pub mod site;

use self::cluster::Cluster;
use crate::catalogue::{Chain, DEFAULT, Need, PATCH_PAIR, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "ansible-bundle",
        tier: Tier::Full,
        kubernetes: PATCH_PAIR,
        needs: &[Need::Ansible],
        scenarios: &[
            Scenario {
                name: "ansible",
                about: "the Ansible collection creates a cluster after killed plays; control-plane nodes join, but not while one is down; apply creates the same hosts",
                run: |stage| stage.shared(Cluster::prepare, site::run),
            },
            Scenario {
                name: "ansible-day2",
                about: "plays renew certificates, run a command, reboot a control-plane node, upgrade to a patch release and remove a worker",
                run: |stage| stage.shared(Cluster::prepare, day2::run),
            },
        ],
    },
    Chain {
        name: "ansible-convert",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::Ansible],
        scenarios: &[Scenario {
            name: "ansible-convert",
            about: "under load at the old address: plays convert an existing cluster half way and back, stop at a remaining client, then finish",
            run: convert::run,
        }],
    },
    Chain {
        name: "ansible-packages",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::Ansible, Need::Packaging],
        scenarios: &[Scenario {
            name: "ansible-packages",
            about: "plays create a cluster on Debian hosts from signed packages, not from forged ones, and after a power loss in apt",
            run: packages::run,
        }],
    },
];
