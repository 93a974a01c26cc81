//! Creates `docs/reference/cli.md` with the help of every command.

use std::fmt::Write as _;

use clap::Command;

use crate::cli::Cli;

/// The heading of the global options, which clap prints last.
const GLOBAL_OPTIONS: &str = "\nGlobal options:\n";

/// The text of the page.
pub fn reference() -> String {
    let mut out = String::from(
        "# Commands\n\nThe help of every command, as `quorate COMMAND --help` prints it. The global options are listed once, under `quorate`: \
         every command takes them. Data goes to stdout, everything else to stderr; see [exit codes](exit-codes.md).\n",
    );
    let mut root = Cli::tree().term_width(100);
    root.build();
    let help = root.render_long_help().to_string();
    section(&mut out, "quorate", &help);
    subcommands(&mut out, &mut root, "quorate");
    out
}

fn section(out: &mut String, path: &str, help: &str) {
    let help: Vec<&str> = help.lines().map(str::trim_end).collect();
    write!(
        out,
        "\n## {path}\n\n```text\n{}\n```\n",
        help.join("\n").trim_end()
    )
    .expect("a String takes everything");
}

fn subcommands(out: &mut String, command: &mut Command, path: &str) {
    for sub in command.get_subcommands_mut() {
        if sub.is_hide_set() || sub.get_name() == "help" {
            continue;
        }
        let path = format!("{path} {}", sub.get_name());
        let help = sub.render_long_help().to_string();
        section(
            out,
            &path,
            help.split(GLOBAL_OPTIONS).next().unwrap_or_default(),
        );
        subcommands(out, sub, &path);
    }
}
