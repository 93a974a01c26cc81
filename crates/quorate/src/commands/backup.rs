//! `quorate backup`: takes, schedules, lists, checks and deletes backups. `quorate restore` uses them.

mod bucket;
pub(super) mod by_default;
pub(super) mod cluster_file;
pub(super) mod create;
mod fetch;
pub(super) mod open;
mod places;
pub(super) mod recipients;
mod schedule;
mod stored;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_backup::store::Store;

use crate::{cluster::ClusterFile, console::Console, exit::Exit, failure::Failure, reach::Reach};

/// Take, schedule, list and check encrypted backups of the control plane.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate backup create -f demo.yaml
  quorate backup schedule -f demo.yaml      on each control-plane node, every 12 hours
  quorate backup list -f demo.yaml
  quorate backup fetch --s3 s3://backups/demo -f demo.yaml
  quorate backup verify FILE --restore
  quorate backup unpack FILE restored --identity key.txt")]
pub enum Command {
    /// Take a backup and save it on this machine. With --s3, also upload it.
    ///
    /// The node first restores the snapshot into a temporary etcd and compares the number of its keys. The cluster is not interrupted.
    Create(create::CreateArguments),
    /// Let the control-plane nodes take and keep backups. Options that you leave out keep their values.
    Schedule(schedule::Arguments),
    /// Copy a backup to this machine: from a control-plane node or the cluster file's bucket, or only from the bucket of --s3. Then verify it with your key.
    Fetch(fetch::Arguments),
    /// List the backups on this machine, on the control-plane nodes and in the bucket of the cluster file or of --s3, newest first.
    List(stored::ListArguments),
    /// Delete old backups on this machine, or in the bucket of --s3. A damaged backup never displaces an intact one.
    Prune(stored::PruneArguments),
    /// Decrypt a backup and verify all its checksums.
    Verify(open::VerifyArguments),
    /// Verify a backup and list its content.
    Show(open::ShowArguments),
    /// Unpack a backup into a new folder that only you can open. It contains private keys.
    Unpack(open::UnpackArguments),
}

/// Runs the command.
///
/// # Errors
/// If a backup cannot be taken, read or decrypted, or is incomplete.
pub async fn run(
    command: &Command,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    match command {
        Command::Create(arguments) => create::create(arguments, console, reach).await,
        Command::Schedule(arguments) => schedule::run(arguments, console, reach).await,
        Command::Fetch(arguments) => fetch::run(arguments, console, reach).await,
        Command::List(arguments) => stored::list(arguments, console, reach).await,
        Command::Prune(arguments) => stored::prune(arguments, console, reach).await,
        Command::Verify(arguments) => open::verify(arguments, console, reach).await,
        Command::Show(arguments) => open::show(arguments, console, reach),
        Command::Unpack(arguments) => open::unpack(arguments, console, reach),
    }
}

/// Where this machine keeps backups.
#[derive(Debug, Default, Args)]
pub(super) struct DirectoryArgument {
    /// The directory for backups on this machine. Default: one in the cluster's state.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl DirectoryArgument {
    pub(super) fn store(&self, cluster: &ClusterFile) -> Store {
        Store {
            folder: self.dir.clone().unwrap_or_else(|| cluster.backup_folder()),
            cluster: cluster.spec.name.clone(),
        }
    }
}

/// The error for a directory of backups.
pub(super) fn unusable(store: &Store) -> impl Fn(std::io::Error) -> Failure + '_ {
    |error| {
        Failure::doing(
            Exit::Unexpected,
            format!("could not use the backups in `{}`", store.folder.display()),
            &error,
        )
    }
}
