//! Checks that Rust identifiers and the names of Rust files do not use retired terms. [`crate::wording`] checks the text that users read.

use std::path::PathBuf;

use anyhow::Result;

use crate::build;

/// Retired words, in lower case. Strings may contain them, because keys, flags and codes keep their old names.
const RETIRED: &[&str] = &[
    "anew",
    "census",
    "founder",
    "founders",
    "founding",
    "joiner",
    "joiners",
    "landmark",
    "leaver",
    "leavers",
    "master",
    "masters",
    "outranked",
    "rehearsal",
    "rehearsed",
    "straggler",
    "stragglers",
    "testimony",
];

/// Searches all Rust files.
///
/// # Errors
/// If a file cannot be read.
pub fn findings(files: &[PathBuf]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for path in files {
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let source = std::fs::read_to_string(build::root().join(path))?;
        let file = path.to_string_lossy();
        let mut names = identifiers(&source);
        names.push(&file);
        names.sort_unstable();
        names.dedup();
        for name in names {
            if let Some(word) = retired(name) {
                findings.push(format!(
                    "{file}: `{name}` contains `{word}`; docs/reference/glossary.md has the common term"
                ));
            }
        }
    }
    Ok(findings)
}

/// The first retired word in a path, or in a name in snake case or camel case.
fn retired(name: &str) -> Option<&'static str> {
    let mut spaced = String::new();
    let mut after_lower = false;
    for c in name.chars() {
        if after_lower && c.is_uppercase() {
            spaced.push(' ');
        }
        after_lower = c.is_lowercase();
        spaced.push(c.to_ascii_lowercase());
    }
    spaced
        .split(|c: char| !c.is_alphabetic())
        .find_map(|word| RETIRED.iter().copied().find(|retired| *retired == word))
}

/// The words of a source file outside comments and literals.
fn identifiers(source: &str) -> Vec<&str> {
    let in_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut found = Vec::new();
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        rest = if rest.starts_with("//") {
            after(rest, "\n")
        } else if rest.starts_with("/*") {
            after(rest, "*/")
        } else if let Some(tail) = ["'\"'", "'\\\"'"]
            .iter()
            .find_map(|quote| rest.strip_prefix(*quote))
        {
            tail
        } else if first == '"' {
            after_string(&rest[1..])
        } else if in_word(first) {
            let (word, tail) = rest.split_at(rest.find(|c| !in_word(c)).unwrap_or(rest.len()));
            let unfenced = tail.trim_start_matches('#');
            match unfenced.strip_prefix('"') {
                Some(raw) if matches!(word, "r" | "br" | "cr") => {
                    after(raw, &format!("\"{}", &tail[..tail.len() - unfenced.len()]))
                }
                _ => {
                    found.push(word);
                    tail
                }
            }
        } else {
            &rest[first.len_utf8()..]
        };
    }
    found
}

/// The text after the first `end`.
fn after<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or("", |(_, rest)| rest)
}

/// The text after the first quotation mark that is not escaped.
fn after_string(text: &str) -> &str {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => break,
            '\\' => _ = chars.next(),
            _ => {}
        }
    }
    chars.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_words_are_retired() {
        assert_eq!(retired("on_master"), Some("master"));
        assert_eq!(retired("FirstJoiner"), Some("joiner"));
        assert_eq!(retired("MASTERS"), Some("masters"));
        assert_eq!(retired("src/founding/mod.rs"), Some("founding"));
        assert_eq!(retired("NotFound"), None);
        assert_eq!(retired("remastered"), None);
    }

    #[test]
    fn comments_and_literals_are_no_identifiers() {
        let source = r##"a "b \" c" d // e "
            '"' f r#"g " h\"# /* i */ j '\"' k"##;
        assert_eq!(identifiers(source), ["a", "d", "f", "j", "k"]);
    }
}
