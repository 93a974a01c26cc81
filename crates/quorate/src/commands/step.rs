//! `quorate step`: one step of a plan at a time, for a program that relays requests to the hosts.

pub mod next;
pub mod run;
pub mod settle;

use clap::Subcommand;

use crate::{console::Console, failure::Failure, reach::Reach};

/// Run a plan step by step from another tool, such as Ansible.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate lock take -f demo.yaml --out demo.fence
  quorate step next demo.fence
  quorate step run demo.fence")]
#[expect(
    missing_docs,
    reason = "the help of a command is written at its arguments"
)]
pub enum Command {
    Next(next::Arguments),
    Run(run::Arguments),
    Settle(settle::Arguments),
}

/// Runs the command.
///
/// # Errors
/// If the subcommand fails.
pub async fn run(
    command: &Command,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    match command {
        Command::Next(arguments) => next::run(arguments, console, reach).await,
        Command::Run(arguments) => Box::pin(run::run(arguments, console, reach)).await,
        Command::Settle(arguments) => Box::pin(settle::run(arguments, console, reach)).await,
    }
}
