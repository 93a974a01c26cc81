//! `quorate backup`: takes, schedules, lists, checks and deletes backups. `quorate restore` uses them.

mod bucket;
pub(super) mod by_default;
pub(super) mod create;
pub(super) mod open;
mod schedule;
mod stored;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_backup::{keys, store::Store};
use quorate_plan::{Ensure, HostState, Intent, Plan};

use crate::{
    cluster::{self, ClusterFile},
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::Reach,
};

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
    /// The node first restores the snapshot into a temporary etcd and compares the hash of its keys. The cluster is not interrupted.
    Create(create::CreateArguments),
    /// Let the control-plane nodes take and keep backups. Options that you leave out keep their values.
    Schedule(schedule::Arguments),
    /// Copy a backup to this machine: from a control-plane node, or from the bucket of --s3.
    Fetch(create::FetchArguments),
    /// List the backups on this machine, on the control-plane nodes and in the bucket of --s3, newest first.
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
        Command::Fetch(arguments) => create::fetch(arguments, console, reach).await,
        Command::List(arguments) => stored::list(arguments, console, reach).await,
        Command::Prune(arguments) => stored::prune(arguments, console, reach).await,
        Command::Verify(arguments) => open::verify(arguments, console, reach).await,
        Command::Show(arguments) => open::show(arguments, console, reach),
        Command::Unpack(arguments) => open::unpack(arguments, console, reach),
    }
}

/// Where this machine keeps backups.
#[derive(Debug, Args)]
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

/// Who can decrypt a backup.
#[derive(Debug, Args)]
pub(super) struct RecipientArgument {
    /// Encrypt for this age recipient, `age1…`. May be repeated. Default: those of the cluster file, or an identity that Quorate creates once on this machine.
    #[arg(long, value_name = "RECIPIENT")]
    recipient: Vec<String>,
}

impl RecipientArgument {
    pub(super) fn recipients(
        &self,
        cluster: &ClusterFile,
        console: &mut Console,
    ) -> Result<Vec<String>, Failure> {
        for recipient in &self.recipient {
            keys::recipient(recipient).map_err(|error| Failure::from_error(Exit::Usage, &error))?;
        }
        if !self.recipient.is_empty() {
            return Ok(self.recipient.clone());
        }
        match cluster.file_recipients() {
            [] => own_key(cluster, console),
            named => Ok(named.to_vec()),
        }
    }
}

/// The recipients of the operator's key. Creates the key if there is none, and warns then.
pub(super) fn own_key(
    cluster: &ClusterFile,
    console: &mut Console,
) -> Result<Vec<String>, Failure> {
    let path = cluster.directories.backup_identity();
    let is_new = !path.exists();
    let own = cluster::own_identity(&cluster.directories)
        .map_err(|error| Failure::new(Exit::Unexpected, error))?;
    if is_new {
        console.warn(format!(
            "created the key `{}`. Copy it to another machine: no backup can be opened without it",
            path.display()
        ));
    }
    Ok(own)
}

/// Creates the operator's key if the schedule in the cluster file may need it. A plan names the recipients, so this comes before planning.
pub(super) fn prepare_own_key(cluster: &ClusterFile, console: &mut Console) -> Result<(), Failure> {
    if cluster.schedules_without_recipients() {
        own_key(cluster, console)?;
    }
    Ok(())
}

/// Names the operator's key if the plan schedules backups for it.
///
/// # Errors
/// If this machine lacks that key, because another one saved the plan. That machine may be gone, and the key with it.
pub(super) fn confirm_own_key(
    plan: &Plan,
    intent: &Intent,
    cluster: &ClusterFile,
    console: &mut Console,
) -> Result<(), Failure> {
    let uses_it = plan.steps().any(|step| {
        matches!(&step.ensure, Ensure::Host(HostState::BackupsScheduled(state))
            if state.schedule.as_ref().is_some_and(|one| one.recipients == intent.own_recipients))
    });
    if !uses_it {
        return Ok(());
    }
    let path = cluster.directories.backup_identity();
    if cluster.own_recipients()? != intent.own_recipients {
        return Err(Failure::usage("the plan encrypts backups for a key that this machine does not have").hint(format!(
            "copy the key from the machine that saved the plan to `{}`, or name your own in `backups.recipients` and plan again",
            path.display()
        )));
    }
    console.warn(format!(
        "backups are encrypted for the key `{}`. Keep a copy on another machine",
        path.display()
    ));
    Ok(())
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
