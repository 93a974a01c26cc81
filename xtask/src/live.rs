//! The interface of the program in `tests/live`: its chains of scenarios, and the results that it prints.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::{durations::Durations, suite::Tier};

/// Scenarios that share a cluster, as `quorate-live list` prints them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Chain {
    pub name: String,
    pub tier: Tier,
    /// The Kubernetes versions that it uses. It finds later bundles beside the first.
    pub kubernetes: Vec<String>,
    pub needs: Vec<Need>,
    pub scenarios: Vec<Scenario>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Scenario {
    pub name: String,
    pub about: String,
}

/// See `tests/live/src/catalogue.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Need {
    Ansible,
    Packaging,
    Terraform,
    Cilium,
    MetricsServer,
    Guest,
    Kernel,
    S3,
    FirstRelease,
    SecondRelease,
    LastRelease,
    OldPrograms,
    Operator,
}

impl Chain {
    /// The name of a scenario in the tables of durations and runs. `None`: that of the chain's own work.
    pub fn key(&self, scenario: Option<&str>) -> String {
        match scenario {
            Some(scenario) => format!("live/{}/{scenario}", self.name),
            None => format!("live/{}", self.name),
        }
    }

    /// How long its scenarios take, with the creation and removal of their cluster.
    ///
    /// # Errors
    /// If a duration is missing.
    pub fn expected(&self, durations: &Durations) -> Result<Duration> {
        let scenarios = self.scenarios.iter().map(|one| Some(one.name.as_str()));
        let all = scenarios.chain([None]);
        all.map(|scenario| durations.of(&self.key(scenario))).sum()
    }

    #[cfg(test)]
    pub fn example(name: &str, scenarios: &[&str]) -> Self {
        let scenario = |name: &&str| Scenario {
            name: (*name).to_owned(),
            about: String::new(),
        };
        Self {
            name: name.to_owned(),
            tier: Tier::Full,
            kubernetes: Vec::new(),
            needs: Vec::new(),
            scenarios: scenarios.iter().map(scenario).collect(),
        }
    }
}

/// Returns all chains of the program.
///
/// # Errors
/// If the program cannot be started, or its output is not a list of chains.
pub fn chains(program: &Path) -> Result<Vec<Chain>> {
    let output = Command::new(program)
        .arg("list")
        .output()
        .with_context(|| format!("failed to start {}", program.display()))?;
    ensure!(
        output.status.success(),
        "the live tests cannot be listed:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).context("unexpected list of live tests")
}

/// The result of a scenario.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Outcome {
    /// `None`: of the checks and the cleanup after the last scenario.
    pub scenario: Option<String>,
    pub passed: usize,
    pub failed: usize,
    pub took_s: u64,
    /// The failed checks, each with the lines that explain it. The log itself is lost with the machine of a CI run.
    #[serde(skip)]
    pub failures: Vec<String>,
}

/// Reads the log of `quorate-live run` for these scenarios. The last outcome is that of the cleanup.
///
/// If the program ended without a report, the scenario that it was in has failed, and so has the cleanup.
pub fn outcomes(log: &str, scenarios: &[Scenario]) -> Vec<Outcome> {
    let mut outcomes: Vec<Outcome> = Vec::new();
    let mut lines = Vec::new();
    for line in log.lines().filter(|line| !line.is_empty()) {
        let result = line.split_once(" s  RESULT ");
        match result.and_then(|(_, json)| serde_json::from_str(json).ok()) {
            Some(outcome) => outcomes.push(Outcome {
                failures: failed_checks(&std::mem::take(&mut lines)),
                ..outcome
            }),
            None => lines.push(line),
        }
    }
    if outcomes.last().is_some_and(|last| last.scenario.is_none()) {
        return outcomes;
    }
    let end = lines[lines.len().saturating_sub(DETAILS_MAX)..].join("\n");
    let unreported = |scenario| Outcome {
        scenario,
        failed: 1,
        failures: vec![format!("the program ended without a result:\n{end}")],
        ..Outcome::default()
    };
    if outcomes.iter().all(|outcome| outcome.failed == 0)
        && let Some(running) = scenarios.get(outcomes.len())
    {
        outcomes.push(unreported(Some(running.name.clone())));
    }
    outcomes.push(unreported(None));
    outcomes
}

/// The most lines that are repeated after a failed check.
const DETAILS_MAX: usize = 20;

fn failed_checks(lines: &[&str]) -> Vec<String> {
    let is_failed = |line: &str| line.contains(" s  FAILED  ");
    lines
        .chunk_by(|_, next| !is_failed(next) && !next.contains(" s  ok  "))
        .filter(|check| is_failed(check[0]))
        .map(|check| check[..check.len().min(1 + DETAILS_MAX)].join("\n"))
        .map(|check| check.trim().to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(scenario: &str, failed: usize) -> String {
        format!(
            " 9.0 s  RESULT {{\"scenario\":{scenario},\"passed\":1,\"failed\":{failed},\"took_s\":9}}\n"
        )
    }

    /// The name and the number of failed checks of each outcome.
    fn read(log: &str) -> Vec<String> {
        let outcomes = outcomes(log, &Chain::example("chain", &["a", "b", "c"]).scenarios);
        let shown =
            |one: &Outcome| format!("{} {}", one.scenario.as_deref().unwrap_or("-"), one.failed);
        outcomes.iter().map(shown).collect()
    }

    #[test]
    fn a_failed_check_belongs_to_its_scenario() {
        let checks =
            " 1.0 s  ok      a\nnoise\n 2.0 s  FAILED  b\n\nrefused: why\n 3.0 s  ok      c\n";
        let log = result("\"a\"", 0) + checks + &result("\"b\"", 1) + &result("null", 0);
        assert_eq!(read(&log), ["a 0", "b 1", "- 0"]);
        let failures = outcomes(&log, &[]).into_iter().map(|one| one.failures);
        assert_eq!(
            Vec::from_iter(failures),
            [vec![], vec!["2.0 s  FAILED  b\nrefused: why"], vec![]]
        );
    }

    #[test]
    fn a_crash_fails_the_running_scenario_and_the_cleanup() {
        assert_eq!(read("error: there is no bundle\n"), ["a 1", "- 1"]);
        assert_eq!(read(&result("\"a\"", 0)), ["a 0", "b 1", "- 1"]);
        assert_eq!(read(&result("\"a\"", 2)), ["a 2", "- 1"]);
    }
}
