//! `quorate reboot`: reboots nodes one after the other.

use clap::Args;
use quorate_base::escape;
use quorate_exec::observe;
use quorate_plan::{Goal, Intent};

use super::{
    nodes::{NodesArgument, ParallelArgument},
    verb,
};
use crate::{
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Reboot nodes one after the other, without an interruption of the API.
///
/// For each node: its pods move to other nodes, within their PodDisruptionBudgets; load balancers send its clients to other control-plane nodes;
/// etcd's leadership moves to another member. Then the host reboots, and gets clients and pods again once it is healthy. If a node does not come
/// back, nothing else is rebooted. Shows the plan and asks once.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate reboot cp-2 w-1 -f demo.yaml
  quorate reboot --all -f demo.yaml
  quorate reboot --all -n                   only show the plan")]
pub struct Arguments {
    #[command(flatten)]
    nodes: NodesArgument,
    #[command(flatten)]
    parallel: ParallelArgument,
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
    verb.check("reboot", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_warnings(console);
    let nodes = arguments.nodes.of(&cluster.spec)?;
    let intent = wanted(&cluster, Goal::Converge, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    let goal = Goal::reboot(&nodes, arguments.parallel.workers, &seen)
        .map_err(|missing| Failure::new(Exit::Unknown, escape::text(&missing.to_string())))?;
    let intent = Intent { goal, ..intent };
    verb::run(verb, &cluster, &intent, &world, console, reach).await
}
