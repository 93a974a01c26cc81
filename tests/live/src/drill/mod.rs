//! `quorate drill` on a cluster that is not disposable. [`local`] runs in a chain of [`crate::create`].

mod cluster;
mod flaws;
pub mod local;
mod reverts;
mod suite;

use anyhow::Result;
use serde_json::Value;

use self::cluster::Cluster;
use crate::{
    catalogue::{Chain, DEFAULT, Scenario, Tier},
    harness::stage::Stage,
};

/// Holds on a host without a fault's unit, rules, mount or stopped process.
const IS_CLEAN: &str = "! { systemctl list-units --all; nft list tables; mount; ps -eo stat=; } | grep -E 'quorate-drill|full-disk|^T[sl<N]*$'";

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "drill-ssh",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[
            Scenario {
                name: "drill-suite",
                about: "the default cluster passes the standard suite over SSH, with reports in three formats",
                run: |stage| stage.shared(Cluster::create, suite::run),
            },
            Scenario {
                name: "drill-reboot",
                about: "a forced reboot, which is refused for a node that would not come back",
                run: |stage| stage.shared(Cluster::create, suite::reboot),
            },
            Scenario {
                name: "drill-reverts",
                about: "a fault ends after Ctrl-C, a killed operator, a cut network and a reboot",
                run: |stage| stage.shared(Cluster::create, reverts::run),
            },
            Scenario {
                name: "drill-flaws",
                about: "drills fail: a port check, an endpoint of one node, DNS on one node, a lost write, a damaged backup",
                run: |stage| stage.shared(Cluster::create, flaws::run),
            },
        ],
    },
    Chain {
        name: "drill-adopted",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "drill-adopted",
            about: "drills on a cluster of kubeadm that Quorate has never changed, behind its owner's load balancer",
            run: suite::adopted,
        }],
    },
];

/// Runs one drill, which has to pass with every objective measured, and returns its report.
pub fn passes(stage: &mut Stage, arguments: &[&str]) -> Result<Value> {
    let output =
        stage.succeed(&[&["drill", "run", "--report", "drill.json"], arguments].concat())?;
    stage.say(&String::from_utf8_lossy(&output.stdout));
    let report: Value =
        serde_json::from_slice(&std::fs::read(stage.directory.join("drill.json"))?)?;
    let objectives = &report["objectives"];
    stage.check(
        "the drill had writes, and started a pod unless it stopped the cluster",
        report["acknowledgedWrites"].as_u64() > Some(50)
            && objectives["newPod"].is_null() == objectives["writeGap"]["limitMs"].is_null(),
    );
    Ok(report)
}

/// Like [`passes`], with objectives for a busy machine. A lasting outage still misses them.
pub fn passes_loosely(stage: &mut Stage, file: &str, arguments: &[&str]) -> Result<()> {
    let objectives = "\ndrill: { newConnectionGap: 30s, openConnectionGap: 30s, writeGap: 30s, dnsGap: 30s, newPod: 2m }\n";
    std::fs::write(
        stage.directory.join("drill.yaml"),
        std::fs::read_to_string(file)? + objectives,
    )?;
    passes(stage, &[arguments, &["-f", "drill.yaml"]].concat()).map(drop)
}
