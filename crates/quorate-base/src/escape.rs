//! Escapes text from other machines, programs and users, so that it can neither control a terminal nor hide in a message, and limits its
//! length. Limits count characters before they are escaped.

use std::error::Error;

/// Longest result of [`line`], in characters.
pub const LINE_MAX: usize = 400;

/// Longest result of [`text`], in characters. This is enough for a tool's last messages, but not for its log.
pub const TEXT_MAX: usize = 4000;

/// A message in one line of at most [`LINE_MAX`] characters. Semicolons replace its line breaks.
pub fn line(raw: &str) -> String {
    let mut out = String::new();
    for c in limited(raw.trim(), LINE_MAX) {
        match c {
            '\n' | '\r' if out.ends_with(' ') => {}
            '\n' | '\r' => out.push_str(if out.ends_with(':') { " " } else { "; " }),
            '\t' => out.push(' '),
            c => push(&mut out, c),
        }
    }
    out
}

/// A message of several lines and at most [`TEXT_MAX`] characters.
pub fn text(raw: &str) -> String {
    lines(limited(raw.trim_end(), TEXT_MAX))
}

/// The end of a program's output: several lines, from at most `bytes_max` bytes.
pub fn tail(output: &[u8], bytes_max: usize) -> String {
    let end = &output[output.len().saturating_sub(bytes_max)..];
    lines(String::from_utf8_lossy(end).trim_end().chars())
}

/// A value to quote within a message, at most `chars_max` characters of it. Escapes line breaks and tabs too, and keeps spaces at the ends.
pub fn value(raw: &str, chars_max: usize) -> String {
    let mut out = String::new();
    limited(raw, chars_max).for_each(|c| push(&mut out, c));
    out
}

/// Quotes a text if a shell would not read it as one word. The text is not escaped yet.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+@:,".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// An error with its causes, separated by colons. The text is not escaped yet.
pub fn chain(error: &dyn Error) -> String {
    let mut out = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let text = cause.to_string();
        // Some libraries repeat the cause in their own text.
        if !out.ends_with(&text) {
            out.push_str(": ");
            out.push_str(&text);
        }
        next = cause.source();
    }
    out
}

fn lines(raw: impl Iterator<Item = char>) -> String {
    let mut out = String::new();
    for c in raw {
        match c {
            '\n' => out.push(c),
            '\r' => {}
            '\t' => out.push(' '),
            c => push(&mut out, c),
        }
    }
    out
}

/// The first `chars_max` characters of a text, and an ellipsis if it is longer.
fn limited(raw: &str, chars_max: usize) -> impl Iterator<Item = char> {
    let more = raw.chars().nth(chars_max).map(|_| '…');
    raw.chars().take(chars_max).chain(more)
}

fn push(out: &mut String, c: char) {
    // Invisible characters can hide differences, and characters for the writing direction can reorder the text around them.
    let invisible = matches!(
        c,
        '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
    );
    if invisible || c.is_control() {
        out.extend(c.escape_default());
    } else {
        out.push(c);
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(line("a\u{1b}[2Jb\r\nc\td\n"), "a\\u{1b}[2Jb; c d");
        assert_eq!(line("differs:\nimage\nflag"), "differs: image; flag");
        assert_eq!(line("\u{202e}txt"), "\\u{202e}txt");
        assert_eq!(text("a\r\nb\u{7}\n\n"), "a\nb\\u{7}");
        assert_eq!(value(" a\n\u{9b}b\u{200b}", 9), " a\\n\\u{9b}b\\u{200b}");
        assert_eq!(
            tail(b"one\r\ntwo\x1b[31m\x07\n", 100),
            "one\ntwo\\u{1b}[31m\\u{7}"
        );
    }

    #[test]
    fn long_text_is_cut() {
        let long = "ä".repeat(9000);
        let limits = [
            (line(&long), LINE_MAX),
            (text(&long), TEXT_MAX),
            (value(&long, 7), 7),
        ];
        for (cut, max) in limits {
            assert_eq!(cut, "ä".repeat(max) + "…");
        }
        assert_eq!(value("seven!!", 7), "seven!!");
        assert_eq!(tail(b"only the end", 3), "end");
        assert_eq!(tail(&[0xff, b'a'], 10), "\u{fffd}a");
    }

    #[test]
    fn causes_are_named_once() {
        #[derive(Debug)]
        struct Outer(&'static str, io::Error);
        impl std::fmt::Display for Outer {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.0)
            }
        }
        impl Error for Outer {
            fn source(&self) -> Option<&(dyn Error + 'static)> {
                Some(&self.1)
            }
        }
        let full = || io::Error::other("disk full");
        assert_eq!(chain(&Outer("no backup", full())), "no backup: disk full");
        assert_eq!(
            chain(&Outer("failed: disk full", full())),
            "failed: disk full"
        );
    }
}
