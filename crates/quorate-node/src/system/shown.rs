//! Prepares text from other programs and machines for messages: limits its length, escapes control characters, and removes bootstrap tokens and
//! passwords in URLs.

use quorate_base::escape;
pub(crate) use quorate_base::escape::chain;
use quorate_plan::primitives::secrets;

/// Number of lines from a tool's output in an error. These are the last ones, because tools usually report the cause at the end.
const LINES_MAX: usize = 12;

/// The text in one line. Semicolons replace its line breaks.
pub(crate) fn line(text: &str) -> String {
    // Remove secrets before the text is shortened. Otherwise half a URL may end within the password.
    escape::line(&without_tokens(secrets::in_text(text)))
}

/// The last lines of a tool's output.
pub(crate) fn tail(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let lines: Vec<&str> = text.lines().filter(|l| !l.trim().is_empty()).collect();
    let from = lines.len().saturating_sub(LINES_MAX);
    let mut shown: Vec<String> = lines[from..].iter().map(|l| end_of_line(l)).collect();
    while shown.len() > 1
        && shown.iter().map(|l| l.chars().count() + 1).sum::<usize>() > escape::TEXT_MAX
    {
        shown.remove(0);
    }
    shown.join("\n")
}

/// The end of a long line, because programs in Go write the cause of an error last.
fn end_of_line(text: &str) -> String {
    let text = without_tokens(secrets::in_text(text.trim()));
    let length = text.chars().count();
    if length <= escape::LINE_MAX {
        return escape::line(&text);
    }
    let rest: String = text.chars().skip(length - escape::LINE_MAX).collect();
    format!("…{}", escape::line(&rest))
}

/// The position of a parser's error, to append to a sentence. The parser's own message would quote the text there, which may contain a secret. Line
/// and column start at 1. Empty: the position is unknown.
pub(crate) fn place(line: u64, column: u64) -> String {
    if line == 0 {
        String::new()
    } else {
        format!(" (line {line}, column {column})")
    }
}

/// Like [`place`], for YAML.
pub(crate) fn place_in_yaml(err: &serde_saphyr::Error) -> String {
    err.location()
        .map_or_else(String::new, |at| place(at.line(), at.column()))
}

/// Replaces the secret part of bootstrap tokens, which tools sometimes print in errors. A token has six characters, a dot and sixteen characters, all
/// from a-z and 0-9.
pub(crate) fn without_tokens(text: String) -> String {
    const ID: usize = 6;
    const SECRET: usize = 16;
    let bytes = text.as_bytes();
    let plain = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let mut blots = Vec::new();
    for (dot, _) in bytes.iter().enumerate().filter(|(_, b)| **b == b'.') {
        let before = bytes[..dot].iter().rev().take_while(|b| plain(b)).count();
        let after = bytes[dot + 1..].iter().take_while(|b| plain(b)).count();
        if before == ID && after == SECRET {
            blots.push(dot + 1..dot + 1 + SECRET);
        }
    }
    if blots.is_empty() {
        return text;
    }
    let mut out = text;
    for blot in blots {
        out.replace_range(blot.clone(), &"*".repeat(blot.len()));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_kept() {
        let text: Vec<String> = (0..100).map(|n| format!("line {n}")).collect();
        let kept = tail(text.join("\n").as_bytes());
        assert_eq!(kept.lines().count(), LINES_MAX);
        assert!(kept.ends_with("line 99"));
        assert_eq!(tail(b"\xff\xfe\n"), "\u{fffd}\u{fffd}");
    }

    #[test]
    fn tokens_and_passwords_are_blotted_out() {
        assert_eq!(
            line("using token: abcdef.0123456789abcdef for"),
            "using token: abcdef.**************** for"
        );
        assert_eq!(
            line("Get \"https://ann:hunter2@registry:5000/v2/\": refused"),
            "Get \"https://(hidden)@registry:5000/v2/\": refused"
        );
        let innocent = "registry.k8s.io/pause:3.10.1 v1.35.4 abcdefg.0123456789abcdef";
        assert_eq!(line(innocent), innocent);
    }
}
