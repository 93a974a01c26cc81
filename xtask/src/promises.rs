//! Checks `docs/promises.md`, which lists claims with their level of proof and their tests: the levels, files and live cases have to exist.

use std::{collections::BTreeSet, fs};

use anyhow::Result;

use crate::build;

const PAGE: &str = "docs/promises.md";

/// The allowed levels of proof, in the second column.
const LEVELS: &[&str] = &["unit", "simulated", "real hosts", "not yet"];

/// Returns the names of the live cases. It reads them from the source, so that this check needs no build.
///
/// # Errors
/// If the source cannot be read.
pub fn cases_in_source() -> Result<Vec<String>> {
    let source = fs::read_to_string(build::root().join("tests/live/src/cases.rs"))?;
    Ok(source
        .lines()
        .filter_map(|line| {
            let name = line.trim().strip_prefix("name: \"")?.strip_suffix("\",")?;
            Some(name.to_owned())
        })
        .collect())
}

/// Returns everything that is wrong with the page.
///
/// # Errors
/// If the page cannot be read.
pub fn findings() -> Result<Vec<String>> {
    let page = fs::read_to_string(build::root().join(PAGE))?;
    let there = |path: &str| build::root().join(path).exists();
    Ok(check(&page, &cases_in_source()?, there))
}

fn check(page: &str, cases: &[String], there: impl Fn(&str) -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    let cases: BTreeSet<&str> = cases.iter().map(String::as_str).collect();
    let mut claimed = BTreeSet::new();
    for line in page.lines().filter(|line| line.starts_with("| ")) {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [claim, level, proof] = cells[..] else {
            continue;
        };
        if claim == "claim" {
            continue;
        }
        if !LEVELS.contains(&level) {
            findings.push(format!(
                "{PAGE}: `{claim}` has the level `{level}`; levels are: {}",
                LEVELS.join(", ")
            ));
        }
        for case in named_cases(proof) {
            if cases.contains(case) {
                claimed.insert(case);
            } else {
                findings.push(format!(
                    "{PAGE}: `{claim}` is proven by live case `{case}`, and there is none"
                ));
            }
        }
        // All other code in the column is a path in the repository, or a command.
        for path in quoted(proof).filter(|text| text.contains('/') && !text.contains(' ')) {
            if !there(path) {
                findings.push(format!(
                    "{PAGE}: `{claim}` names `{path}`, which is not there"
                ));
            }
        }
    }
    for case in cases.difference(&claimed) {
        findings.push(format!("{PAGE}: no claim is proven by live case `{case}`"));
    }
    findings
}

/// The names of the cases in "live case `a`" and "live cases `a`, `b`".
fn named_cases(line: &str) -> BTreeSet<&str> {
    let mut named = BTreeSet::new();
    for rest in line.split("live case").skip(1) {
        let mut rest = rest.trim_start_matches('s').trim_start();
        while let Some(text) = rest.strip_prefix('`')
            && let Some((case, more)) = text.split_once('`')
        {
            named.insert(case);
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
        let there = |path: &str| path == "crates/x/tests";
        let found = check(&page, &["a".to_owned(), "b".to_owned()], there);
        for word in expected {
            assert!(found.iter().any(|f| f.contains(word)), "{word}: {found:#?}");
        }
        assert_eq!(found.len(), expected.len(), "{found:#?}");
    }

    #[test]
    fn claims_name_what_is_there() {
        finds(
            "| works | real hosts | live cases `a`, `b` |\n| x | unit | `crates/x/tests` |\n",
            &[],
        );
        finds(
            "| works | proven | live cases `a` and `c`; `crates/y` |\n",
            &[
                "the level `proven`",
                "live case `c`, and there is none",
                "no claim is proven by live case `b`",
                "`crates/y`",
            ],
        );
    }
}
