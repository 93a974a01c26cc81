//! `quorate node`: commands that the operator's machine starts on hosts. Users do not run them.

use clap::Subcommand;
use quorate_base::escape;
use quorate_node::Paths;
use quorate_plan::protocol::wire::{Answer, FRAME_BYTES_MAX, GREETING, RelayedRequest};
use tokio::io::AsyncReadExt as _;

use crate::{console::Console, exit::Exit, failure::Failure, host_programs};

/// What the operator's machine starts on hosts.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Answer an operator's machine on stdin and stdout until they close.
    Serve,
    /// Answer one request that configuration management brings: JSON on stdin, JSON on stdout, progress on stderr.
    Run,
    /// Pull images by this host's containerd: the greeting line, then what became of each.
    Pull {
        /// References.
        #[arg(value_name = "IMAGE", required = true)]
        images: Vec<String>,
    },
    /// Give what was kept before a conversion, sealed: the greeting line, then its parts on stdout.
    Backup {
        /// An age recipient. May be repeated.
        #[arg(long, value_name = "RECIPIENT", required = true)]
        to: Vec<String>,
    },
    /// Read an order on stdin, and write the greeting line, progress and an encrypted archive.
    SendArchive,
    /// Write the greeting line, and extract the archive of a restore from stdin.
    ReceiveArchive {
        /// The size of its snapshot.
        snapshot_bytes: u64,
    },
    /// Write the greeting line, and restore the archive from stdin into a temporary etcd.
    TryRestore {
        /// The size of its snapshot.
        snapshot_bytes: u64,
    },
    /// Revert the fault of a drill, if there is one.
    RevertFault,
    /// Take a backup and keep it on this host.
    ScheduledBackup,
    /// Clean up after a scheduled backup, and record that it was killed if systemd says so.
    AfterScheduledBackup,
    /// Judge the control plane once, and report the verdict.
    Monitor,
    /// Forward the connection on stdin to a component's metrics.
    ForwardMetrics,
}

/// Runs the command.
///
/// # Errors
/// If the connection fails, or the input is no valid request.
pub async fn run(command: &Command, console: &mut Console) -> Result<(), Failure> {
    quorate_node::keep_memory_private();
    match command {
        Command::Serve => {
            let (input, output) = (tokio::io::stdin(), tokio::io::stdout());
            quorate_node::serve(input, output, Paths::host())
                .await
                .map_err(|error| Failure::from_error(Exit::Unexpected, &error))
        }
        Command::Run => answer_one(console).await,
        Command::Pull { images } => {
            let mut out = std::io::stdout();
            greet(&mut out)?;
            quorate_node::pull_images(&Paths::host(), images, &mut out)
                .await
                .map_err(|error| Failure::from_error(Exit::Unexpected, &error))
        }
        Command::Backup { to } => {
            greet(&mut std::io::stdout())?;
            quorate_node::send_backup(&Paths::host(), to, std::io::stdout())
                .await
                .map_err(failed)
        }
        Command::SendArchive => {
            greet(&mut std::io::stdout())?;
            let order = serde_json::from_reader(std::io::stdin())
                .map_err(|error| Failure::from_error(Exit::Usage, &error))?;
            quorate_node::send_archive(&Paths::host(), &order, std::io::stdout())
                .await
                .map_err(failed)
        }
        Command::ReceiveArchive { snapshot_bytes } => {
            greet(&mut std::io::stdout())?;
            quorate_node::receive_archive(&Paths::host(), *snapshot_bytes, std::io::stdin().lock())
                .map_err(failed)
        }
        Command::TryRestore { snapshot_bytes } => {
            greet(&mut std::io::stdout())?;
            let trial = quorate_node::try_restore(
                std::io::stdin(),
                *snapshot_bytes,
                None,
                "/".as_ref(),
                &|_| {},
            );
            console.line(Box::pin(trial).await.map_err(failed)?)
        }
        Command::RevertFault => quorate_node::revert_fault(&Paths::host())
            .await
            .map_err(failed),
        Command::ScheduledBackup => {
            let voice = console.voice();
            quorate_node::run_scheduled(&Paths::host(), &|line| voice.say(line))
                .await
                .map_err(failed)
        }
        Command::Monitor => {
            let voice = console.voice();
            Box::pin(quorate_node::run_monitor(&Paths::host(), &|line| {
                voice.say(line)
            }))
            .await
            .map_err(failed)
        }
        Command::ForwardMetrics => quorate_node::forward_metrics(&Paths::host())
            .await
            .map_err(failed),
        Command::AfterScheduledBackup => {
            let [result, status] = ["SERVICE_RESULT", "EXIT_STATUS"]
                .map(|name| std::env::var(name).unwrap_or_else(|_| "unknown".to_owned()));
            let voice = console.voice();
            quorate_node::after_scheduled(&Paths::host(), &result, &status, &|line| voice.say(line))
                .map_err(failed)
        }
    }
}

/// An error with all its causes in one line, which is what the operator's machine shows.
fn failed(error: impl std::error::Error) -> Failure {
    Failure::new(Exit::StepFailed, escape::chain(&error))
}

/// Prints the line by which the operator's machine recognizes this binary. Without it, the output may come from a shell.
fn greet(out: &mut impl std::io::Write) -> Result<(), Failure> {
    let own = host_programs::own()?;
    let greeted = writeln!(out, "{GREETING} {}", own.hash()).and_then(|()| out.flush());
    greeted.map_err(|error| Failure::from_error(Exit::Unexpected, &error))
}

async fn answer_one(console: &mut Console) -> Result<(), Failure> {
    let mut text = Vec::new();
    tokio::io::stdin()
        .take(u64::from(FRAME_BYTES_MAX))
        .read_to_end(&mut text)
        .await
        .map_err(|error| Failure::doing(Exit::Usage, "could not read the request", &error))?;
    let relayed: RelayedRequest = serde_json::from_slice(&text).map_err(|error| {
        Failure::doing(
            Exit::Usage,
            "the request is not valid for this version of quorate",
            &error,
        )
    })?;
    let mut progress = |line: String| console.say(line);
    let answer = quorate_node::run(relayed, Paths::host(), &mut progress)
        .await
        .map_err(|error| Failure::from_error(Exit::Unexpected, &error))?;
    // This message is for people. The response contains the refusal as data.
    if let Answer::Refused(refusal) = &answer {
        console.say(escape::text(&refusal.to_string()));
    }
    let mut text = serde_json::to_string(&answer).expect("an answer is plain data");
    text.push('\n');
    console.data(&text)
}
