//! The list of commands, and the overview that `--help` prints. Start at [`Cli`].

use std::ffi::OsString;

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::{commands, console::ColourChoice};

/// The commands by task, each with a summary that fits into 80 columns.
#[rustfmt::skip]
const OVERVIEW: &[(&str, &[(&str, &str)])] = &[
    ("Every day", &[
        ("status", "Show the cluster's health, and which failures it survives"),
        ("check", "Start pods on the nodes, and test their network, DNS and logs"),
        ("plan", "Show what `apply` would change, and why"),
        ("apply", "Create or change the cluster as described in its file"),
        ("kubeconfig", "Write the admin's or a user's kubeconfig"),
        ("explain", "Explain an error code, and what to do"),
    ]),
    ("Get a cluster", &[
        ("quickstart", "Try Quorate with a cluster on this machine"),
        ("init", "Write a cluster file"),
        ("validate", "Check a cluster file, without contacting its hosts"),
        ("trust", "Compare and pin the SSH keys of your hosts"),
        ("adopt", "Check whether Quorate can manage an existing cluster"),
        ("convert", "Make a single control-plane node highly available"),
    ]),
    ("Maintain", &[
        ("upgrade", "Upgrade Kubernetes"),
        ("tune", "Apply the components' arguments, files and timers"),
        ("maintain", "Run a command on one node after the other"),
        ("reboot", "Reboot one node after the other"),
        ("certs", "Renew certificates and CAs"),
        ("encryption", "Show and rotate the key that encrypts Secrets"),
        ("etcd", "Show, defragment and upgrade etcd"),
        ("replace", "Replace or reinstall a node"),
        ("remove", "Remove a node"),
        ("repair", "Clean up after failed joins and lost hosts"),
    ]),
    ("Prepare for failures, and recover", &[
        ("backup", "Take, schedule, list and check backups"),
        ("monitor", "Test the heartbeat and the webhook of the nodes' monitor"),
        ("drill", "Cause a failure under load, and measure it"),
        ("restore", "Restore the cluster from a backup"),
        ("recover", "Rebuild the control plane from a surviving node"),
        ("journal", "Show what earlier runs did"),
        ("lock", "Show or release the cluster's lock"),
    ]),
    ("Hosts and components", &[
        ("hosts", "Show the hosts of a cluster file"),
        ("tunnel", "Reach the endpoint through a node"),
        ("infra", "Run Terraform, with a quorum check"),
        ("lint", "Check a Terraform plan or a load balancer"),
        ("bundle", "Build, fetch and verify Kubernetes' components"),
        ("lb", "Run or control the load balancer"),
        ("local", "Manage local hosts"),
        ("destroy", "Destroy a cluster of local hosts"),
    ]),
    ("For other tools", &[
        ("step", "Run a plan step by step, as Ansible does"),
        ("schema", "Print the JSON Schema of the cluster file"),
        ("completion", "Print a completion script for a shell"),
        ("version", "Print the version, the commit and the hashes"),
    ]),
];

/// Highly available kubeadm control planes, over the tools you already run.
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version = crate::build_info::version(),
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
    /// The tree of all commands, with an overview by task as its help.
    pub fn tree() -> clap::Command {
        let mut help = "{before-help}{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
        let styles = clap::builder::Styles::default();
        let (header, literal) = (styles.get_header(), styles.get_literal());
        for (task, commands) in OVERVIEW {
            help += &format!("\n{header}{task}:{header:#}\n");
            for (name, summary) in *commands {
                help += &format!("  {literal}{name:<10}{literal:#}  {summary}\n");
            }
        }
        Self::command().help_template(format!("{help}\n{header}Options:{header:#}\n{{options}}"))
    }

    /// Parses a command line. The commands that run on hosts have a small parser: the tree of all commands would delay each session, and stay in
    /// the load balancer's heap. Help and errors always come from the complete one.
    pub(crate) fn from_arguments(arguments: &[OsString]) -> Result<Self, clap::Error> {
        #[cfg(linux)]
        if let Ok(HostCli { command, global }) = HostCli::try_parse_from(arguments) {
            let command = match command {
                HostCommand::Lb(command) => Command::Lb(command),
                HostCommand::Node(command) => Command::Node(command),
            };
            return Ok(Self { command, global });
        }
        let mut arguments = arguments.to_vec();
        if arguments.get(1).is_some_and(|first| first == "help") {
            arguments.remove(1);
            arguments.push("--help".into());
        }
        Self::from_arg_matches(&Self::tree().try_get_matches_from(arguments)?)
    }
}

#[cfg(linux)]
#[derive(Parser)]
struct HostCli {
    #[command(subcommand)]
    command: HostCommand,
    #[command(flatten)]
    global: GlobalArguments,
}

#[cfg(linux)]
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
    #[cfg(linux)]
    Quickstart(commands::quickstart::Arguments),
    #[cfg(not(linux))]
    Quickstart(commands::needs_linux::Arguments),
    Init(commands::init::Arguments),
    Validate(commands::validate::Arguments),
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
    #[command(subcommand)]
    Encryption(commands::encryption::Command),
    Status(commands::status::Arguments),
    Check(commands::status::CheckArguments),
    #[command(subcommand)]
    Monitor(commands::monitor::Command),
    Kubeconfig(commands::kubeconfig::Arguments),
    #[cfg(linux)]
    Destroy(commands::destroy::Arguments),
    #[cfg(not(linux))]
    Destroy(commands::needs_linux::Arguments),
    Trust(commands::trust::Arguments),
    #[command(subcommand)]
    Backup(commands::backup::Command),
    Restore(commands::restore::Arguments),
    Recover(commands::recover::Arguments),
    #[command(subcommand)]
    Bundle(commands::bundle::Command),
    #[cfg(linux)]
    #[command(subcommand)]
    Local(commands::local::Command),
    #[cfg(not(linux))]
    Local(commands::needs_linux::Arguments),
    #[cfg(linux)]
    #[command(subcommand)]
    Lb(commands::lb::Command),
    #[cfg(not(linux))]
    Lb(commands::needs_linux::Arguments),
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
    Requests(commands::step::next::Arguments),
    #[command(hide = true)]
    Provide(commands::step::run::Arguments),
    Hosts(commands::hosts::Arguments),
    Tunnel(commands::tunnel::Arguments),
    Explain(commands::explain::Arguments),
    Schema(commands::schema::Arguments),
    Completion(commands::completion::Arguments),
    Version(commands::version::Arguments),
    #[cfg(linux)]
    #[command(subcommand, hide = true)]
    Node(commands::node::Command),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overview_has_each_command_once() {
        let tree = Cli::command();
        let visible = tree.get_subcommands().filter(|one| !one.is_hide_set());
        let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
        let listed = OVERVIEW.iter().flat_map(|(_, commands)| *commands);
        let mut listed: Vec<&str> = listed.map(|(name, _)| *name).collect();
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible);
    }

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
                shown(
                    Cli::tree()
                        .try_get_matches_from(&words)
                        .and_then(|found| Cli::from_arg_matches(&found))
                )
            );
        }
    }
}
