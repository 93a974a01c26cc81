//! All live tests: chains of scenarios, by subject. Start at [`chains`].

use serde::Serialize;

use crate::{
    ansible, aws, backup, bench, convert, create, drill, harness::stage::Stage, health, kernel,
    lifecycle, maintenance, membership, monitor, old, release, security, systems, upgrade,
};

/// The Kubernetes version of the manual.
pub const DEFAULT: &[&str] = &["1.35.4"];

/// The oldest supported version. Tests get it prebuilt, as they do [`PATCH_PAIR`].
pub const OLDEST: &[&str] = &[PATCH_PAIR[0]];

/// A version, and a later patch release of it.
pub const PATCH_PAIR: &[&str] = &["1.34.0", "1.34.3"];

/// Scenarios that run one after the other, on the same cluster if they use [`Stage::shared`].
#[derive(Serialize)]
pub struct Chain {
    pub name: &'static str,
    pub tier: Tier,
    /// The Kubernetes version to start with, and those to upgrade to.
    pub kubernetes: &'static [&'static str],
    pub needs: &'static [Need],
    pub scenarios: &'static [Scenario],
}

/// When a chain runs.
#[derive(Clone, Copy, Serialize)]
pub enum Tier {
    /// In CI.
    Main,
    /// With `--full`.
    Full,
    /// With `--release`.
    Release,
    /// In `cargo xtask bench`.
    Bench,
}

/// A test. It passes after any of the scenarios before it in its chain, and also alone.
#[derive(Serialize)]
pub struct Scenario {
    pub name: &'static str,
    pub about: &'static str,
    #[serde(skip)]
    pub run: fn(&mut Stage) -> anyhow::Result<()>,
}

/// What xtask has to provide for a chain.
#[derive(Serialize)]
pub enum Need {
    Ansible,
    /// The programs that make packages and their repositories.
    Packaging,
    /// Terraform, its AWS provider and moto.
    Terraform,
    /// Cilium's images, which take longer to build than their chains to run.
    Cilium,
    /// The image of metrics-server.
    MetricsServer,
    /// QEMU.
    Guest,
    /// User-Mode Linux, and xtask's own program.
    Kernel,
    /// moto, as a stand-in for S3.
    S3,
    /// The binary of the first release.
    FirstRelease,
    /// The binary of the second release.
    SecondRelease,
    /// The binary of the last release.
    LastRelease,
    /// Kubernetes before 1.34 from conda-forge, and etcd 3.5.
    OldPrograms,
    /// The build without the parts that need Linux.
    Operator,
}

/// All chains.
pub fn chains() -> impl Iterator<Item = &'static Chain> {
    [
        lifecycle::CHAINS,
        convert::CHAINS,
        create::CHAINS,
        membership::CHAINS,
        maintenance::CHAINS,
        security::CHAINS,
        health::CHAINS,
        monitor::CHAINS,
        drill::CHAINS,
        upgrade::CHAINS,
        old::CHAINS,
        backup::CHAINS,
        systems::CHAINS,
        kernel::CHAINS,
        ansible::CHAINS,
        aws::CHAINS,
        release::CHAINS,
        bench::CHAINS,
    ]
    .into_iter()
    .flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// `--only` takes the name of a chain or of a scenario.
    #[test]
    fn each_name_has_one_meaning() {
        let mut seen = BTreeSet::new();
        for chain in chains() {
            let mut names: Vec<&str> = chain.scenarios.iter().map(|one| one.name).collect();
            assert!(!names.is_empty(), "{}", chain.name);
            if names != [chain.name] {
                names.push(chain.name);
            }
            for name in names {
                assert!(seen.insert(name), "{name}");
            }
        }
    }

    #[test]
    fn the_table_of_durations_has_every_chain_and_scenario() {
        let table = include_str!("../../durations.tsv");
        let rows = table.lines().filter_map(|row| row.split('\t').next());
        let listed: BTreeSet<String> = rows
            .filter_map(|name| Some(name.strip_prefix("live/")?.to_owned()))
            .collect();
        let mut names = BTreeSet::new();
        for chain in chains().filter(|chain| !matches!(chain.tier, Tier::Bench)) {
            let scenarios = chain.scenarios.iter();
            names.extend(scenarios.map(|one| format!("{}/{}", chain.name, one.name)));
            names.insert(chain.name.to_owned());
        }
        let wrong: Vec<_> = names.symmetric_difference(&listed).collect();
        assert!(wrong.is_empty(), "tests/durations.tsv differs: {wrong:?}");
    }
}
