//! The command line. It is a library, so that test scripts can run it against an in-memory cluster. [`run`] is the entry point of the process.
//! [`run_in`] takes a console and a connection to clusters.
//!
//! The command line makes no decisions about clusters. [`commands`] has one file per command, [`show`] creates their output, and only [`console`]
//! accesses the terminal.
//!
//! # Invariants
//! - `text_file.rs` reads every file that a user names, in the encodings that editors write.
//! - Only `quorate-node`, `quorate-lb` and `quorate-local` need Linux. The feature `linux` adds them, as `cfg(linux)`. Other commands reach local
//!   hosts only through `local_hosts.rs`.
//! - A host only gets the program for its processor (`host_programs.rs`), and no image from a host with another one.
//! - Official components need no bundle: `Intent.bundle` then has an empty ID and the official image names (`official.rs`).
//! - Libraries never use the terminal. They report through callbacks and events.

mod alert_urls;
pub mod args;
pub mod backup_key;
mod build_info;
pub mod cli;
pub mod cluster;
pub mod commands;
pub mod console;
mod descriptors;
pub mod exit;
pub mod failure;
pub mod fence_file;
pub mod host_programs;
pub mod interrupts;
pub mod known;
#[cfg_attr(not(linux), path = "local_hosts/absent.rs")]
mod local_hosts;
mod official;
pub mod reach;
pub mod reference;
pub mod saved;
pub mod saved_infra;
pub mod show;
pub mod state;
mod sudo;
pub mod text_file;

use std::{ffi::OsString, process::ExitCode};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use tokio::runtime;

use crate::{
    cli::{Cli, Command},
    console::{ColourChoice, Console},
    exit::Exit,
    failure::Failure,
    reach::Reach,
};

/// Runs the command of this process.
pub fn run() -> ExitCode {
    let mut console = Console::of_process();
    descriptors::allow_many();
    let cli = match understand(std::env::args_os(), &mut console) {
        Ok(cli) => cli,
        Err(exit) => return exit.into(),
    };
    quorate_base::timeouts::set_scale(cli.global.timeout_scale);
    let mut runtime = match cli.command {
        // The load balancer's health checks need a thread without other work. Forwarding uses separate threads.
        #[cfg(linux)]
        Command::Lb(commands::lb::Command::Run(_)) => runtime::Builder::new_current_thread(),
        // These run often, and on machines with many processors.
        #[cfg(linux)]
        Command::Node(
            commands::node::Command::Monitor | commands::node::Command::ForwardMetrics,
        ) => runtime::Builder::new_current_thread(),
        _ => runtime::Builder::new_multi_thread(),
    };
    match runtime.enable_all().build() {
        Ok(runtime) => {
            let exit = runtime.block_on(execute(&cli, &mut console, &reach::Ssh));
            // A pending read of stdin must not delay the exit.
            runtime.shutdown_background();
            exit.into()
        }
        Err(error) => {
            console.failure(&Failure::doing(Exit::Unexpected, "could not start", &error));
            Exit::Unexpected.into()
        }
    }
}

/// Runs a command with the given console and connection to clusters.
pub async fn run_in(
    arguments: impl IntoIterator<Item = OsString>,
    console: &mut Console,
    reach: &impl Reach,
) -> Exit {
    match understand(arguments, console) {
        Ok(cli) => execute(&cli, console, reach).await,
        Err(exit) => exit,
    }
}

fn understand(
    arguments: impl IntoIterator<Item = OsString>,
    console: &mut Console,
) -> Result<Cli, Exit> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    console.set_colour(colour_choice(&arguments));
    let cli = Cli::from_arguments(&arguments).map_err(|error| misunderstood(&error, console))?;
    console.set_colour(cli.global.color);
    log(&cli.global.log, console);
    Ok(cli)
}

async fn execute(cli: &Cli, console: &mut Console, reach: &impl Reach) -> Exit {
    match command(&cli.command, console, reach).await {
        Ok(()) => Exit::Done,
        Err(failure) => {
            console.failure(&failure);
            failure.exit
        }
    }
}

async fn command(
    command: &Command,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    match command {
        #[cfg(linux)]
        Command::Quickstart(arguments) => {
            commands::quickstart::run(arguments, console, reach).await
        }
        #[cfg(not(linux))]
        Command::Quickstart(_) => Err(Failure::needs_linux("`quorate quickstart`")),
        #[cfg(not(linux))]
        Command::Destroy(_) => Err(Failure::needs_linux("`quorate destroy`")),
        #[cfg(not(linux))]
        Command::Local(_) => Err(Failure::needs_linux("`quorate local`")),
        #[cfg(not(linux))]
        Command::Lb(_) => Err(Failure::needs_linux("`quorate lb`")),
        Command::Init(arguments) => commands::init::run(arguments, console),
        Command::Validate(arguments) => commands::validate::run(arguments, console, reach),
        Command::Plan(arguments) => commands::plan::run(arguments, console, reach).await,
        Command::Apply(arguments) => commands::apply::run(arguments, console, reach).await,
        Command::Adopt(arguments) => commands::adopt::run(arguments, console, reach).await,
        Command::Convert(arguments) => commands::convert::run(arguments, console, reach).await,
        Command::Replace(arguments) => commands::replace::run(arguments, console, reach).await,
        Command::Remove(arguments) => commands::remove::run(arguments, console, reach).await,
        Command::Repair(arguments) => commands::repair::run(arguments, console, reach).await,
        Command::Upgrade(arguments) => {
            Box::pin(commands::upgrade::run(arguments, console, reach)).await
        }
        Command::Maintain(arguments) => {
            Box::pin(commands::maintain::run(arguments, console, reach)).await
        }
        Command::Etcd(command) => Box::pin(commands::etcd::run(command, console, reach)).await,
        Command::Tune(arguments) => Box::pin(commands::tune::run(arguments, console, reach)).await,
        Command::Reboot(arguments) => commands::reboot::run(arguments, console, reach).await,
        Command::Encryption(command) => commands::encryption::run(command, console, reach).await,
        Command::Certs(command) => commands::certs::run(command, console, reach).await,
        Command::Status(arguments) => commands::status::run(arguments, console, reach).await,
        Command::Check(arguments) => commands::status::check(arguments, console, reach).await,
        Command::Monitor(command) => {
            Box::pin(commands::monitor::run(command, console, reach)).await
        }
        Command::Kubeconfig(arguments) => {
            commands::kubeconfig::run(arguments, console, reach).await
        }
        #[cfg(linux)]
        Command::Destroy(arguments) => commands::destroy::run(arguments, console).await,
        Command::Trust(arguments) => commands::trust::run(arguments, console).await,
        Command::Backup(command) => commands::backup::run(command, console, reach).await,
        Command::Restore(arguments) => commands::restore::run(arguments, console, reach).await,
        Command::Recover(arguments) => commands::recover::run(arguments, console, reach).await,
        Command::Bundle(command) => commands::bundle::run(command, console).await,
        #[cfg(linux)]
        Command::Local(command) => commands::local::run(command, console).await,
        #[cfg(linux)]
        Command::Lb(command) => commands::lb::run(command, console).await,
        Command::Drill(command) => Box::pin(commands::drill::run(command, console)).await,
        #[cfg(linux)]
        Command::Node(command) => commands::node::run(command, console).await,
        Command::Lint(command) => commands::lint::run(command, console, reach).await,
        Command::Infra(command) => commands::infra::run(command, console, reach).await,
        Command::Journal(command) => commands::journal::run(command, console, reach),
        Command::Lock(command) => commands::lock::run(command, console, reach).await,
        Command::Step(command) => Box::pin(commands::step::run(command, console, reach)).await,
        Command::Requests(arguments) => commands::step::next::run(arguments, console, reach).await,
        Command::Provide(arguments) => commands::step::run::run(arguments, console, reach).await,
        Command::Hosts(arguments) => commands::hosts::run(arguments, console, reach),
        Command::Tunnel(arguments) => Box::pin(commands::tunnel::run(arguments, console)).await,
        Command::Explain(arguments) => commands::explain::run(arguments, console),
        Command::Schema(arguments) => commands::schema::run(arguments, console),
        Command::Completion(arguments) => {
            commands::completion::run(arguments, &Cli::tree(), console)
        }
        Command::Version(arguments) => commands::version::run(arguments, console),
    }
}

/// Reads `--color` before the arguments are parsed, so that it also applies to errors in the arguments.
fn colour_choice(arguments: &[OsString]) -> ColourChoice {
    use clap::ValueEnum as _;
    let texts: Vec<&str> = arguments.iter().filter_map(|raw| raw.to_str()).collect();
    let given = texts.iter().enumerate().find_map(|(i, text)| {
        text.strip_prefix("--color=")
            .or_else(|| (*text == "--color").then(|| texts.get(i + 1).copied())?)
    });
    given
        .and_then(|word| ColourChoice::from_str(word, false).ok())
        .unwrap_or_default()
}

/// Prints what clap returns instead of arguments. Help and version go to stdout, usage errors to stderr.
fn misunderstood(error: &clap::Error, console: &mut Console) -> Exit {
    let text = error.render();
    let show = |colour: bool| {
        if colour {
            text.ansi().to_string()
        } else {
            text.to_string()
        }
    };
    if error.use_stderr() {
        let text = show(console.paint_err().colour);
        console.ask(text);
        if let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg)
            && error.kind() == ErrorKind::UnknownArgument
            && !word.starts_with('-')
            && [".yaml", ".yml"].iter().any(|end| word.ends_with(end))
        {
            let file = quorate_base::escape::line(&quorate_base::escape::shell_word(word));
            console.failure(
                &Failure::silent(Exit::Usage).hint(format!("name a cluster file with `-f {file}`")),
            );
        }
        return Exit::Usage;
    }
    let text = show(console.paint_out().colour);
    match console.data(&text) {
        Ok(()) => Exit::Done,
        Err(failure) => failure.exit,
    }
}

/// Writes logs to stderr, without timestamps. The journal has the time of each event.
fn log(filter: &str, console: &mut Console) {
    let filter = match tracing_subscriber::EnvFilter::try_new(filter) {
        Ok(filter) => filter,
        Err(error) => {
            console.warn(format!(
                "the log filter `{}` is invalid: {error}",
                quorate_base::escape::line(filter)
            ));
            return;
        }
    };
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(console.paint_err().colour)
        .without_time()
        .with_target(false)
        .finish();
    // Test scripts run several commands in one process. The filter of the first one stays active.
    let _already_set = tracing::subscriber::set_global_default(subscriber);
}
