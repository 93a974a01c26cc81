//! `quorate repair`: rolls back unfinished changes, and cleans up their remains.

use clap::Args;
use quorate_plan::Goal;

use super::verb;
use crate::{
    console::Console,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Clean up after failed joins and lost hosts.
///
/// Removes learners that never became voters, etcd members and Node objects without a host, dead addresses of the `kubernetes` service,
/// load balancer backends that are not control-plane nodes, join tokens and uploaded certificates. Uncordons nodes that an abandoned
/// operation has drained, and removes leftover copies of the shared address. It joins no nodes: run `apply` for that.
/// Shows the plan and asks once.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate repair -f demo.yaml
  quorate repair -n                         only show the plan
  quorate repair -n -o json | jq '.planning.plan.stages[].title'")]
pub struct Arguments {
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
    verb.check("repair", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_warnings(console);
    let intent = wanted(&cluster, Goal::Repair, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    verb::run(verb, &cluster, &intent, &world, console, reach).await
}
