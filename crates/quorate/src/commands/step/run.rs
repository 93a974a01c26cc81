//! `quorate step run`: executes the next steps that cannot be relayed. Used together with `quorate step next`, when another program relays requests
//! to the hosts.

use std::path::PathBuf;

use clap::Args;
use quorate_exec::relayed;
use serde::Serialize;

use super::next::ended;
use crate::{
    args::{Output, OutputArgument},
    console::Console,
    failure::Failure,
    fence_file::FenceFile,
    reach::Reach,
    show::{counted, json, progress::Progress},
};

/// Run the next steps that another tool cannot relay, from this machine.
///
/// These are changes of cloud load balancer targets, reboots, maintenance commands, and steps on hosts that the cluster file no longer names.
/// Checks the cluster and the lock first, as `apply` does, and waits until the steps are complete, which takes minutes. If relayed steps must
/// run first, this changes nothing.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate lock take -f demo.yaml --out demo.fence
  quorate step next demo.fence | jq .provider
  quorate step run demo.fence")]
pub struct Arguments {
    /// The lock file that `quorate lock take` wrote.
    #[arg(value_name = "LOCK_FILE")]
    fence: PathBuf,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Serialize)]
struct Provided {
    cluster: String,
    /// The number of completed steps.
    steps: usize,
}

/// Runs the command.
///
/// # Errors
/// If a step is refused, or does not reach its end state.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let held = FenceFile::read(&arguments.fence)?;
    let cluster = held.cluster_for_steps(reach.directories()?)?;
    let intent = &held.claim.intent;
    let world = reach.world(&cluster, intent).await?;
    let mut progress = Progress::new(console, 1);
    let provided = relayed::provide(&world, &held.claim, &mut |event| progress.show(&event)).await;
    progress.end();
    let steps = provided.map_err(|verdict| ended(verdict, console))?;
    let cluster = intent.spec.name.to_string();
    match arguments.output.output {
        Output::Json => console.data(&json::text("Provided", &Provided { cluster, steps })),
        Output::Text => {
            console.say(match steps {
                0 => format!("{cluster}: no step to run from this machine next"),
                _ => format!("{cluster}: {}", counted(steps, "step")),
            });
            Ok(())
        }
    }
}
