//! Checks `docs/contributing/claims.md`, which lists claims with their level of proof: each names a test that runs.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;

use crate::build;

const PAGE: &str = "docs/contributing/claims.md";

const PROVEN: &str = "proven";
const NOT_YET: &str = "not yet";

/// The allowed levels of proof, in the second column.
const LEVELS: &[&str] = &["unit", "simulated", PROVEN, NOT_YET];

/// Returns the names of the live scenarios, without benchmarks. It reads them from the source, so that this check needs no build. A scenario
/// that the catalogue does not list is dead code for the compiler.
///
/// # Errors
/// If the source cannot be read.
pub fn scenarios_in_source(files: &[PathBuf]) -> Result<Vec<String>> {
    let has_tests = |file: &&PathBuf| {
        file.starts_with("tests/live/src") && !file.starts_with("tests/live/src/bench")
    };
    let mut names = Vec::new();
    for file in files.iter().filter(has_tests) {
        let mut source = fs::read_to_string(build::root().join(file))?;
        source.retain(|letter| !letter.is_whitespace());
        let after = source.split("Scenario{name:\"").skip(1);
        names.extend(after.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
    }
    Ok(names)
}

/// Returns everything that is wrong with the page.
///
/// # Errors
/// If the page cannot be read.
pub fn findings(files: &[PathBuf]) -> Result<Vec<String>> {
    let page = fs::read_to_string(build::root().join(PAGE))?;
    let has_tests = |path: &str| {
        let mut inside = files.iter().filter(|file| file.starts_with(path));
        inside.any(|file| is_test(file))
    };
    Ok(check(&page, &scenarios_in_source(files)?, has_tests))
}

/// Whether a file has tests, or is in a folder of tests.
fn is_test(file: &Path) -> bool {
    let marks = ["#[test]", "#[tokio::test"];
    let has_mark = |text: String| marks.iter().any(|mark| text.contains(mark));
    file.iter().any(|part| part == "tests")
        || fs::read_to_string(build::root().join(file)).is_ok_and(has_mark)
}

fn check(page: &str, scenarios: &[String], has_tests: impl Fn(&str) -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    let scenarios: BTreeSet<&str> = scenarios.iter().map(String::as_str).collect();
    let mut claimed = BTreeSet::new();
    for line in page.lines().filter(|line| line.starts_with("| ")) {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [claim, level, proof] = cells[..] else {
            continue;
        };
        if claim == "claim" {
            continue;
        }
        let mut find = |what: String| findings.push(format!("{PAGE}: `{claim}` {what}"));
        if !LEVELS.contains(&level) {
            find(format!(
                "has the level `{level}`; levels are: {}",
                LEVELS.join(", ")
            ));
        }
        let named = named_scenarios(proof);
        for name in named.difference(&scenarios) {
            find(format!("names the scenario `{name}`, and there is none"));
        }
        // All other code in the column is a path in the repository, or a command.
        let paths: Vec<&str> = quoted(proof)
            .filter(|text| text.contains('/') && !text.contains(' '))
            .collect();
        for path in paths.iter().filter(|path| !has_tests(path)) {
            find(format!("names `{path}`, which has no tests"));
        }
        let is_live = !named.is_empty()
            || proof.contains("every chain")
            || paths.iter().any(|path| path.contains("tests/live"));
        if level == PROVEN && !is_live {
            find("names no test on real hosts".to_owned());
        } else if level != NOT_YET && !is_live && paths.is_empty() {
            find("names no test".to_owned());
        }
        claimed.extend(named);
    }
    for name in scenarios.difference(&claimed) {
        findings.push(format!("{PAGE}: no claim names the scenario `{name}`"));
    }
    findings
}

/// The names in "scenario `a`" and "scenarios `a`, `b`".
fn named_scenarios(line: &str) -> BTreeSet<&str> {
    let mut named = BTreeSet::new();
    for rest in line.split("scenario").skip(1) {
        let mut rest = rest.trim_start_matches('s').trim_start();
        while let Some(text) = rest.strip_prefix('`')
            && let Some((name, more)) = text.split_once('`')
        {
            named.insert(name);
            rest = more
                .trim_start_matches(',')
                .trim_start()
                .trim_start_matches("and ")
                .trim_start();
        }
    }
    named
}

fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn finds(claims: &str, expected: &[&str]) {
        let page = format!("# P\n\n| claim | level | proof |\n|---|---|---|\n{claims}\nAfter.\n");
        let has_tests = |path: &str| path == "crates/x/tests";
        let found = check(&page, &["a".to_owned(), "b".to_owned()], has_tests);
        for word in expected {
            assert!(found.iter().any(|f| f.contains(word)), "{word}: {found:#?}");
        }
        assert_eq!(found.len(), expected.len(), "{found:#?}");
    }

    #[test]
    fn claims_name_what_is_there() {
        finds(
            "| works | proven | scenarios `a`, `b` |\n| x | unit | `crates/x/tests` |\n| y | not yet | |\n",
            &[],
        );
        finds(
            "| works | certain | scenarios `a` and `c`; `crates/y` |\n",
            &[
                "the level `certain`",
                "scenario `c`, and there is none",
                "no claim names the scenario `b`",
                "`crates/y`",
            ],
        );
    }

    #[test]
    fn a_claim_needs_a_test_of_its_level() {
        finds(
            "| w | proven | scenarios `a`, `b` |\n| x | proven | `crates/x/tests` |\n| y | unit | obvious |\n",
            &["`x` names no test on real hosts", "`y` names no test"],
        );
    }
}
