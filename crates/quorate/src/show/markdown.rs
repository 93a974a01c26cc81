//! Markdown as text for a terminal. Start at [`prose`].

use quorate_plan::refusal::RefusalCode;

/// Maximum line length for prose.
const PROSE_WIDTH: usize = 100;

/// Wraps prose to the width of the terminal, but at most 100 columns. Headings and code stay as they are, and a table becomes a list with an
/// item for each row.
pub fn prose(text: &str, columns: Option<usize>) -> String {
    let width = columns.map_or(PROSE_WIDTH, |columns| columns.min(PROSE_WIDTH));
    let (mut out, mut lines) = (String::new(), text.lines().peekable());
    let is_fence = |line: &str| line.trim_start().starts_with("```");
    let is_row = |line: &&str| line.trim_start().starts_with('|');
    let is_alone = |line: &str| line.trim().is_empty() || line.starts_with('#');
    while let Some(line) = lines.next() {
        if is_fence(line) {
            for code in lines.by_ref().take_while(|line| !is_fence(line)) {
                out += &format!("{code}\n");
            }
        } else if is_row(&line) {
            let headers = cells(line);
            for row in std::iter::from_fn(|| lines.next_if(is_row)).skip(1) {
                for (at, (header, cell)) in headers.iter().zip(cells(row)).enumerate() {
                    let label = if header.is_empty() {
                        String::new()
                    } else {
                        format!("{header}: ")
                    };
                    out += &fill(if at == 0 { "- " } else { "  " }, &(label + &cell), width);
                }
            }
        } else if is_alone(line) {
            out += &format!("{}\n", line.trim_end());
        } else {
            let continues = |next: &&str| {
                !(is_fence(next) || is_row(next) || is_alone(next)) && marker(next).is_empty()
            };
            let (marker, first) = line.split_at(marker(line).len());
            let paragraph = std::iter::from_fn(|| lines.next_if(continues))
                .fold(first.to_owned(), |text, next| format!("{text} {next}"));
            out += &fill(marker, &paragraph, width);
        }
    }
    out
}

/// What begins a list item, with its indentation. Empty: the line begins none.
fn marker(line: &str) -> &str {
    let text = line.trim_start();
    let after_number = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let numbered = after_number
        .strip_prefix(". ")
        .filter(|_| after_number != text);
    text.strip_prefix("- ")
        .or(numbered)
        .map_or("", |rest| &line[..line.len() - rest.len()])
}

fn cells(row: &str) -> Vec<String> {
    let row = row.trim().replace("\\|", "\0");
    let inner = row.strip_prefix('|').unwrap_or(&row);
    inner
        .split_terminator('|')
        .map(|cell| cell.trim().replace('\0', "|"))
        .collect()
}

/// Wraps one paragraph after a marker. Code in it stays on one line, so that it can be copied.
fn fill(marker: &str, paragraph: &str, width: usize) -> String {
    let paragraph = without_links(&paragraph.split_whitespace().collect::<Vec<_>>().join(" "));
    let mut is_code = false;
    let words = paragraph.split(|c| {
        is_code ^= c == '`';
        c == ' ' && !is_code
    });
    let (mut out, mut line) = (String::new(), marker.to_owned());
    for (at, word) in words.enumerate() {
        if at > 0 && line.chars().count() + 1 + word.chars().count() > width {
            out += &format!("{line}\n");
            line = " ".repeat(marker.len());
        } else if at > 0 {
            line.push(' ');
        }
        line += word;
    }
    format!("{out}{line}\n")
}

/// Replaces each link in a page of `docs/runbooks` by its text, and the command or the file that shows its target.
fn without_links(text: &str) -> String {
    let link = text
        .split_once("](")
        .and_then(|(before, after)| Some((before.rsplit_once('[')?, after.split_once(')')?)));
    let Some(((before, title), (target, after))) = link else {
        return text.to_owned();
    };
    let page = target.split('#').next().unwrap_or_default();
    let place = match page.strip_suffix(".md").and_then(RefusalCode::parse) {
        Some(code) => format!(" (`quorate explain {code}`)"),
        None if page.is_empty() => String::new(),
        None if page.contains("://") => format!(" ({target})"),
        None => match page.strip_prefix("../") {
            Some(page) => format!(
                " ({})",
                page.strip_prefix("../")
                    .map_or_else(|| format!("docs/{page}"), str::to_owned)
            ),
            None => format!(" (docs/runbooks/{page})"),
        },
    };
    format!("{before}{title}{place}{}", without_links(after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_is_filled() {
        let long = "word ".repeat(30);
        let text = format!("# Title\na\nb\n\n- {long}\n- c\n");
        let narrow = prose(&text, Some(30));
        assert!(narrow.lines().all(|line| line.len() <= 30), "{narrow}");
        let shown = prose(&text, Some(250));
        assert!(
            shown.lines().all(|line| line.len() <= PROSE_WIDTH),
            "{shown}"
        );
        assert!(shown.starts_with("# Title\na b\n\n- word word"), "{shown}");
        assert!(shown.contains("\n  word"), "{shown}");
        assert!(shown.ends_with("\n- c\n"), "{shown}");
    }

    #[test]
    fn code_tables_and_links_stay_readable() {
        let text = "Run `a b\nc d` now:\n```sh\nset -e\n  # x | y\n```\n| cause | fix |\n|---|---|\n| old | `a \\| b` |\n\n1. [One](../guide/a.md#b)\n2. [Two](missing.md)\n";
        assert_eq!(
            prose(text, Some(12)),
            "Run\n`a b c d`\nnow:\nset -e\n  # x | y\n- cause: old\n  fix:\n  `a | b`\n\n1. One\n   (docs/guide/a.md)\n2. Two\n   (`quorate explain missing`)\n"
        );
    }

    #[test]
    fn no_runbook_keeps_markup_of_tables_or_links() {
        for code in RefusalCode::ALL {
            let page = prose(code.runbook(), None);
            assert!(!page.contains("](") && !page.contains("|---"), "{page}");
        }
    }
}
