//! Chooses live cases and runs them. The program in `tests/live` contains them. Each case has a time budget.

use std::{
    fmt,
    path::{Path, PathBuf},
    process::Command,
    str::FromStr,
    time::Duration,
};

use anyhow::{Context, Result, bail};

use crate::progress::Progress;

/// The case that begins with the last release.
const EARLIER: &str = "earlier-release";

/// Where it finds that release's binary. A person may set it; otherwise it is built.
const EARLIER_BINARY: &str = "QUORATE_EARLIER_BINARY";

/// A case as `quorate-live list` prints it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// Its name.
    pub name: String,
    /// Whether only `--full` runs it.
    pub full: bool,
    /// The expected time on a machine with two cores.
    pub budget: Duration,
    /// The Kubernetes versions that it uses, with spaces between them. It finds later bundles beside the first.
    pub kubernetes: String,
    /// What it tests.
    pub about: String,
}

impl Case {
    fn needs_last_release(&self) -> bool {
        self.name == EARLIER && std::env::var_os(EARLIER_BINARY).is_none()
    }
}

/// How many steps the cases have, with the builds that only they need.
pub fn steps(cases: &[Case]) -> usize {
    let builds = cases.iter().filter(|case| case.needs_last_release());
    cases.len() + builds.count()
}

/// Returns all cases of the program.
///
/// # Errors
/// If the program cannot be started, or its output is not a list of cases.
pub fn cases(program: &Path) -> Result<Vec<Case>> {
    let output = Command::new(program)
        .arg("list")
        .output()
        .with_context(|| format!("failed to start {}", program.display()))?;
    if !output.status.success() {
        bail!(
            "the live cases cannot be listed:\n{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| {
            let mut fields = line.split('\t');
            let mut next = || {
                fields
                    .next()
                    .with_context(|| format!("unexpected line `{line}`"))
            };
            Ok(Case {
                name: next()?.to_owned(),
                full: next()? == "full",
                budget: Duration::from_secs(next()?.parse()?),
                kubernetes: match next()? {
                    "-" => crate::build::KUBERNETES,
                    version => version,
                }
                .to_owned(),
                about: next()?.to_owned(),
            })
        })
        .collect()
}

/// Returns the cases of a tier, or the one with the given name.
///
/// # Errors
/// If no case has that name.
pub fn choose(all: &[Case], full: bool, only: Option<&str>) -> Result<Vec<Case>> {
    match only {
        None => Ok(all
            .iter()
            .filter(|case| full || !case.full)
            .cloned()
            .collect()),
        Some(name) => match all.iter().find(|case| case.name == name) {
            Some(case) => Ok(vec![case.clone()]),
            None => {
                bail!("no live case is called `{name}`; `cargo xtask test --only list` shows them")
            }
        },
    }
}

/// One of several parts of the cases, such as `2/4`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The number of this part, from 1.
    pub number: usize,
    /// The number of parts.
    pub of: usize,
}

impl Shard {
    /// All cases in one part.
    pub const WHOLE: Self = Self { number: 1, of: 1 };

    /// Returns the cases of this part, in their original order. The parts take about equally long and only depend on the list of cases: starting with
    /// the longest case, each one is added to the shortest part.
    pub fn of(self, cases: &[Case]) -> Vec<Case> {
        let mut longest: Vec<&Case> = cases.iter().collect();
        longest.sort_by(|a, b| b.budget.cmp(&a.budget).then(a.name.cmp(&b.name)));
        let mut parts = vec![(Duration::ZERO, Vec::new()); self.of];
        for case in longest {
            let least = parts
                .iter_mut()
                .min_by_key(|(sum, _)| *sum)
                .expect("there is at least one part");
            least.0 += case.budget;
            least.1.push(case);
        }
        let own = &parts[self.number - 1].1;
        cases
            .iter()
            .filter(|case| own.contains(case))
            .cloned()
            .collect()
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text
            .split_once('/')
            .and_then(|(number, of)| Some((number.parse().ok()?, of.parse().ok()?)));
        match parsed {
            Some((number, of)) if (1..=of).contains(&number) => Ok(Self { number, of }),
            _ => Err("expected a shard and the number of shards, like 2/4".into()),
        }
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.of)
    }
}

/// The result of a case.
pub struct Outcome {
    /// The numbers of passed and failed checks.
    pub counts: (usize, usize),
    /// The failed checks, as the case printed them.
    pub failures: Vec<String>,
}

/// Runs one case.
///
/// # Errors
/// If its log cannot be written or read.
pub fn run(
    progress: &mut Progress,
    program: &Path,
    case: &Case,
    quorate: &Path,
    bundle: &Path,
    environment: &[(&'static str, PathBuf)],
) -> Result<Outcome> {
    let title = format!("Live: {}", case.name);
    let mut command = Command::new(program);
    command
        .arg(&case.name)
        .current_dir(crate::build::root())
        .env("QUORATE_BINARY", quorate)
        .env("QUORATE_BUNDLE", bundle)
        .envs(environment.iter().map(|(name, value)| (name, value)));
    if case.needs_last_release() {
        command.env(EARLIER_BINARY, crate::build::last_release(progress)?);
    }
    let outcome = progress.run_within(&title, &mut command, case.budget * 2);
    let log = crate::progress::log_path(&title)?;
    let text = std::fs::read_to_string(&log)
        .with_context(|| format!("failed to read {}", log.display()))?;
    let mut failures: Vec<String> = failed_checks(&text)
        .iter()
        .map(|check| format!("{title}: {check}"))
        .collect();
    if let Err(error) = &outcome {
        failures.push(format!("{title}: {error:#}"));
    }
    for what in &failures {
        eprintln!("    {what}");
    }
    let counts = text.lines().rev().find_map(|line| {
        let (passed, failed) = line.strip_suffix(" failed")?.split_once(" passed, ")?;
        Some((passed.parse().ok()?, failed.parse().ok()?))
    });
    let counts = match (counts, outcome) {
        (Some(counts), Ok(())) => counts,
        (Some((passed, failed)), Err(_)) => (passed, std::cmp::max(failed, 1)),
        (None, _) => (0, 1),
    };
    Ok(Outcome { counts, failures })
}

/// Each failed check with the lines that explain it. The log itself is lost with the machine of a CI run.
fn failed_checks(log: &str) -> Vec<String> {
    const DETAILS_MAX: usize = 12;
    let is_check = |line: &str| line.contains("FAILED") || line.contains(" s  ok  ");
    let lines: Vec<&str> = log.lines().filter(|line| !line.is_empty()).collect();
    lines
        .chunk_by(|_, next| !is_check(next))
        .filter(|check| check[0].contains("FAILED"))
        .map(|check| check[..check.len().min(1 + DETAILS_MAX)].join("\n"))
        .map(|check| check.trim().to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_check_comes_with_its_details() {
        let log =
            " 1.0 s  ok      a\nnoise\n 2.0 s  FAILED  b\n\nrefused: why\n 3.0 s  ok      c\n";
        assert_eq!(failed_checks(log), ["2.0 s  FAILED  b\nrefused: why"]);
    }

    fn case(name: &str, minutes: u64) -> Case {
        Case {
            name: name.into(),
            full: true,
            budget: Duration::from_secs(60 * minutes),
            kubernetes: crate::build::KUBERNETES.into(),
            about: String::new(),
        }
    }

    #[test]
    fn shards_are_all_cases_once_and_about_equally_long() {
        let cases: Vec<Case> = [("a", 9), ("b", 1), ("c", 5), ("d", 4), ("e", 1), ("f", 7)]
            .map(|(name, minutes)| case(name, minutes))
            .into();
        for of in 1..8 {
            let parts: Vec<Vec<Case>> = (1..=of)
                .map(|number| Shard { number, of }.of(&cases))
                .collect();
            let mut names: Vec<String> = parts
                .iter()
                .flatten()
                .map(|case| case.name.clone())
                .collect();
            names.sort();
            assert_eq!(names, ["a", "b", "c", "d", "e", "f"], "{of} parts");
        }
        let sums: Vec<u64> = (1..=3)
            .map(|number| {
                let part = Shard { number, of: 3 }.of(&cases);
                part.iter().map(|case| case.budget.as_secs() / 60).sum()
            })
            .collect();
        assert_eq!(sums, [9, 9, 9]);
    }

    #[test]
    fn shards_by_name() {
        assert_eq!("2/4".parse(), Ok(Shard { number: 2, of: 4 }));
        for wrong in ["0/4", "5/4", "2", "2/", "a/b", "1/0"] {
            assert!(wrong.parse::<Shard>().is_err(), "{wrong}");
        }
    }
}
