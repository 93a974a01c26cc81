//! How long each part of the tests takes. `tests/durations.tsv` has the figures that shards and time limits are computed from. Each run records its own
//! below the target directory, and `cargo xtask durations` copies those into that file.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, Result, bail};

use crate::build;

const COMMITTED: &str = "tests/durations.tsv";

/// Durations by name, without builds. The names are those of checks, `live/CHAIN` for a shared cluster's creation and cleanup, and
/// `live/CHAIN/SCENARIO`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Durations(BTreeMap<String, Row>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Row {
    took_s: u64,
    is_measured: bool,
}

impl Durations {
    /// Reads the repository's table.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn committed() -> Result<Self> {
        Self::read(&build::root().join(COMMITTED))
    }

    /// The duration with this name.
    ///
    /// # Errors
    /// If there is none.
    pub fn of(&self, name: &str) -> Result<Duration> {
        let row = self.0.get(name);
        let row = row.with_context(|| format!("{COMMITTED} lacks `{name}`: add an estimate"))?;
        Ok(Duration::from_secs(row.took_s))
    }

    /// A file that does not exist is empty.
    fn read(file: &Path) -> Result<Self> {
        let table = match fs::read_to_string(file) {
            Ok(text) => Self::parse(&text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.into()),
        };
        table.with_context(|| format!("failed to read {}", file.display()))
    }

    /// Parses lines with a name, seconds, and `measured` or `estimated`.
    pub fn parse(text: &str) -> Result<Self> {
        let mut rows = BTreeMap::new();
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [name, took_s, source @ ("measured" | "estimated")] = words[..] else {
                bail!("expected a name, seconds, and `measured` or `estimated`: `{line}`");
            };
            let row = Row {
                took_s: took_s.parse().with_context(|| format!("in `{line}`"))?,
                is_measured: source == "measured",
            };
            rows.insert(name.to_owned(), row);
        }
        Ok(Self(rows))
    }

    fn write(&self, file: &Path) -> Result<()> {
        let mut text = String::new();
        for (name, row) in &self.0 {
            let source = if row.is_measured {
                "measured"
            } else {
                "estimated"
            };
            writeln!(text, "{name}\t{}\t{source}", row.took_s)?;
        }
        fs::write(file, text).with_context(|| format!("failed to write {}", file.display()))
    }

    /// Takes the newer figures of its own names, and returns their number.
    fn update(&mut self, newer: &Self) -> usize {
        let mut count = 0;
        for (name, row) in &mut self.0 {
            if let Some(newer) = newer.0.get(name) {
                *row = *newer;
                count += 1;
            }
        }
        count
    }
}

fn recorded() -> PathBuf {
    build::target_directory().join("xtask/durations.tsv")
}

/// Records how long something took that passed.
///
/// # Errors
/// If the file cannot be read or written.
pub fn record(name: &str, took: Duration) -> Result<()> {
    let mut all = Durations::read(&recorded())?;
    let row = Row {
        took_s: took.as_secs(),
        is_measured: true,
    };
    all.0.insert(name.to_owned(), row);
    all.write(&recorded())
}

/// Runs `cargo xtask durations`.
///
/// # Errors
/// If a file cannot be read or written.
pub fn run() -> Result<ExitCode> {
    let mut all = Durations::committed()?;
    let count = all.update(&Durations::read(&recorded())?);
    all.write(&build::root().join(COMMITTED))?;
    let estimated = all.0.values().filter(|row| !row.is_measured).count();
    eprintln!("{COMMITTED}: {count} figures are from runs here, {estimated} are still estimates");
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurements_replace_only_known_names() {
        let parse = |text| Durations::parse(text).unwrap();
        let mut table = parse("a\t10\testimated\r\n\nb 20 estimated\n");
        assert_eq!(table.update(&parse("a 7 measured\nrenamed 3 measured")), 1);
        assert_eq!(table, parse("a 7 measured\nb 20 estimated"));
        assert_eq!(table.of("a").unwrap(), Duration::from_secs(7));
        assert!(table.of("renamed").is_err());
        for wrong in ["a 7", "a 7 guessed", "a seven measured"] {
            assert!(Durations::parse(wrong).is_err(), "{wrong}");
        }
    }
}
