//! Checks that the top-level modules of a crate do not import each other in a cycle. Tests may import anything.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::Result;

use crate::build;

/// The sources of the crates that are checked.
const FOLDERS: &[&str] = &["crates/quorate-plan/src", "crates/quorate-node/src"];

/// The modules that each module imports.
type Imports<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// Reports one cycle for each crate that has any.
///
/// # Errors
/// If a file cannot be read.
pub fn findings(files: &[PathBuf]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for folder in FOLDERS {
        let mut sources = Vec::new();
        for path in files {
            let name = path.strip_prefix(folder).ok().and_then(Path::to_str);
            if let Some(name) = name.and_then(|name| name.strip_suffix(".rs")) {
                sources.push((name, std::fs::read_to_string(build::root().join(path))?));
            }
        }
        if let Some(cycle) = cycle(&sources) {
            findings.push(format!("{folder}: modules import each other: {cycle}"));
        }
    }
    Ok(findings)
}

/// A cycle among files, which are given by their paths without `.rs`.
fn cycle(sources: &[(&str, String)]) -> Option<String> {
    let is_test =
        |name: &str| name.ends_with("tests") || name.contains("tests/") || name == "testing";
    let sources = sources.iter().filter(|(name, _)| !is_test(name));
    let (root, modules): (Vec<_>, Vec<_>) = sources.partition(|(name, _)| *name == "lib");
    // The module of each name that the root exports.
    let mut exported = BTreeMap::new();
    for (_, source) in root {
        for statement in tokens(source).split(|token| *token == ";") {
            if let ["pub", "use", module, names @ ..] = statement {
                exported.extend(names.iter().map(|name| (*name, *module)));
            }
        }
    }
    let top = |name| str::split(name, '/').next().unwrap_or_default();
    let tops: BTreeSet<&str> = modules.iter().map(|(name, _)| top(name)).collect();
    let mut imports = Imports::new();
    for (name, source) in modules {
        let depth = name.trim_end_matches("/mod").split('/').count();
        let used = from_root(&tokens(source), depth).into_iter();
        let used = used.filter_map(|item| tops.get(item).or(exported.get(item)).copied());
        let own = top(name);
        imports
            .entry(own)
            .or_default()
            .extend(used.filter(|other| *other != own));
    }
    let mut done = BTreeSet::new();
    let mut starts = imports.keys();
    starts.find_map(|start| search(&imports, start, &mut Vec::new(), &mut done))
}

fn search<'a>(
    imports: &Imports<'a>,
    module: &'a str,
    path: &mut Vec<&'a str>,
    done: &mut BTreeSet<&'a str>,
) -> Option<String> {
    if let Some(at) = path.iter().position(|earlier| *earlier == module) {
        return Some(format!("{} -> {module}", path[at..].join(" -> ")));
    }
    if !done.insert(module) {
        return None;
    }
    path.push(module);
    let mut others = imports.get(module).into_iter().flatten();
    let found = others.find_map(|other| search(imports, other, path, done));
    path.pop();
    found
}

/// The words and signs of a file, without comment lines and without the tests at its end.
fn tokens(source: &str) -> Vec<&str> {
    let in_word = |c: char| c.is_alphanumeric() || c == '_';
    let lines = source
        .lines()
        .take_while(|line| !line.ends_with("mod tests {"));
    let mut tokens = Vec::new();
    for line in lines.filter(|line| !line.trim_start().starts_with("//")) {
        for piece in line.split_inclusive(|c| !in_word(c)) {
            let word = piece.trim_end_matches(|c| !in_word(c));
            tokens.extend([word, piece[word.len()..].trim()]);
        }
    }
    tokens.retain(|token| !token.is_empty());
    tokens
}

/// The items of the crate's root that a file names. `depth` times `super::` is the root too.
fn from_root<'a>(tokens: &[&'a str], depth: usize) -> Vec<&'a str> {
    let roots = [vec!["crate", ":", ":"], ["super", ":", ":"].repeat(depth)];
    let mut items = Vec::new();
    for at in 0..tokens.len() {
        let Some(rest) = roots
            .iter()
            .find_map(|root| tokens[at..].strip_prefix(root.as_slice()))
        else {
            continue;
        };
        let (mut braces, mut is_first) = (0, true);
        for token in rest {
            match *token {
                "{" => braces += 1,
                "}" => braces -= 1,
                "," => is_first = braces == 1,
                item if std::mem::take(&mut is_first) => items.push(item),
                _ => {}
            }
            if braces == 0 {
                break;
            }
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a` imports `b`, which imports `c`. This file is added.
    fn with(name: &str, source: &str) -> Option<String> {
        let sources = [
            ("lib", "mod a;\npub use a::{One, Two};"),
            ("a", "use crate::{\n    b::{x, y},\n    d,\n};"),
            ("b/mod", "fn x() { super::c::z() }"),
            (name, source),
        ];
        cycle(&sources.map(|(name, source)| (name, source.to_owned())))
    }

    #[test]
    fn every_form_of_import_closes_a_cycle() {
        for (name, source) in [
            ("c", "use crate::a;"),
            ("c", "use crate::{e::{f, g}, Two};"),
            ("c/inner", "use super::super::a::One;"),
        ] {
            let found = with(name, source);
            assert_eq!(found.as_deref(), Some("a -> b -> c -> a"), "{source}");
        }
    }

    #[test]
    fn comments_tests_and_inner_names_close_none() {
        for (name, source) in [
            ("c", "/// See [`crate::a`]."),
            ("c", "#[cfg(test)]\nmod tests {\n    use crate::a;\n}"),
            ("c/tests", "use crate::a;"),
            ("c", "use crate::{e::{f, a}, c::b};"),
            ("c/inner", "use super::a;"),
        ] {
            assert_eq!(with(name, source), None, "{source}");
        }
    }
}
