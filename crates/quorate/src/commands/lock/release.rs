//! `quorate lock release`: ends a lock that `quorate lock take` holds.

use std::path::PathBuf;

use clap::Args;
use quorate_base::escape;
use quorate_exec::{HostError, Hosts as _, observe};

use crate::{
    commands::backup::by_default, console::Console, exit::Exit, failure::Failure,
    fence_file::FenceFile, known, reach::Reach, show::counted,
};

/// Which one.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The lock file that `quorate lock take` wrote.
    #[arg(value_name = "LOCK_FILE")]
    fence: PathBuf,
}

/// Releases the lock.
///
/// # Errors
/// If the file is no lock file, or a host continues to report the operation.
pub(super) async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let held = FenceFile::read(&arguments.fence)?;
    let cluster = held.cluster(reach.directories()?);
    let intent = &held.claim.intent;
    let world = reach.world(&cluster, intent).await?;
    let mut left = 0;
    for (node, _, role) in intent.machines() {
        match world.hosts.release(node, held.claim.fence).await {
            Ok(()) => {}
            // Another operator has taken over the lock, so that there is nothing to release.
            Err(error @ HostError::Refused { .. }) => {
                console.warn(format!("{node}: {}", escape::text(&error.to_string())));
            }
            // A host that has left the cluster may be gone. No later operation needs its lock.
            Err(error) if role.is_none() => {
                console.warn(format!("{node}: {}", escape::text(&error.to_string())));
            }
            Err(error) => {
                left += 1;
                console.failure(&Failure::from_error(Exit::StepFailed, &error));
            }
        }
    }
    let seen = observe(&world, intent).await;
    by_default::released(&cluster, intent, &seen)?;
    known::forget_reset(&cluster, intent, &seen, console)?;
    if left > 0 {
        let message = format!("the lock is still held on {}", counted(left, "host"));
        return Err(Failure::new(Exit::StepFailed, message)
            .hint("it only blocks other operations; `quorate lock break` releases it"));
    }
    Ok(())
}
