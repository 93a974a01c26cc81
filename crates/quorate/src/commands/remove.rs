//! `quorate remove`: removes a node that is no longer in the cluster file. Changes nothing else.

use clap::Args;
use quorate_plan::{Goal, NodeName};

use super::{edit, verb};
use crate::{
    cluster::ClusterFile,
    console::Console,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Remove a control-plane node or worker that the cluster file no longer names.
///
/// While the file still names the node, `remove` only prints the edit to make. Otherwise etcd's leader moves to another member, load
/// balancers drain the node, Quorate removes its etcd member and its Node object, and resets the host. Its etcd data is archived, not
/// deleted. A worker is drained and reset. `apply` does the same, together with all other changes in the file.
/// Shows the plan and asks once.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate remove cp-5 -f demo.yaml
  quorate remove cp-5 -n                    only show the plan")]
pub struct Arguments {
    /// The node.
    node: NodeName,
    #[command(flatten)]
    verb: verb::VerbArguments,
}

/// Runs the command.
///
/// # Errors
/// If the file still contains the node, the operation was refused or not completed, or the cluster is not healthy afterwards.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let (node, verb) = (&arguments.node, &arguments.verb);
    verb.check("remove", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_warnings(console);
    let goal = goal(&cluster, node)?;
    let intent = wanted(&cluster, goal, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    verb::run(verb, &cluster, &intent, &world, console, reach).await
}

/// The removal of a node, once the cluster file no longer names it.
pub(super) fn goal(cluster: &ClusterFile, node: &NodeName) -> Result<Goal, Failure> {
    if cluster.spec.machine(node).is_some() {
        // The next run needs its address, which the file will no longer have.
        crate::known::remember(cluster, &cluster.intent_for_looking()?)?;
        return Err(edit::still_wanted(cluster, node)?);
    }
    Ok(Goal::Remove { node: node.clone() })
}
