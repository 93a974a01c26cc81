//! Arguments that several commands share. Each command defines its own arguments in [`crate::commands`].

use std::{ffi::OsString, path::PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::{cluster::BackupPlace, commands, console::ColourChoice, exit::Exit, failure::Failure};

/// Highly available kubeadm control planes, over the tools you already run.
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version,
    max_term_width = 100,
    disable_help_subcommand = true,
    before_help = "\
Examples:
  quorate init demo.yaml                a commented cluster file to start from
  quorate plan -f demo.yaml             what would change, and why
  quorate apply -f demo.yaml            apply it, after asking once
  quorate status -f demo.yaml           the cluster's health, and which failures it survives
  quorate explain would-lose-quorum     more about an error code"
)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
    /// The options of every command.
    #[command(flatten)]
    pub global: GlobalArguments,
}

impl Cli {
    /// Parses a command line. The commands that run on hosts have a small parser: the tree of all commands would delay each session, and stay in
    /// the load balancer's heap. Help and errors always come from the complete one.
    pub(crate) fn from_arguments(arguments: &[OsString]) -> Result<Self, clap::Error> {
        let Ok(HostCli { command, global }) = HostCli::try_parse_from(arguments) else {
            return Self::try_parse_from(arguments);
        };
        let command = match command {
            HostCommand::Lb(command) => Command::Lb(command),
            HostCommand::Node(command) => Command::Node(command),
        };
        Ok(Self { command, global })
    }
}

#[derive(Parser)]
struct HostCli {
    #[command(subcommand)]
    command: HostCommand,
    #[command(flatten)]
    global: GlobalArguments,
}

#[derive(Subcommand)]
enum HostCommand {
    #[command(subcommand)]
    Lb(commands::lb::Command),
    #[command(subcommand)]
    Node(commands::node::Command),
}

/// The options of every command.
#[derive(Debug, Args)]
pub struct GlobalArguments {
    /// When to use colours: auto, always or never. NO_COLOR and CLICOLOR_FORCE are respected.
    #[arg(
        long,
        global = true,
        value_enum,
        value_name = "WHEN",
        default_value_t,
        hide_possible_values = true,
        help_heading = "Global options"
    )]
    pub color: ColourChoice,
    /// What to log on stderr, as `warn` or `quorate_exec=debug`.
    #[arg(
        long,
        global = true,
        value_name = "FILTER",
        env = "QUORATE_LOG",
        default_value = "warn",
        help_heading = "Global options"
    )]
    pub log: String,
    /// Multiply the time limits for hosts and steps by this number, from 1 to 10.
    #[arg(long, global = true, value_name = "N", env = "QUORATE_TIMEOUT_SCALE", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10), help_heading = "Global options")]
    pub timeout_scale: u32,
}

/// A command.
#[derive(Debug, Subcommand)]
#[expect(
    missing_docs,
    reason = "the help of a command is written at its arguments"
)]
pub enum Command {
    Quickstart(commands::quickstart::Arguments),
    Init(commands::init::Arguments),
    Plan(commands::plan::Arguments),
    Apply(commands::apply::Arguments),
    Adopt(commands::adopt::Arguments),
    Convert(commands::convert::Arguments),
    Replace(commands::replace::Arguments),
    Remove(commands::remove::Arguments),
    Repair(commands::repair::Arguments),
    Upgrade(commands::upgrade::Arguments),
    Maintain(commands::maintain::Arguments),
    Reboot(commands::reboot::Arguments),
    Tune(commands::tune::Arguments),
    #[command(subcommand)]
    Etcd(commands::etcd::Command),
    #[command(subcommand)]
    Certs(commands::certs::Command),
    Status(commands::status::Arguments),
    Kubeconfig(commands::kubeconfig::Arguments),
    Destroy(commands::destroy::Arguments),
    Trust(commands::trust::Arguments),
    #[command(subcommand)]
    Backup(commands::backup::Command),
    Restore(commands::restore::Arguments),
    Recover(commands::recover::Arguments),
    #[command(subcommand)]
    Bundle(commands::bundle::Command),
    #[command(subcommand)]
    Local(commands::local::Command),
    #[command(subcommand)]
    Lb(commands::lb::Command),
    #[command(subcommand)]
    Drill(commands::drill::Command),
    #[command(subcommand)]
    Lint(commands::lint::Command),
    #[command(subcommand)]
    Infra(commands::infra::Command),
    #[command(subcommand)]
    Journal(commands::journal::Command),
    #[command(subcommand)]
    Lock(commands::lock::Command),
    #[command(subcommand)]
    Step(commands::step::Command),
    // The earlier names of `step next` and `step run`.
    #[command(hide = true)]
    Requests(commands::requests::Arguments),
    #[command(hide = true)]
    Provide(commands::provide::Arguments),
    Hosts(commands::hosts::Arguments),
    Explain(commands::explain::Arguments),
    Schema(commands::schema::Arguments),
    Completion(commands::completion::Arguments),
    Version(commands::version::Arguments),
    #[command(subcommand, hide = true)]
    Node(commands::node::Command),
}

/// Which cluster.
#[derive(Clone, Debug, Args)]
pub struct FileArgument {
    /// The cluster file.
    #[arg(
        short,
        long,
        value_name = "FILE",
        env = "QUORATE_FILE",
        default_value = "cluster.yaml"
    )]
    pub file: PathBuf,
}

/// How data is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// For people.
    #[default]
    Text,
    /// For programs: one object with `apiVersion` and `kind`. Keys are added, never renamed.
    Json,
}

/// How data is written.
#[derive(Clone, Copy, Debug, Args)]
pub struct OutputArgument {
    /// Output format: text for people, json for programs.
    #[arg(
        short,
        long,
        value_enum,
        value_name = "FORMAT",
        default_value_t,
        hide_possible_values = true
    )]
    pub output: Output,
}

/// Risks that are accepted.
#[derive(Clone, Debug, Default, Args)]
pub struct AcceptArgument {
    /// Ignore one check for one node, as in `clock-differs=cp-2`. May be repeated. No option ignores all checks.
    #[arg(long, value_name = "RISK=NODE")]
    pub accept: Vec<quorate_plan::Acceptance>,
}

/// Where a backup goes that leaves its host.
#[derive(Clone, Debug, Default, Args)]
pub struct BackupArgument {
    /// Directory on this machine for the encrypted backup. Default: a directory in the cluster's state on this machine.
    #[arg(long, value_name = "DIR", conflicts_with = "undo")]
    backup: Option<PathBuf>,
    /// Encrypt the backup for this public key: `age1…`, `ssh-ed25519 …` or `ssh-rsa …`. May be repeated. Default: an identity that Quorate creates once on this machine.
    #[arg(long, value_name = "RECIPIENT", conflicts_with = "undo")]
    backup_recipient: Vec<String>,
}

impl BackupArgument {
    /// # Errors
    /// If a recipient is invalid, so that the backup could not be decrypted.
    pub fn place(&self) -> Result<BackupPlace, Failure> {
        let recipients: Result<_, _> = self
            .backup_recipient
            .iter()
            .map(|text| quorate_backup::keys::recipient(text))
            .collect();
        let recipients = recipients.map_err(|error| Failure::from_error(Exit::Usage, &error))?;
        let absolute = |folder: &PathBuf| {
            std::path::absolute(folder).map_err(|error| {
                Failure::doing(
                    Exit::Unexpected,
                    "could not read the working directory",
                    &error,
                )
            })
        };
        Ok(BackupPlace {
            folder: self.backup.as_ref().map(absolute).transpose()?,
            recipients,
        })
    }
}

/// Parses a duration in whole seconds, minutes, hours or days: `90s`, `10m`, `24h`, `7d`. At least a second, at most a year.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    let expected = || "expected a time like 90s, 10m, 24h or 7d, at most 365d".to_owned();
    let (number, unit) = text
        .split_at_checked(text.len().saturating_sub(1))
        .ok_or_else(expected)?;
    let unit = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 86_400,
        _ => return Err(expected()),
    };
    let number: u64 = number.parse().map_err(|_| expected())?;
    let seconds = number.checked_mul(unit).ok_or_else(expected)?;
    (1..=365 * 86_400)
        .contains(&seconds)
        .then_some(seconds)
        .ok_or_else(expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parser_for_hosts_agrees_with_the_complete_one() {
        let shown = |parsed: Result<Cli, clap::Error>| match parsed {
            Ok(cli) => format!("{cli:?}"),
            Err(error) => error.to_string(),
        };
        for (line, is_for_hosts) in [
            ("quorate lb run --config lb.json --log debug", true),
            ("quorate --color never node serve", true),
            ("quorate lb run", false),
            ("quorate lb help", false),
            ("quorate lb --help", false),
            ("quorate --version lb status", false),
            ("quorate status", false),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(
                HostCli::try_parse_from(&words).is_ok(),
                is_for_hosts,
                "{line}"
            );
            assert_eq!(
                shown(Cli::from_arguments(&words)),
                shown(Cli::try_parse_from(&words))
            );
        }
    }
}
