//! `quorate certs`: renews the certificates of control-plane nodes.

mod csr;
mod signed;

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Args, Subcommand};
use quorate_exec::{HostError, Hosts as _};
use quorate_plan::{
    Goal, NodeName, Spec,
    control_plane::certificates::{Question, Reply},
};

use super::verb;
use crate::{
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Default of `--expiring-within`.
pub(super) const WITHIN_DAYS: u32 = 90;

/// Renew the certificates of control-plane nodes.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate certs renew -f demo.yaml
  quorate certs csr --out requests -f demo.yaml")]
pub enum Command {
    /// Renew certificates before they expire, without an interruption of the API.
    ///
    /// Renews every certificate and kubeconfig of a control-plane node if one of them expires soon, one node after the other, as `kubeadm certs renew` does.
    /// Then restarts controller manager and scheduler there, which read them only when they start. This also works when the certificates have expired and the
    /// API does not respond. Kubelets whose certificates have expired get new ones, on workers too if no node is named. CAs are only renewed with --ca. Shows the plan and asks once.
    Renew(RenewArguments),
    /// Write certificate signing requests for CAs whose keys are not on the hosts.
    ///
    /// Writes one request for each certificate and kubeconfig of such a CA, with the current subject, names and usages, and the `certSANs` of the
    /// cluster file. `index.json` lists them with their CAs. Private keys stay on their hosts, and nothing changes there. `quorate certs renew --signed`
    /// installs the signed certificates.
    Csr(csr::Arguments),
}

/// Which certificates.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate certs renew -f demo.yaml
  quorate certs renew cp-2 -f demo.yaml             only one node
  quorate certs renew --expiring-within 364         everything older than a day
  quorate certs renew --signed requests             install what an external CA has signed
  quorate certs renew --ca                          also re-sign the three CAs
  quorate certs renew -n                            only show the plan")]
pub struct RenewArguments {
    /// The control-plane nodes. Default: all of them.
    nodes: Vec<NodeName>,
    /// Renew the certificates of a node if one of them expires within this many days.
    #[arg(long, value_name = "DAYS", default_value_t = WITHIN_DAYS, value_parser = crate::args::days)]
    expiring_within: u32,
    /// Install the certificates that an external CA has signed, from the folder that `quorate certs csr` wrote. All are checked before the first change.
    #[arg(long, value_name = "DIR", conflicts_with = "expiring_within")]
    signed: Option<PathBuf>,
    /// First re-sign the three CAs with their keys, for ten years, unless they have nine years left. etcd, the API servers and the add-ons restart, one
    /// node at a time. This also rescues a cluster whose CAs have expired.
    #[arg(long, conflicts_with_all = ["signed", "nodes"])]
    ca: bool,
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
    match command {
        Command::Renew(arguments) => renew(arguments, console, reach).await,
        Command::Csr(arguments) => csr::run(arguments, console, reach).await,
    }
}

async fn renew(
    arguments: &RenewArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let verb = &arguments.verb;
    match arguments.signed {
        // A saved plan would run without the check of all certificates.
        Some(_) => verb.check_unsaved("certs renew --signed DIR", console)?,
        None => verb.check("certs renew", console)?,
    }
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_warnings(console);
    chosen(&cluster.spec, &arguments.nodes)?;
    let cluster = Box::pin(super::existing::as_it_runs(cluster, console, reach)).await?;
    let nodes = chosen(&cluster.spec, &arguments.nodes)?;
    let signed = match &arguments.signed {
        Some(folder) => signed::checked(folder, &cluster, nodes, console, reach).await?,
        None => BTreeMap::new(),
    };
    let goal = Goal::RenewCertificates {
        nodes: arguments.nodes.iter().cloned().collect(),
        within_days: arguments.expiring_within,
        signed,
        cas: arguments.ca,
    };
    let intent = wanted(&cluster, goal, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    verb::run(verb, &cluster, &intent, &world, console, reach).await
}

/// The renewal by the hosts' own CAs on these control-plane nodes, or on all if none is named.
pub(super) fn goal(spec: &Spec, nodes: &[NodeName], within_days: u32) -> Result<Goal, Failure> {
    chosen(spec, nodes)?;
    Ok(Goal::RenewCertificates {
        nodes: nodes.iter().cloned().collect(),
        within_days,
        signed: BTreeMap::new(),
        cas: false,
    })
}

/// The named control-plane nodes, or all of them.
fn chosen(spec: &Spec, named: &[NodeName]) -> Result<Vec<NodeName>, Failure> {
    let all = &spec.control_plane;
    if let Some(other) = named.iter().find(|node| !all.contains_key(*node)) {
        let names: Vec<&str> = all.keys().map(NodeName::as_str).collect();
        return Err(
            Failure::usage(format!("{other} is not a control-plane node"))
                .hint(format!("the cluster file names {}", names.join(", "))),
        );
    }
    let chosen = all
        .keys()
        .filter(|node| named.is_empty() || named.contains(node));
    Ok(chosen.cloned().collect())
}

/// Asks each host its question. All of them have to respond.
async fn ask(
    cluster: &ClusterFile,
    questions: Vec<(NodeName, Question)>,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<BTreeMap<NodeName, Reply>, Failure> {
    let intent = cluster.intent_for_looking()?;
    let world = reach.world(cluster, &intent).await?;
    let interrupts = console.interrupts()?;
    let mut replies = BTreeMap::new();
    for (node, question) in questions {
        let asked = world.hosts.certificates(&node, &question);
        let reply = interrupts
            .interruptible(asked)
            .await?
            .map_err(|error| match error {
                HostError::Unreachable { .. } => {
                    Failure::from_error(Exit::Unknown, &error).hint(format!(
                        "`quorate status -f {}` shows which nodes respond; you can name only those",
                        crate::show::path_word(&cluster.path)
                    ))
                }
                _ => Failure::from_error(Exit::Unexpected, &error),
            })?;
        replies.insert(node, reply);
    }
    Ok(replies)
}
