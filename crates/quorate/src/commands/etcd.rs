//! `quorate etcd`: maintains etcd's databases.

use clap::{Args, Subcommand};
use quorate_exec::{identity, observe};
use quorate_plan::{Goal, Intent};

use super::verb;
use crate::{
    console::Console,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Maintain etcd's databases. `quorate status` shows their sizes and alarms.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:\n  quorate etcd defrag -f demo.yaml")]
pub enum Command {
    /// Free unused space, and end a NOSPACE alarm.
    ///
    /// One member at a time: followers first, then the leader, after a leadership transfer. If etcd is out of space, this also compacts it, and
    /// disarms the alarm once all members have room. Shows the plan and asks once.
    #[command(
        before_help = "Examples:\n  quorate etcd defrag -f demo.yaml\n  quorate etcd defrag --compact"
    )]
    Defrag(DefragArguments),
}

/// Which cluster, and how much is freed.
#[derive(Debug, Args)]
pub struct DefragArguments {
    /// Discard the history first. API servers keep five to ten minutes of it; clients that need it list again.
    #[arg(long)]
    compact: bool,
    #[command(flatten)]
    verb: verb::VerbArguments,
}

/// Runs the command.
///
/// # Errors
/// If it was refused or not completed, or the cluster is not healthy afterwards.
pub async fn run(
    command: &Command,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let Command::Defrag(DefragArguments { compact, verb }) = command;
    verb.check("etcd defrag", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    let intent = wanted(&cluster, Goal::Converge, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    let goal = Goal::defragment(
        identity::new_run_id(),
        *compact,
        &observe(&world, &intent).await,
    );
    verb::run(
        verb,
        &cluster,
        &Intent { goal, ..intent },
        &world,
        console,
        reach,
    )
    .await
}
