//! `quorate replace`: replaces a node with another host, or reinstalls it on the same host. Changes nothing else.

use clap::Args;
use quorate_base::escape;
use quorate_exec::observe;
use quorate_plan::{Goal, NodeName};

use super::{edit, verb};
use crate::{
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    known,
    reach::{Reach, wanted},
};

/// Replace a control-plane node or worker with another host, or reinstall it.
///
/// For a healthy node, the new one joins first, so that another node may fail meanwhile. A dead node is removed first, and so is a host
/// that is reinstalled under the same name, also with a new address. Its etcd data is archived, not deleted. A worker is drained before its reset.
/// Shows the plan and asks once.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate replace cp-2 --with cp-4          cp-4 is in the file, cp-2 no longer
  quorate replace cp-2                      reinstall the same host
  quorate replace cp-2 -n                   only show the plan
  quorate replace cp-2 -n --out r.plan      then: quorate apply r.plan")]
pub struct Arguments {
    /// The node to replace.
    node: NodeName,
    /// The new host, which the cluster file must name. Default: the same host.
    #[arg(long, value_name = "HOST")]
    with: Option<NodeName>,
    #[command(flatten)]
    verb: verb::VerbArguments,
}

/// Runs the command.
///
/// # Errors
/// If the cluster file contradicts the replacement, the operation was refused or not completed, or the cluster is not healthy afterwards.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let verb = &arguments.verb;
    let (node, with) = (&arguments.node, arguments.with.as_ref());
    verb.check("replace", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_warnings(console);
    agrees(&cluster, node, with)?;
    // The goal contains the member ID or the UID of the Node, which has to be observed first.
    let accepted = &verb.accept.accept;
    let goal = Goal::Replace {
        node: node.clone(),
        with: with.cloned(),
        member: None,
        uid: None,
    };
    let mut intent = wanted(&cluster, goal, accepted, reach).await?;
    known::add_removed_workers(&cluster, &mut intent)?;
    let world = reach.world(&cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    intent.goal =
        Goal::replace(&intent, node.clone(), with.cloned(), &seen).map_err(|missing| {
            Failure::new(
                Exit::Unknown,
                match cluster.spec.workers.contains_key(node) {
                    true => format!("could not read the Node of {node}"),
                    false => format!("could not check which etcd member runs on {node}"),
                },
            )
            .because(escape::text(&missing.to_string()))
            .hint(format!(
                "`quorate status -f {}` shows which hosts respond",
                crate::show::path_word(&cluster.path)
            ))
        })?;
    verb::run(verb, &cluster, &intent, &world, console, reach).await
}

/// Checks that the cluster file agrees: it must not contain the replaced node, and it must contain the new one.
fn agrees(cluster: &ClusterFile, node: &NodeName, with: Option<&NodeName>) -> Result<(), Failure> {
    let spec = &cluster.spec;
    let is_node = |node| spec.control_plane.contains_key(node) || spec.workers.contains_key(node);
    match with {
        None if is_node(node) => Ok(()),
        None => Err(Failure::new(
            Exit::Refused,
            format!("the cluster file names no node {node}, so it cannot be reinstalled"),
        )
        .hint(format!(
            "to replace it with another host: `quorate replace {node} --with HOST`; to remove it: `quorate remove {node}`"
        ))),
        Some(with) if with == node => Err(Failure::usage(format!(
            "{node} cannot replace itself"
        ))
        .hint(format!("`quorate replace {node}` reinstalls the same host"))),
        Some(with) if is_node(with) && spec.machine(node).is_none() => Ok(()),
        Some(with) => {
            if spec.workers.contains_key(node) {
                // The next run needs its address, which the file will no longer have.
                known::remember(cluster, &cluster.intent_for_looking()?)?;
            }
            Err(edit::not_swapped(cluster, node, with)?)
        }
    }
}
