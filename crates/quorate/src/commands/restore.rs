//! `quorate restore`: replaces the cluster's data by that of a backup.

use std::path::PathBuf;

use clap::Args;
use quorate_base::escape;
use quorate_exec::observe;
use quorate_plan::{
    Goal, Intent, Observation, backup::BackupDescription, control_plane::restore::Restore,
    derived::encryption::State,
};

use super::{
    backup::{
        DirectoryArgument, cluster_file,
        open::{Encrypted, IdentityArgument},
    },
    encryption, verb,
};
use crate::{
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
    show,
};

/// Restore the cluster from a backup. Every change since that backup is lost.
///
/// All control-plane nodes of the cluster file get the same snapshot: existing hosts, reinstalled ones and new ones. The API is down for a short time, and
/// pods keep running. After an interruption, the same command continues. Shows the plan and asks for the cluster's name.
///
/// If the cluster file does not exist, Quorate writes one from the backup and stops, so that you can review it.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate restore FILE -f demo.yaml
  quorate restore FILE --identity key.txt --accept not-proven-off=cp-3
  quorate restore FILE -n                   only show the plan")]
pub struct Arguments {
    /// The encrypted file, or the name of a backup on this machine.
    backup: PathBuf,
    #[command(flatten)]
    identity: IdentityArgument,
    #[command(flatten)]
    directory: DirectoryArgument,
    /// Start over, even if this backup was the last one restored, or another restore is unfinished.
    #[arg(long)]
    again: bool,
    #[command(flatten)]
    verb: verb::VerbArguments,
}

/// Runs the command.
///
/// # Errors
/// If it was refused or not completed, or the cluster is not healthy afterwards.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let verb = &arguments.verb;
    if !verb.file.file.exists() && arguments.backup.exists() {
        let (backup, _) = Encrypted::new(&arguments.backup, &arguments.identity, console, reach)?
            .for_restore()?;
        return Err(cluster_file::write(&verb.file.file, &backup));
    }
    verb.check_unsaved("restore", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    let stored = arguments
        .directory
        .store(&cluster)
        .folder
        .join(&arguments.backup);
    let path = match !arguments.backup.exists() && stored.exists() {
        true => &stored,
        false => &arguments.backup,
    };
    let (backup, source) =
        Encrypted::new(path, &arguments.identity, console, reach)?.for_restore()?;
    console.say(format!(
        "Verified the {}",
        show::backup::summary(&backup.summary)
    ));
    if backup.precedes_conversion_to(&cluster.spec) {
        console.warn("this backup is from before the conversion: run `quorate convert` after the restore, to switch the restored cluster to its endpoint");
    }
    say_what_follows(&backup, console);
    cluster.restore.get_or_init(|| source);
    let intent = wanted(&cluster, Goal::Converge, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    cluster.hint_at_trust(&seen, console);
    all_respond(&intent, &seen)?;
    let new = Restore::new(&intent, &seen, &backup, reach.now_s());
    let restore = match arguments.again {
        true => Some(new),
        false => continued(new, &intent, &seen, console)?,
    };
    let Some(restore) = restore else {
        verb::end_follow_up(verb, &cluster, &intent, &world, seen, console, reach).await?;
        if let Some(ended) =
            Box::pin(encryption::after_restore(verb, &cluster, console, reach)).await
        {
            return ended;
        }
        return Err(Failure::usage("this backup was restored already")
            .hint("--again restores it once more, and discards every change since"));
    };
    let has_keys = backup
        .manifests
        .values()
        .any(|own| own.managed_encryption().is_some())
        || matches!(
            State::of(&intent.spec, &seen),
            Ok(State::On(_) | State::Unfinished(_))
        );
    let goal = Goal::Restore {
        restore: Box::new(restore),
        backup: Box::new(backup),
    };
    let intent = Intent { goal, ..intent };
    let ended = verb::run(verb, &cluster, &intent, &world, console, reach).await;
    if !has_keys || !encryption::is_complete(&ended) {
        return ended;
    }
    let followed = Box::pin(encryption::after_restore(verb, &cluster, console, reach)).await;
    followed.unwrap_or(ended)
}

/// Announces the steps that this backup needs beyond the usual ones.
pub(super) fn say_what_follows(backup: &BackupDescription, console: &mut Console) {
    if let Some(version) = backup.upgrading_to() {
        console.warn(format!("this data is from the middle of the upgrade to {version}: run `quorate upgrade` afterwards"));
    }
    if backup.authority.is_none() {
        console.warn("the key of a CA is not in this backup: Quorate stops when new hosts need certificates from your CA");
    }
    if backup.lacks_kubeadm_config {
        console.warn("kubeadm's configuration could not be read from this data: check the endpoint in the cluster file yourself");
    }
}

/// Every control-plane node has to respond, because any of them may have the only record of an unfinished restore.
pub(super) fn all_respond(intent: &Intent, seen: &Observation) -> Result<(), Failure> {
    let nodes = intent.spec.control_plane.keys();
    let missing =
        nodes.filter_map(|node| seen.host(node).and_then(|facts| facts.restore.get()).err());
    let mut failure = Failure::new(
        Exit::Unknown,
        "not all control-plane nodes of the cluster file respond",
    );
    failure.causes = missing.map(|one| escape::line(&one.to_string())).collect();
    if failure.causes.is_empty() {
        return Ok(());
    }
    Err(failure.hint("after a power failure, start the hosts: nothing needs recovery. Reinstall lost hosts, or replace them in the cluster file"))
}

/// The unfinished restore if this command repeats its command, otherwise the new one. `None` if the backup was restored already: a repeated
/// command never discards data a second time.
fn continued(
    new: Restore,
    intent: &Intent,
    seen: &Observation,
    console: &mut Console,
) -> Result<Option<Restore>, Failure> {
    let is_same =
        |other: &Restore| other.snapshot == new.snapshot && other.is_for(&intent.spec, seen);
    match Restore::unfinished(intent, seen) {
        Some(unfinished) if is_same(unfinished) => {
            console.say("Continuing the unfinished restore");
            return Ok(Some(unfinished.clone()));
        }
        Some(other) => {
            let nodes: Vec<&str> = other.nodes().map(|node| node.as_str()).collect();
            let snapshot = escape::line(&other.snapshot);
            return Err(Failure::usage(format!(
                "another restore is unfinished: of snapshot {snapshot:.8} on {}",
                nodes.join(", ")
            ))
            .hint("run its command again, or add --again to start over"));
        }
        None => {}
    }
    match Restore::finished(intent, seen).filter(|finished| is_same(finished)) {
        Some(finished) if seen.has_lock_of(finished) => {
            console.say("Continuing the restore after its last step");
            Ok(Some(finished.clone()))
        }
        Some(_) => Ok(None),
        None => Ok(Some(new)),
    }
}
