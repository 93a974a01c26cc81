//! Checks the code blocks of the documentation. In README and guide, the fence of each block names the test that runs its commands or uses its file,
//! see `tests/live/src/harness/blocks.rs`. No test runs the blocks of other pages, and their fences give the reason. Start at [`findings`].

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;

use crate::{build, claims};

/// Programs whose commands belong into `console` blocks.
const PROGRAMS: &[&str] = &[
    "$",
    "ansible-galaxy",
    "ansible-playbook",
    "aws",
    "cargo",
    "kubectl",
    "quorate",
    "terraform",
    "tofu",
];

/// Languages of files that people write.
const FILES: &[&str] = &["hcl", "ini", "json", "toml", "yaml"];

/// Words that a reason has at least.
const REASON_WORDS: usize = 3;

/// Who may run a block.
struct Runners {
    /// Names of live scenarios.
    scenarios: Vec<String>,
    /// Lines of `.ci/run`.
    ci: Vec<String>,
    /// Names of stories in `terraform/tests/against_moto.py`.
    stories: Vec<String>,
    /// Whether the collection's tests run blocks of the guide.
    play: bool,
}

/// Finds blocks in README and guide that no test runs, blocks on other pages without a reason for that, and blocks that are not in the file that they
/// quote.
///
/// # Errors
/// If a page cannot be read.
pub fn findings(files: &[PathBuf]) -> Result<Vec<String>> {
    let root = build::root();
    let runners = Runners::look(files)?;
    let mut findings = Vec::new();
    let pages = files
        .iter()
        .filter(|path| path.extension().is_some_and(|it| it == "md"));
    for path in pages {
        let is_run = path == Path::new("README.md") || path.starts_with("docs/guide");
        if !is_run
            && path.parent() != Some(Path::new("docs"))
            && path != Path::new("CONTRIBUTING.md")
        {
            continue;
        }
        let page = fs::read_to_string(root.join(path))?;
        for (number, fence, lines) in blocks(&page) {
            let Some(whole) = words(fence).find_map(|word| word.strip_prefix("part-of=")) else {
                continue;
            };
            let text = fs::read_to_string(root.join(whole)).unwrap_or_default();
            if !is_part(&lines, &text) {
                findings.push(format!(
                    "{}:{number}: this is not in {whole}",
                    path.display()
                ));
            }
        }
        if !is_run {
            findings.extend(unread(&page).map(|number| {
                format!(
                    "{}:{number}: no test reads this page: add `not-run=WHY` to the code fence",
                    path.display()
                )
            }));
            continue;
        }
        for (number, fence, lines) in blocks(&page) {
            let what = runners.finding(fence, &lines);
            findings.extend(what.map(|what| format!("{}:{number}: {what}", path.display())));
        }
    }
    Ok(findings)
}

/// Line numbers of `console` blocks without a reason why no test runs them.
fn unread(page: &str) -> impl Iterator<Item = usize> {
    blocks(page)
        .into_iter()
        .filter(|(_, fence, _)| {
            fence.starts_with("console") && !words(fence).any(|word| word.starts_with("not-run="))
        })
        .map(|(number, ..)| number)
}

impl Runners {
    fn look(files: &[PathBuf]) -> Result<Self> {
        let read = |path: &str| fs::read_to_string(build::root().join(path));
        let ci = read(".ci/run")?;
        let stories = read("terraform/tests/against_moto.py")?;
        Ok(Self {
            scenarios: claims::scenarios_in_source(files)?,
            ci: ci
                .lines()
                .map(|line| line.trim_start_matches("exec ").to_owned())
                .collect(),
            stories: stories
                .lines()
                .filter_map(|line| {
                    line.strip_prefix("    shown(run, folder, \"")?
                        .strip_suffix("\")")
                })
                .map(str::to_owned)
                .collect(),
            play: read("ansible/tests/unit/test_pages.py").is_ok(),
        })
    }

    /// What is wrong with who runs a block, or takes it.
    fn finding(&self, fence: &str, lines: &[&str]) -> Option<String> {
        let language = fence.split(' ').next().unwrap_or_default();
        let by: Vec<&str> = words(fence)
            .filter(|word| !word.starts_with("file="))
            .collect();
        let is_file = words(fence).any(|word| word.starts_with("file="));
        match language {
            "sh" | "bash" | "shell" => {
                Some("commands are shown in `console` blocks, so that they can be run".into())
            }
            "text" | "" => lines
                .iter()
                .filter_map(|line| line.split_whitespace().next())
                .find(|program| PROGRAMS.contains(program))
                .map(|program| format!("`{program}` is a command: show it in a `console` block, so that it is run")),
            "console" => match by[..] {
                ["ci"] => commands(lines)
                    .find(|command| !self.ci.iter().any(|line| line == command))
                    .map(|command| format!("`.ci/run` does not run `{command}`")),
                [one] => self.unknown(one),
                _ => Some("no test runs this block: add `process`, `ci`, `live=SCENARIO`, `terraform=STORY`, `play` or `not-run=WHY` to its code fence".into()),
            },
            _ if FILES.contains(&language) => match by[..] {
                [one] if one.starts_with("part-of=") && !is_file => None,
                [one] if is_file => self.unknown(one),
                _ => Some("no test uses this file: name the test and the file, as in `live=SCENARIO file=NAME`, or `part-of=PATH`".into()),
            },
            _ => None,
        }
    }

    /// What is wrong with one who is named.
    fn unknown(&self, who: &str) -> Option<String> {
        let (kind, name) = who.split_once('=').unwrap_or((who, ""));
        let known = |names: &[String]| names.iter().any(|known| known == name);
        match kind {
            "process" => None,
            "play" if self.play => None,
            "live" if known(&self.scenarios) => None,
            "live" => Some(format!("no live scenario is called `{name}`")),
            "terraform" if known(&self.stories) => None,
            "terraform" => Some(format!("`terraform/tests` show no story `{name}`")),
            "not-run"
                if name.split('-').filter(|word| !word.is_empty()).count() >= REASON_WORDS =>
            {
                None
            }
            "not-run" => Some(
                "give the reason why no test can run it, as in `not-run=needs-machines-of-AWS-itself`".into(),
            ),
            _ => Some(format!("unknown runner `{who}`")),
        }
    }
}

/// All blocks: the line number and text of the fence, and the lines of the block.
fn blocks(page: &str) -> Vec<(usize, &str, Vec<&str>)> {
    let mut found = Vec::new();
    let mut lines = (1..).zip(page.lines().map(str::trim));
    while let Some((number, line)) = lines.next() {
        let Some(fence) = line.strip_prefix("```") else {
            continue;
        };
        let inside = lines.by_ref().map(|(_, line)| line);
        found.push((
            number,
            fence,
            inside.take_while(|line| *line != "```").collect(),
        ));
    }
    found
}

/// What a fence says after the language.
fn words(fence: &str) -> impl Iterator<Item = &str> {
    fence.split(' ').skip(1).filter(|word| !word.is_empty())
}

fn commands<'a>(lines: &[&'a str]) -> impl Iterator<Item = &'a str> {
    lines.iter().filter_map(|line| line.strip_prefix("$ "))
}

/// Whether a file has these lines one after another, but for indentation and comments.
fn is_part(lines: &[&str], whole: &str) -> bool {
    let said = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let lines: Vec<&str> = lines.iter().copied().filter(said).collect();
    let whole: Vec<&str> = whole.lines().map(str::trim).filter(said).collect();
    !lines.is_empty() && whole.windows(lines.len()).any(|window| window == lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runners() -> Runners {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Runners {
            scenarios: names(&["up"]),
            ci: names(&["ci"]),
            stories: names(&["new"]),
            play: true,
        }
    }

    #[test]
    fn a_block_that_nobody_runs_is_found() {
        let page = "```console\n$ a\n```\n\n```console live=up\n$ b\n```\n```console live=down\n$ b\n```\n\
                    ```yaml\nc: 1\n```\n```console ci\n$ ci\n$ more\n```\n```console process\n$ d\n```\n```sh\nx\n```\n";
        let found: Vec<usize> = blocks(page)
            .into_iter()
            .filter(|(_, fence, lines)| runners().finding(fence, lines).is_some())
            .map(|(number, _, _)| number)
            .collect();
        assert_eq!(found, [1, 8, 11, 14, 21]);
    }

    #[test]
    fn a_fence_names_somebody_who_is_there() {
        for (fence, good) in [
            ("console terraform=new", true),
            ("console terraform=old", false),
            ("console play", true),
            ("console nobody", false),
            ("console live=up live=up", false),
            ("console not-run=needs-AWS-itself", true),
            ("console not-run=no", false),
            ("hcl terraform=new file=a.tfvars", true),
            ("hcl file=a.tfvars", false),
            ("hcl terraform=new", false),
            ("yaml live=up file=a.yml", true),
            ("yaml live=down file=a.yml", false),
            ("yaml part-of=a", true),
            ("mermaid", true),
        ] {
            let finding = runners().finding(fence, &["$ a"]);
            assert_eq!(finding.is_none(), good, "{fence}: {finding:?}");
        }
    }

    #[test]
    fn a_page_that_no_test_reads_says_why() {
        let page = "```console not-run=needs-your-hosts\n$ a\n```\n```console process\n$ b\n```\n";
        assert_eq!(unread(page).collect::<Vec<_>>(), [4]);
    }

    #[test]
    fn commands_hide_in_no_text() {
        for (line, good) in [("quorate apply", false), ("what quorate says", true)] {
            assert_eq!(runners().finding("text", &[line]).is_none(), good, "{line}");
        }
    }

    #[test]
    fn a_part_is_found_but_for_indentation_and_comments() {
        let whole = "a {\n  # why\n  b = 1\n\n  c = 2\n}\n";
        assert!(is_part(&["b = 1", "c = 2"], whole));
        assert!(!is_part(&["b = 1", "}"], whole));
        assert!(!is_part(&[], whole));
    }
}
