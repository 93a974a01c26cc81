//! Converts the output of `--help` to man pages, one for each command. Start at [`pages`].

use anyhow::{Context, Result, ensure};

use super::{Quorate, VERSION};

/// The name and roff source of each page. Commands that the help hides get none.
///
/// # Errors
/// If a help cannot be printed, or has no summary or usage.
pub fn pages(quorate: &Quorate<'_>) -> Result<Vec<(String, String)>> {
    let mut pages = Vec::new();
    let mut pending = vec![vec!["quorate".to_owned()]];
    while let Some(path) = pending.pop() {
        let words: Vec<&str> = path.iter().map(String::as_str).collect();
        let text = quorate(&[&words[1..], &["--help"]].concat())?;
        let help = Help::parse(&text)
            .with_context(|| format!("unexpected help of `{}`", words.join(" ")))?;
        for command in help.commands() {
            pending.push([&path[..], &[command.to_owned()]].concat());
        }
        pages.push((format!("{}.1", words.join("-")), help.page(&words)));
    }
    Ok(pages)
}

/// The parts of a help that clap printed.
#[derive(Default)]
struct Help<'a> {
    description: Vec<&'a str>,
    usage: Vec<&'a str>,
    examples: Vec<&'a str>,
    /// Commands, arguments and groups of options, with their headings.
    lists: Vec<(&'a str, Vec<&'a str>)>,
}

impl<'a> Help<'a> {
    fn parse(text: &'a str) -> Result<Self> {
        let mut help = Self::default();
        let mut lines = text.lines().map(str::trim_end).peekable();
        while let Some(line) = lines.next() {
            let mut indented = || lines.next_if(|next| next.is_empty() || next.starts_with(' '));
            let indented = std::iter::from_fn(&mut indented);
            if line == "Examples:" {
                help.examples.extend(indented);
            } else if let Some(usage) = line.strip_prefix("Usage: ") {
                help.usage.push(usage);
                help.usage
                    .extend(indented.map(str::trim).filter(|it| !it.is_empty()));
            } else if let Some(heading) = line.strip_suffix(':').filter(|_| !help.usage.is_empty())
            {
                help.lists.push((heading, indented.collect()));
            } else {
                help.description.push(line);
            }
        }
        ensure!(!help.usage.is_empty(), "it has no usage");
        ensure!(!help.summary().is_empty(), "it has no summary");
        Ok(help)
    }

    /// The first sentence of the description.
    fn summary(&self) -> String {
        let first = self.description.split(|line| line.is_empty()).next();
        let paragraph = first.unwrap_or_default().join(" ");
        let sentence = paragraph.split(". ").next().unwrap_or_default();
        sentence.trim_end_matches('.').to_owned()
    }

    /// The overview lists them under several headings. Options and arguments begin with a sign.
    fn commands(&self) -> impl Iterator<Item = &'a str> {
        self.lists
            .iter()
            .flat_map(|(_, lines)| lines)
            .filter_map(|line| Some(entry(line)?.0))
            .filter(|term| *term != "help" && term.starts_with(char::is_alphabetic))
    }

    fn page(&self, path: &[&str]) -> String {
        let name = path.join("-");
        let mut out = vec![
            format!(
                ".TH {} 1 \"\" \"Quorate {VERSION}\" \"Quorate Manual\"",
                escape(&name.to_uppercase())
            ),
            // No hyphenation and no justification: readers copy flags and paths.
            ".nh\n.ad l\n.SH NAME".to_owned(),
            format!("{} \\- {}", escape(&name), escape(&self.summary())),
            ".SH SYNOPSIS".to_owned(),
        ];
        let usage: Vec<_> = self.usage.iter().map(|line| escape(line)).collect();
        out.push(usage.join("\n.br\n"));

        out.push(".SH DESCRIPTION".to_owned());
        for line in trimmed(&self.description) {
            out.push(match *line {
                "" => ".PP".to_owned(),
                line => prose(line),
            });
        }
        for (heading, lines) in &self.lists {
            out.push(format!(".SH \"{}\"", escape(&heading.to_uppercase())));
            out.extend(trimmed(lines).iter().map(|line| list_line(line)));
        }
        if !self.examples.is_empty() {
            out.push(".SH EXAMPLES".to_owned());
            let examples = trimmed(&self.examples).iter();
            out.extend(examples.map(|line| example(line)));
        }

        let parent = (path.len() > 1).then(|| path[..path.len() - 1].join("-"));
        let children = self.commands().map(|command| format!("{name}-{command}"));
        let related: Vec<_> = (parent.into_iter().chain(children))
            .map(|page| format!("\\fB{}\\fR(1)", escape(&page)))
            .collect();
        if !related.is_empty() {
            out.push(format!(".SH \"SEE ALSO\"\n{}", related.join(",\n")));
        }
        // A blank line before the next entry is no new paragraph.
        out.join("\n").replace(".IP\n.TP\n", ".TP\n") + "\n"
    }
}

/// Removes empty lines from the end.
fn trimmed<'a, 'b>(mut lines: &'a [&'b str]) -> &'a [&'b str] {
    while let [rest @ .., ""] = lines {
        lines = rest;
    }
    lines
}

/// Splits the first line of an entry into its term and the text beside it. Other lines of a list are indented further.
fn entry(line: &str) -> Option<(&str, &str)> {
    let text = line.trim_start();
    let indent = line.len() - text.len();
    (indent == 2 || (indent == 6 && text.starts_with("--"))).then(|| columns(text))
}

fn columns(text: &str) -> (&str, &str) {
    let (left, right) = text.split_once("  ").unwrap_or((text, ""));
    (left, right.trim_start())
}

fn list_line(line: &str) -> String {
    match entry(line) {
        Some((term, "")) => format!(".TP\n\\fB{}\\fR", escape(term)),
        Some((term, text)) => format!(".TP\n\\fB{}\\fR\n{}", escape(term), prose(text)),
        None if line.is_empty() => ".IP".to_owned(),
        None => prose(line),
    }
}

/// A line of a paragraph that man may wrap again. Items of a list and defaults keep their own lines.
fn prose(line: &str) -> String {
    let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
    let starts = ["- ", "[default: ", "[env: "];
    let separate = starts.iter().any(|start| line.starts_with(start));
    format!("{}{}", if separate { ".br\n" } else { "" }, escape(&line))
}

/// A command that is never wrapped, and its explanation below it.
fn example(line: &str) -> String {
    let line = line.strip_prefix("  ").unwrap_or(line);
    let (command, explanation) = columns(line.trim_start());
    let indent = &line[..line.len() - line.trim_start().len()];
    let mut out = format!(".nf\n\\fB{indent}{}\\fR\n.fi", escape(command));
    if !explanation.is_empty() {
        out += &format!("\n.RS 4\n{}\n.RE", escape(explanation));
    }
    out
}

/// Escapes a line for roff. Hyphens and quotes stay ASCII in the output, so that a shell accepts copied text.
fn escape(text: &str) -> String {
    let mut out = String::from(if text.starts_with('.') { "\\&" } else { "" });
    for character in text.chars() {
        match character {
            '\\' => out += "\\e",
            '-' => out += "\\-",
            '\'' => out += "\\(aq",
            '"' => out += "\\(dq",
            '`' => out += "\\(ga",
            '~' => out += "\\(ti",
            '^' => out += "\\(ha",
            _ if character.is_ascii() => out.push(character),
            _ => out += &format!("\\[u{:04X}]", u32::from(character)),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "\
Examples:
  quorate lb run \\
    --config x
  quorate lb status      all backends

Run a load
balancer. Or not.

It reads:
a file.

Usage: quorate lb [OPTIONS]
       quorate lb <COMMAND>

Commands:
  run   Run it until
        stopped
  help  Print this message

Global options:
      --color <WHEN>
          When to use colours, as with
          --other

          [default: auto]

  -h, --help  Print help
";

    const PAGE: &str = r#".nh
.ad l
.SH NAME
quorate\-lb \- Run a load balancer
.SH SYNOPSIS
quorate lb [OPTIONS]
.br
quorate lb <COMMAND>
.SH DESCRIPTION
Run a load
balancer. Or not.
.PP
It reads:
a file.
.SH "COMMANDS"
.TP
\fBrun\fR
Run it until
stopped
.TP
\fBhelp\fR
Print this message
.SH "GLOBAL OPTIONS"
.TP
\fB\-\-color <WHEN>\fR
When to use colours, as with
\-\-other
.IP
.br
[default: auto]
.TP
\fB\-h, \-\-help\fR
Print help
.SH EXAMPLES
.nf
\fBquorate lb run \e\fR
.fi
.nf
\fB  \-\-config x\fR
.fi
.nf
\fBquorate lb status\fR
.fi
.RS 4
all backends
.RE
.SH "SEE ALSO"
\fBquorate\fR(1),
\fBquorate\-lb\-run\fR(1)
"#;

    #[test]
    fn a_help_becomes_a_page() {
        let page = Help::parse(HELP).unwrap().page(&["quorate", "lb"]);
        let (title, rest) = page.split_once('\n').unwrap();
        assert!(title.starts_with(r".TH QUORATE\-LB 1 "), "{title}");
        assert_eq!(rest, PAGE);
    }

    #[test]
    fn text_never_becomes_a_request_or_a_typographic_character() {
        assert_eq!(escape(".so a.b"), r"\&.so a.b");
        assert_eq!(escape(r"'a' \n"), r"\(aqa\(aq \en");
        assert_eq!(escape("`-~^\"…"), r"\(ga\-\(ti\(ha\(dq\[u2026]");
    }

    #[test]
    fn an_unknown_format_is_an_error() {
        assert!(Help::parse("Does things\n").is_err());
        assert!(Help::parse("Usage: quorate\n").is_err());
    }

    #[test]
    fn every_command_of_the_reference_gets_a_page() {
        let path = crate::build::root().join("docs/reference/cli.md");
        let reference = std::fs::read_to_string(path).unwrap();
        let pages = pages(&|arguments| {
            let command = [&["quorate"], &arguments[..arguments.len() - 1]].concat();
            let start = format!("\n## {}\n\n```text\n", command.join(" "));
            let (_, rest) = reference.split_once(&start).context(start)?;
            Ok(rest.split("\n```").next().unwrap().to_owned())
        });
        assert_eq!(
            pages.unwrap().len(),
            reference.matches("\n## quorate").count()
        );
    }
}
