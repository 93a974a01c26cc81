//! Converts the tree to typed keys, and reports wrong types, missing keys and unknown keys. Invalid values are reported and left out, so that the
//! rest is read too.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use quorate_base::{duration, escape};

use super::{
    elsewhere::ELSEWHERE,
    findings::{Findings, nearest},
    yaml::{Entry, Node, Value},
};
use crate::primitives::diagnostic::Code;

/// A value, with its position in the text in bytes.
#[derive(Clone, Debug)]
pub(super) struct At<T> {
    pub(super) value: T,
    pub(super) span: Range<usize>,
}

/// The name of each group, with its keys.
type Table = &'static [(&'static str, &'static [&'static str])];

/// A type that can be read from a place in the tree. Mistakes are reported.
pub(super) trait Read: Sized {
    /// `None`: the value is invalid.
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self>;
}

/// A group of keys that is being read.
pub(super) struct Group<'f, 'a, 'n> {
    findings: &'f mut Findings<'a>,
    entries: &'n [Entry],
    name: &'static str,
    table: Table,
    span: Range<usize>,
}

impl<'f, 'a, 'n> Group<'f, 'a, 'n> {
    /// The group at `node`. `None`: it is something else.
    pub(super) fn of(
        findings: &'f mut Findings<'a>,
        node: &'n Node,
        name: &'static str,
        table: Table,
    ) -> Option<Self> {
        let keys = known(table, name);
        let Value::Map(entries) = &node.value else {
            findings
                .wrong_type(node.span.clone(), "a group of keys", node.kind())
                .notes
                .push(format!("keys of {name}: {}", keys.join(", ")));
            return None;
        };
        let mut before: BTreeMap<&str, &Entry> = BTreeMap::new();
        for entry in entries {
            if findings.are_many() {
                findings.leave_the_rest();
                break;
            }
            let first = *before.entry(key_of(entry)).or_insert(entry);
            if !std::ptr::eq(first, entry) {
                let what = format!("`{}` is written twice in {name}", shown(&entry.key));
                findings.twice(what, first.span.clone(), entry.span.clone());
            } else if !keys.contains(&key_of(entry)) {
                unknown_key(findings, entry, name, keys, table);
            }
        }
        Some(Self {
            findings,
            entries,
            name,
            table,
            span: node.span.clone(),
        })
    }

    /// Reads an optional key.
    pub(super) fn optional<T: Read>(&mut self, key: &str) -> Option<T> {
        let entry = entry(self.entries, key)?;
        let read = match present(self.findings, entry) {
            true => T::read(self.findings, &entry.node),
            false => None,
        };
        // If `count` or `hosts` is there but invalid, it must not be reported as missing too.
        if read.is_none() && MEMBERS.contains(&key) {
            self.span = 0..0;
        }
        read
    }

    /// Reads a required key.
    pub(super) fn required<T: Read>(&mut self, key: &str) -> Option<T> {
        let keys = known(self.table, self.name);
        // A misspelt key is only reported as misspelt, and not as missing too.
        let meant = |entry: &Entry| {
            entry.key == key
                || (!keys.contains(&entry.key.as_str()) && nearest(&entry.key, keys) == Some(key))
        };
        if !self.findings.are_many() && !self.entries.iter().any(meant) {
            missing_key(self.findings, &self.span, key, self.name);
        }
        self.optional(key)
    }

    /// Reads an optional number of hours.
    pub(super) fn optional_hours(&mut self, key: &str) -> Option<At<u64>> {
        self.time(key, Duration::from_secs(3600))
            .or_else(|| self.optional(key))
    }

    /// Reads an optional number of seconds.
    pub(super) fn optional_seconds(&mut self, key: &str) -> Option<At<u64>> {
        self.time(key, Duration::from_secs(1))
            .or_else(|| self.optional(key))
    }

    /// Reads a required number of milliseconds.
    pub(super) fn required_ms(&mut self, key: &str) -> Option<At<u64>> {
        self.time(key, Duration::from_millis(1))
            .or_else(|| self.required(key))
    }

    /// A number of these units, which may be written with any unit. Reports nothing.
    fn time(&self, key: &str, unit: Duration) -> Option<At<u64>> {
        let node = &entry(self.entries, key)?.node;
        Some(At {
            value: duration::count(node.text()?, unit)?,
            span: node.span.clone(),
        })
    }

    /// Reads a key that is required unless Terraform's output replaces it.
    pub(super) fn required_unless_terraform<T: Read>(&mut self, key: &str) -> Option<T> {
        let provider = entry(self.entries, "provider").map(|provider| &provider.node.value);
        let kind = match provider {
            Some(Value::Map(entries)) => entry(entries, "kind"),
            Some(Value::Scalar { .. } | Value::List(_)) | None => None,
        };
        let kind = kind.and_then(|kind| kind.node.text());
        match kind.is_some_and(|kind| kind.eq_ignore_ascii_case("terraform")) {
            true => self.optional(key),
            false => self.required(key),
        }
    }

    /// Keys that are in the file, including those with invalid values.
    pub(super) fn written(&self) -> BTreeSet<String> {
        self.entries
            .iter()
            .map(|entry| key_of(entry).to_owned())
            .collect()
    }

    /// The position of the group. Empty: its `count` or `hosts` is there, but invalid.
    pub(super) fn span(&self) -> Range<usize> {
        self.span.clone()
    }
}

/// Keys that define the hosts of a group.
const MEMBERS: [&str; 2] = ["count", "hosts"];

fn entry<'n>(entries: &'n [Entry], key: &str) -> Option<&'n Entry> {
    entries.iter().find(|entry| key_of(entry) == key)
}

/// YAML 1.1 reads `on` as a boolean, so programs such as PyYAML write that key back as `true`.
fn key_of(entry: &Entry) -> &str {
    match entry.key.as_str() {
        "true" => "on",
        key => key,
    }
}

fn known(table: Table, group: &str) -> &'static [&'static str] {
    table
        .iter()
        .find(|(name, _)| *name == group)
        .map(|(_, keys)| *keys)
        .expect("every group that is read has its keys in the table")
}

/// Shortens a key or word of the input for a message.
pub(super) fn shown(raw: &str) -> String {
    escape::value(raw, 60)
}

/// Whether the key has a value. A missing value is reported.
pub(super) fn present(findings: &mut Findings<'_>, entry: &Entry) -> bool {
    if entry.node.is_null() {
        let found = findings.report(
            Code::Empty,
            entry.span.clone(),
            format!("`{}` has no value", shown(&entry.key)),
        );
        found.label = "nothing is written here".into();
        found
            .help
            .push("leave the key out to get its default, or write a value".into());
    }
    !entry.node.is_null()
}

pub(super) fn missing_key(
    findings: &mut Findings<'_>,
    span: &Range<usize>,
    key: &str,
    group: &str,
) {
    findings
        .report(
            Code::MissingKey,
            span.clone(),
            format!("{group} has no `{key}`"),
        )
        .label = format!("`{key}` belongs here");
}

pub(super) fn unknown_key(
    findings: &mut Findings<'_>,
    entry: &Entry,
    group: &str,
    keys: &[&str],
    table: Table,
) {
    let found = findings.report(
        Code::UnknownKey,
        entry.span.clone(),
        format!("{group} has no key `{}`", shown(&entry.key)),
    );
    let elsewhere = || {
        ELSEWHERE
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(&entry.key))
            .map(|(_, key)| *key)
            .filter(|key| keys.contains(key) || key.contains('.'))
    };
    let other_group = || {
        table
            .iter()
            .find(|(name, keys)| *name != group && keys.contains(&entry.key.as_str()))
            .map(|(name, _)| *name)
    };
    if let Some(key) = nearest(&entry.key, keys).or_else(elsewhere) {
        found.label = format!("did you mean `{key}`?");
    } else if let Some(other) = other_group() {
        found.label = "unknown here".into();
        found
            .help
            .push(format!("`{}` is a key of {other}", entry.key));
    } else {
        found.label = "unknown".into();
    }
    found
        .notes
        .push(format!("keys of {group}: {}", keys.join(", ")));
}

impl Read for At<String> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        match &node.value {
            Value::Scalar { text, .. } if text.trim().is_empty() => {
                findings.report(
                    Code::Empty,
                    node.span.clone(),
                    "expected a non-empty string",
                );
                None
            }
            Value::Scalar { text, .. } => Some(At {
                value: text.clone(),
                span: node.span.clone(),
            }),
            Value::List(_) | Value::Map(_) => {
                findings.wrong_type(node.span.clone(), "a text", node.kind());
                None
            }
        }
    }
}

/// Reads a scalar, with or without quotes.
fn scalar<T>(
    findings: &mut Findings<'_>,
    node: &Node,
    expected: &str,
    parse: fn(&str) -> Option<T>,
) -> Option<At<T>> {
    let span = node.span.clone();
    if let Some(value) = node.text().and_then(parse) {
        return Some(At { value, span });
    }
    let seen = node.text().map_or_else(
        || node.kind().to_owned(),
        |text| format!("`{}`", shown(text)),
    );
    findings.wrong_type(span, expected, &seen);
    None
}

impl Read for At<u64> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        scalar(findings, node, "a number", |text| text.parse().ok())
    }
}

impl Read for At<u16> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let read = At::<u64>::read(findings, node)?;
        match u16::try_from(read.value) {
            Ok(value) if value > 0 => Some(At {
                value,
                span: read.span,
            }),
            _ => {
                findings
                    .report(
                        Code::BadPort,
                        read.span,
                        format!("{} is not a TCP port", read.value),
                    )
                    .label = "expected a number from 1 to 65535".into();
                None
            }
        }
    }
}

impl Read for At<bool> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        scalar(findings, node, "`true` or `false`", |text| {
            match text.to_ascii_lowercase().as_str() {
                "true" | "yes" | "y" | "on" => Some(true),
                "false" | "no" | "n" | "off" => Some(false),
                _ => None,
            }
        })
    }
}

/// A list may also be one text, with commas between its items.
impl Read for At<Vec<At<String>>> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let span = node.span.clone();
        let value = match &node.value {
            Value::List(items) => items
                .iter()
                .filter_map(|item| At::<String>::read(findings, item))
                .collect(),
            // The comment of an SSH key may have commas.
            Value::Scalar { text, .. } if text.starts_with("ssh-") && text.contains(" AAAA") => {
                vec![At::<String>::read(findings, node)?]
            }
            Value::Scalar { .. } => {
                let all = At::<String>::read(findings, node)?.value;
                let items = all
                    .split(',')
                    .map(str::trim)
                    .filter(|item| !item.is_empty());
                items
                    .map(|item| At {
                        value: item.to_owned(),
                        span: span.clone(),
                    })
                    .collect()
            }
            Value::Map(_) => {
                findings.wrong_type(span, "a list", node.kind());
                return None;
            }
        };
        Some(At { value, span })
    }
}

/// Maximum number of a component's arguments, or of mirrors. The API server has fewer than 200 flags.
const ITEMS_MAX: usize = 1000;

/// Whether a list or group is short enough. One that is not is reported.
pub(super) fn is_short(findings: &mut Findings<'_>, node: &Node, what: &str) -> bool {
    let count = match &node.value {
        Value::List(items) => items.len(),
        Value::Map(entries) => entries.len(),
        Value::Scalar { .. } => 1,
    };
    if count > ITEMS_MAX {
        findings.report(
            Code::TooLarge,
            node.span.clone(),
            format!("there are {count} {what}, and at most {ITEMS_MAX} are possible"),
        );
    }
    count <= ITEMS_MAX
}

/// The entries of a map whose keys are not declared. A key that is there twice is reported, and left out.
pub(super) fn entries<'n>(
    findings: &mut Findings<'_>,
    node: &'n Node,
    what: &str,
) -> Option<Vec<&'n Entry>> {
    let Value::Map(all) = &node.value else {
        findings.wrong_type(node.span.clone(), "names with values", node.kind());
        return None;
    };
    if !is_short(findings, node, "keys") {
        return None;
    }
    let mut unique: Vec<&Entry> = Vec::new();
    for entry in all {
        match unique.iter().find(|first| first.key == entry.key) {
            Some(first) => {
                let what = format!("`{}` is written twice in {what}", shown(&entry.key));
                findings.twice(what, first.span.clone(), entry.span.clone());
            }
            None => unique.push(entry),
        }
    }
    Some(unique)
}

/// Reads a value that must be one of several words, in any letter case.
pub(super) fn word<T: Clone>(
    findings: &mut Findings<'_>,
    node: &Node,
    words: &[(&str, T)],
) -> Option<At<T>> {
    let given = At::<String>::read(findings, node)?;
    if let Some((_, value)) = words
        .iter()
        .find(|(word, _)| word.eq_ignore_ascii_case(&given.value))
    {
        return Some(At {
            value: value.clone(),
            span: given.span,
        });
    }
    let names: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
    let list = match names.as_slice() {
        [only] => format!("`{only}`"),
        [most @ .., last] => format!("`{}` or `{last}`", most.join("`, `")),
        [] => String::new(),
    };
    let found = findings.report(
        Code::UnknownValue,
        given.span,
        format!("expected {list}, found `{}`", shown(&given.value)),
    );
    found.label = match nearest(&given.value, &names) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("expected {list}"),
    };
    None
}
