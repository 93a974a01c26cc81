//! Checks that the links of all pages have a target, and that the manual stays short. Start at [`findings`].

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;

use crate::build;

/// The most words of README, `docs/*.md` and the guide together, as `wc -w` counts them.
const MANUAL_WORDS_MAX: usize = 20_000;

/// The same for the changelog.
const CHANGELOG_WORDS_MAX: usize = 499;

/// Finds broken links, and pages that are too long.
///
/// # Errors
/// If a page cannot be read.
pub fn findings(files: &[PathBuf]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    let (mut manual_words, mut changelog_words) = (0, 0);
    for path in files.iter().filter(|path| is_page(path)) {
        let whole = build::root().join(path);
        let page = fs::read_to_string(&whole)?;
        let broken = links(&page).filter(|link| !has_target(&whole, link));
        findings.extend(broken.map(|link| format!("{}: `{link}` has no target", path.display())));

        let words = page.split_whitespace().count();
        match (path.parent().and_then(Path::to_str), path.to_str()) {
            (Some("docs" | "docs/guide"), _) | (_, Some("README.md")) => manual_words += words,
            (_, Some("CHANGELOG.md")) => changelog_words += words,
            _ => {}
        }
    }
    for (what, words, limit) in [
        (
            "README, docs/*.md and docs/guide",
            manual_words,
            MANUAL_WORDS_MAX,
        ),
        ("CHANGELOG.md", changelog_words, CHANGELOG_WORDS_MAX),
    ] {
        if words > limit {
            findings.push(format!("{what}: {words} words; the limit is {limit}"));
        }
    }
    Ok(findings)
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// The lines outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The targets of links and images, except those on other sites.
fn links(page: &str) -> impl Iterator<Item = &str> {
    prose(page)
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .filter(|link| !link.contains("://"))
}

/// The anchors that GitHub gives to the headings.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    prose(page)
        .filter(|line| line.starts_with('#'))
        .map(|line| {
            let mut title = line.trim_start_matches('#').trim().to_lowercase();
            title.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
            title.replace(' ', "-")
        })
}

fn has_target(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        file => page.with_file_name(file),
    };
    match anchor {
        "" => target.exists(),
        _ => fs::read_to_string(target).is_ok_and(|text| anchors(&text).any(|it| it == anchor)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_needs_its_file_and_its_heading() {
        let folder = tempfile::tempdir().unwrap();
        let page = "# etcd's `source: packages`\n\
                    [a](a.md) ![b](b.svg) [c](#etcds-source-packages) [d](a.md#comment) [e](https://example.org)\n\
                    ```yaml\n# comment\n[f](f.md)\n```\n[g](a.md#etcds-source-packages)\n";
        let path = folder.path().join("a.md");
        fs::write(&path, page).unwrap();
        let broken = links(page).filter(|link| !has_target(&path, link));
        assert_eq!(Vec::from_iter(broken), ["b.svg", "a.md#comment"]);
    }
}
