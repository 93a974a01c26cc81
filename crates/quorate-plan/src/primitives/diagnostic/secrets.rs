//! Hides values that look like secrets before a text is shown. A cluster file needs none, but a user may have written a password into a
//! URL, or named another file by mistake.

use std::{borrow::Cow, ops::Range};

use super::Diagnostic;
use crate::primitives::secrets::{HIDDEN, credentials, in_text};

/// A key that contains one of these words has a secret as its value.
const KEYS: [&str; 7] = [
    "token",
    "password",
    "passwd",
    "secret",
    "private",
    "credential",
    "key-data",
];

/// The value of such a key is a secret if it is a URL.
const URL_KEYS: [&str; 2] = ["heartbeat", "webhook"];

/// The text with `*` for each byte of such values, of private keys and of credentials in URLs, so that all positions in it stay valid.
pub(super) fn hidden(text: &str) -> String {
    let mut out = without_values(&without_private_keys(text)).into_owned();
    for range in credentials(text) {
        let stars = "*".repeat(range.len());
        out.replace_range(range, &stars);
    }
    out
}

/// Hides the credentials of URLs in all texts of these diagnostics. `text` is the input that they are about.
pub(crate) fn hide_credentials(diagnostics: &mut [Diagnostic], text: &str) {
    let all = credentials(text);
    for diagnostic in diagnostics {
        let span = &diagnostic.span;
        let marked: Vec<&str> = all
            .iter()
            .filter(|range| range.start < span.end && span.start < range.end)
            .map(|range| &text[range.clone()])
            .collect();
        let sentences = [&mut diagnostic.message, &mut diagnostic.label]
            .into_iter()
            .chain(diagnostic.also.iter_mut().map(|also| &mut also.label))
            .chain(&mut diagnostic.help)
            .chain(&mut diagnostic.notes);
        for sentence in sentences {
            *sentence = without_credentials(sentence, &marked);
        }
    }
}

/// A sentence may quote a value that was shortened or split before its `@`. So a quotation is also hidden if it is a part of the `marked` credentials.
fn without_credentials(sentence: &str, marked: &[&str]) -> String {
    let whole = in_text(sentence);
    let mut parts: Vec<String> = whole.split('`').map(str::to_owned).collect();
    for quoted in parts.iter_mut().skip(1).step_by(2) {
        let start = quoted.rfind("://").map_or(0, |at| at + "://".len());
        let rest = quoted[start..].trim_end_matches('…');
        if !rest.is_empty() && marked.iter().any(|secret| secret.contains(rest)) {
            quoted.replace_range(start.., HIDDEN);
        }
    }
    parts.join("`")
}

/// Hides the lines of private keys in the formats of PEM, OpenSSH and age.
fn without_private_keys(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut inside = false;
    for line in text.split_inclusive('\n') {
        inside |= line.contains("-----BEGIN") && line.contains("PRIVATE KEY");
        if inside || line.contains("AGE-SECRET-KEY-") {
            let length = line.trim_end().len();
            out.extend(std::iter::repeat_n('*', length));
            out.push_str(&line[length..]);
        } else {
            out.push_str(line);
        }
        inside &= !line.contains("-----END");
    }
    out
}

fn without_values(text: &str) -> Cow<'_, str> {
    let mut out = String::new();
    let mut done = 0;
    for (at, _) in text.match_indices([':', '=']) {
        let has = |words: &[&str]| at >= done && key_has(&text[..at], words);
        let is_url = || {
            let value = text[at + 1..].trim_start_matches([' ', '"', '\'']);
            value
                .trim_start_matches(char::is_alphabetic)
                .starts_with("://")
        };
        if !(has(&KEYS) || has(&URL_KEYS) && is_url()) {
            continue;
        }
        let value = value(text, at + 1);
        out.push_str(&text[done..value.start]);
        out.extend(std::iter::repeat_n('*', value.len()));
        done = value.end;
    }
    if done == 0 {
        return Cow::Borrowed(text);
    }
    out.push_str(&text[done..]);
    Cow::Owned(out)
}

/// Whether the text ends with a key that contains one of the words.
fn key_has(before: &str, words: &[&str]) -> bool {
    let key = before.trim_end_matches(['"', '\'', ' ']);
    let is_key = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let start = key.trim_end_matches(is_key).len();
    let key = key[start..].to_ascii_lowercase();
    words.iter().any(|word| key.contains(word))
}

/// The position of the value that begins after `from`. It extends to its closing quote, or to the end of the line.
fn value(text: &str, from: usize) -> Range<usize> {
    let rest = &text[from..];
    let line = rest.lines().next().unwrap_or_default();
    let value = line.trim_start_matches(' ');
    let start = from + line.len() - value.len();
    let quote = value.chars().next().filter(|c| matches!(c, '"' | '\''));
    let closing = quote.and_then(|quote| {
        let mut before = quote;
        value.char_indices().skip(1).find(|(_, c)| {
            let closes = *c == quote && before != '\\';
            before = *c;
            closes
        })
    });
    let length = closing.map_or(value.len(), |(at, _)| at + 1);
    start..start + length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_diagnostic_shows_the_password_of_a_url() {
        let long = "hunter2".repeat(20);
        for password in ["hunter2", "a/hunter2", "a@b hunter2", long.as_str()] {
            let text = format!(
                "apiVersion: quorate/v1\nname: a\nendpoint: {{ host: \"s3://u:{password}@h\", balancer: {{ kind: external }} }}\n\
                 controlPlane: {{ hosts: [{{ name: cp-1, address: 10.0.0.11 }}] }}\nprovider: {{ kind: ssh }}\n\
                 components: {{ source: packages, repository: \"https://u:{password}@h/deb\", key: k.asc, version: x }}\n"
            );
            let found = crate::spec::parse(&text, "f").unwrap_err();
            let shown = format!(
                "{found:?}{}",
                crate::primitives::diagnostic::render(&found, &text, false)
            );
            assert!(shown.contains("://(hidden)"), "{shown}");
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }

    #[test]
    fn private_keys_are_hidden() {
        let pem = |kind: &str| format!("-----BEGIN {kind}-----\r\nhunter2\r\n-----END {kind}-----");
        for key in [
            pem("PRIVATE KEY"),
            pem("OPENSSH PRIVATE KEY"),
            "AGE-SECRET-KEY-1hunter2".to_owned(),
        ] {
            let text = format!("# ü\n{key}\nname: a\n");
            let shown = hidden(&text);
            assert_eq!(shown.len(), text.len());
            assert!(!shown.contains("hunter2"), "{shown}");
            assert!(shown.ends_with("*\nname: a\n"), "{shown}");
        }
        assert_eq!(hidden(&pem("CERTIFICATE")), pem("CERTIFICATE"));
    }

    #[test]
    fn secrets_are_hidden_and_nothing_moves() {
        for (text, shown) in [
            ("name: a # b: c\n", "name: a # b: c\n"),
            (
                "user: { token: hunter2 }\nb: c",
                "user: { token: *********\nb: c",
            ),
            (
                r#"{"token":"hun\"ter2","b":1}"#,
                r#"{"token":***********,"b":1}"#,
            ),
            (
                "client-key-data: 'ü'\r\nb: c",
                "client-key-data: ****\r\nb: c",
            ),
            ("DB_PASSWORD=a=b\n", "DB_PASSWORD=***\n"),
            ("token:\n", "token:\n"),
            ("a: https://u:hunter2@h/b", "a: https://*********@h/b"),
            ("a: s3://k:ü/@c@b # x@y", "a: s3://*******@b # x@y"),
            ("['a://u:b c@h', b://u@h]", "['a://*****@h', b://*@h]"),
            ("a: https://h/b\nc: d@e", "a: https://h/b\nc: d@e"),
        ] {
            let hidden = hidden(text);
            assert_eq!(hidden.len(), text.len());
            assert_eq!(hidden, shown);
            assert!(!hidden.contains("hunter2"));
        }
    }
}
