//! `quorate certs`: renews the certificates of control-plane nodes.

use clap::{Args, Subcommand};
use quorate_plan::{Goal, NodeName, Spec};

use super::verb;
use crate::{
    console::Console,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Default of `--expiring-within`.
pub(super) const WITHIN_DAYS: u32 = 90;

/// Renew the certificates of control-plane nodes.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate certs renew -f demo.yaml")]
pub enum Command {
    /// Renew certificates before they expire, without an interruption of the API.
    ///
    /// Renews every certificate and kubeconfig of a control-plane node if one of them expires soon, one node after the other, as `kubeadm certs renew` does.
    /// Then restarts controller manager and scheduler there, which read them only when they start. This also works when the certificates have expired and the
    /// API does not respond. CAs are not renewed. Shows the plan and asks once.
    Renew(RenewArguments),
}

/// Which certificates.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate certs renew -f demo.yaml
  quorate certs renew cp-2 -f demo.yaml             only one node
  quorate certs renew --expiring-within 364         everything older than a day
  quorate certs renew -n                            only show the plan")]
pub struct RenewArguments {
    /// The control-plane nodes. Default: all of them.
    nodes: Vec<NodeName>,
    /// Renew the certificates of a node if one of them expires within this many days.
    #[arg(long, value_name = "DAYS", default_value_t = WITHIN_DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    expiring_within: u32,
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
    let Command::Renew(arguments) = command;
    let verb = &arguments.verb;
    verb.check("certs renew", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_warnings(console);
    let goal = goal(&cluster.spec, &arguments.nodes, arguments.expiring_within)?;
    let intent = wanted(&cluster, goal, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    verb::run(verb, &cluster, &intent, &world, console, reach).await
}

/// The renewal on these control-plane nodes, or on all if none is named.
pub(super) fn goal(spec: &Spec, nodes: &[NodeName], within_days: u32) -> Result<Goal, Failure> {
    let control_plane_nodes = &spec.control_plane;
    if let Some(other) = nodes
        .iter()
        .find(|node| !control_plane_nodes.contains_key(*node))
    {
        let names: Vec<&str> = control_plane_nodes.keys().map(NodeName::as_str).collect();
        return Err(Failure::usage(format!("{other} is no control-plane node"))
            .hint(format!("the cluster file names {}", names.join(", "))));
    }
    Ok(Goal::RenewCertificates {
        nodes: nodes.iter().cloned().collect(),
        within_days,
    })
}
