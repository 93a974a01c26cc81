//! `quorate step settle`: the end of an operation whose requests another program has relayed.

use clap::Args;
use quorate_plan::Goal;

use crate::{
    args::{AcceptArgument, FileArgument},
    commands::operation,
    console::Console,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Wait until the cluster is healthy, after the lock was released.
///
/// If drains have left all pods of cluster DNS on one node, this spreads them again, without asking. It changes nothing else. The exit codes are
/// those of `quorate status`.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate lock release demo.fence
  quorate step settle -f demo.yaml")]
pub struct Arguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    accept: AcceptArgument,
}

/// Runs the command.
///
/// # Errors
/// If the cluster does not become healthy.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let intent = wanted(&cluster, Goal::Converge, &arguments.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    operation::settle_relayed(&cluster, &intent, &world, console, reach).await
}
