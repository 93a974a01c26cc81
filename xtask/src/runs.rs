//! Records which checks and scenarios passed on which commit, in the target directory. With `--resume`, those that passed on the current commit are skipped.
//! Start at [`Runs::open`].

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use crate::build;

/// A run in which a test passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The day, in UTC: `2026-05-14`.
    pub date: String,
    /// The full hash of the tested commit.
    pub commit: String,
    /// The number of passed checks.
    pub checks: usize,
}

/// The last successful run of every test, and the current commit.
#[derive(Debug)]
pub struct Runs {
    file: PathBuf,
    commit: Option<String>,
    green: BTreeMap<String, Run>,
}

impl Runs {
    /// Reads the results of earlier runs. An unreadable file counts as empty, and all tests run again.
    ///
    /// # Errors
    /// If git fails.
    pub fn open() -> Result<Self> {
        let file = build::target_directory().join("xtask/runs.json");
        let green = read(&file);
        Ok(Self {
            commit: tested_commit()?,
            file,
            green,
        })
    }

    /// The tested commit. `None`: there are uncommitted changes, so results cannot be assigned to a commit.
    pub fn commit(&self) -> Option<&str> {
        self.commit.as_deref()
    }

    /// A number that is the same for all runs on a commit, and differs between commits. 0 with uncommitted changes.
    pub fn seed(&self) -> u64 {
        let start = self.commit.as_ref().and_then(|commit| commit.get(..6));
        start.map_or(0, |start| u64::from_str_radix(start, 16).unwrap_or(0))
    }

    /// The successful run of a test on the current commit, if there is one.
    pub fn passed(&self, test: &str) -> Option<&Run> {
        let commit = self.commit.as_ref()?;
        self.green.get(test).filter(|run| run.commit == *commit)
    }

    /// Records the result of a test. This happens after each test, because a run of hours may be interrupted.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn record(&mut self, test: &str, counts: (usize, usize)) -> Result<()> {
        let Some(commit) = &self.commit else {
            return Ok(());
        };
        match counts {
            (checks @ 1.., 0) => {
                let run = Run {
                    date: today()?,
                    commit: commit.clone(),
                    checks,
                };
                self.green.insert(test.to_owned(), run);
            }
            // The test failed now, so its earlier success does not count any more.
            _ if self.passed(test).is_some() => {
                self.green.remove(test);
            }
            _ => return Ok(()),
        }
        write(&self.file, &self.green)
    }
}

fn read(file: &Path) -> BTreeMap<String, Run> {
    fs::read_to_string(file)
        .ok()
        .and_then(|text| serde_json::from_str(&text).ok())
        .unwrap_or_default()
}

fn write(file: &Path, green: &BTreeMap<String, Run>) -> Result<()> {
    let failed = || format!("failed to write {}", file.display());
    let new = file.with_extension("new");
    let text = serde_json::to_string_pretty(green).expect("runs are plain data");
    fs::write(&new, text).with_context(failed)?;
    fs::rename(&new, file).with_context(failed)
}

/// The hash of HEAD. `None`: there are uncommitted changes.
fn tested_commit() -> Result<Option<String>> {
    let changed = git(&["status", "--porcelain"])?;
    if changed.is_empty() {
        Ok(Some(git(&["rev-parse", "HEAD"])?))
    } else {
        Ok(None)
    }
}

fn git(arguments: &[&str]) -> Result<String> {
    said(
        Command::new("git")
            .current_dir(build::root())
            .args(arguments),
    )
}

fn today() -> Result<String> {
    said(Command::new("date").args(["-u", "+%Y-%m-%d"]))
}

fn said(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("failed to start {command:?}"))?;
    if !output.status.success() {
        bail!(
            "{command:?} failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_green_run_on_this_commit_counts() {
        let file = std::env::temp_dir().join(format!("xtask-runs-{}.json", std::process::id()));
        let mut runs = Runs {
            file: file.clone(),
            commit: Some("one".into()),
            green: BTreeMap::new(),
        };
        runs.record("a", (3, 0)).unwrap();
        runs.record("b", (3, 1)).unwrap();
        runs.record("c", (0, 0)).unwrap();
        let known = |runs: &Runs| ["a", "b", "c"].map(|test| runs.passed(test).is_some());
        assert_eq!(known(&runs), [true, false, false]);

        let mut again = Runs {
            green: read(&file),
            ..runs
        };
        assert_eq!(again.passed("a").map(|run| run.checks), Some(3));
        again.commit = Some("two".into());
        assert_eq!(known(&again), [false; 3], "another commit");
        again.commit = None;
        again.record("a", (0, 1)).unwrap();
        assert_eq!(known(&again), [false; 3], "files differ from the commit");
        again.commit = Some("one".into());
        assert_eq!(known(&again), [true, false, false]);
        again.record("a", (2, 1)).unwrap();
        assert_eq!(known(&again), [false; 3], "it failed since");
        fs::remove_file(&file).unwrap();
    }
}
