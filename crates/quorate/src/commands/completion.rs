//! `quorate completion`: prints the completion script for a shell.

use clap::{Args, Command, builder::PossibleValuesParser};
use clap_complete::Shell;

use crate::{console::Console, failure::Failure};

/// Print a completion script for a shell.
#[derive(Debug, Args)]
#[command(
    before_help = "Examples:\n  quorate completion bash > /etc/bash_completion.d/quorate\n  \
                         quorate completion zsh > ~/.zfunc/_quorate"
)]
pub struct Arguments {
    /// The shell.
    #[arg(value_enum)]
    shell: Shell,
}

/// Runs the command.
///
/// # Errors
/// If stdout cannot be written.
pub fn run(arguments: &Arguments, tree: &Command, console: &mut Console) -> Result<(), Failure> {
    console.data(&script(arguments.shell, tree))
}

fn script(shell: Shell, tree: &Command) -> String {
    let mut script = Vec::new();
    // The generators also offer hidden commands.
    let visible = tree.get_subcommands().filter(|one| !one.is_hide_set());
    let codes = PossibleValuesParser::new(super::explain::codes());
    let mut offered = Command::new("quorate")
        .version(env!("CARGO_PKG_VERSION"))
        .disable_help_subcommand(true)
        .args(tree.get_arguments().cloned())
        .subcommands(visible.cloned())
        .mut_subcommand("explain", |explain| {
            explain.mut_arg("code", |code| code.value_parser(codes))
        });
    clap_complete::generate(shell, &mut offered, "quorate", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_have_codes_and_no_aliases() {
        let script = script(Shell::Bash, &crate::cli::Cli::tree());
        assert!(script.contains("would-lose-quorum") && script.contains("--dir"));
        for hidden in [
            "requests",
            "provide)",
            ",node)",
            "--masters",
            ",mend)",
            "--backup ",
        ] {
            assert!(!script.contains(hidden), "{hidden}");
        }
    }
}
