//! `quorate lock`: shows the active operation on the hosts, ends one whose operator is gone, and holds the lock over several commands.

mod release;
mod take;

use std::{collections::BTreeMap, time::Duration};

use clap::{Args, Subcommand};
use quorate_base::{escape, utc};
use quorate_exec::{Hosts as _, observe};
use quorate_plan::{NodeName, Observation, observation::Fencing};
use serde::Serialize;

use crate::{
    args::{FileArgument, Output, OutputArgument},
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::Reach,
    show::{counted, duration, json, table::Table},
};

/// Show or change the lock that keeps two operators from changing a cluster at the same time.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate lock show
  quorate lock break                         first make sure that its operator is gone
  quorate lock take --out demo.fence         for the Ansible collection
  quorate lock take --convert --out demo.fence
  quorate lock take --upgrade 1.36.3 --out demo.fence")]
pub enum Command {
    /// Show the operation that holds the lock: operator, command, hosts, and whether it is still connected.
    Show(ShowArguments),
    /// Release the lock of an operator that is gone. Completed steps are kept, and `apply` continues from there.
    Break(BreakArguments),
    /// Take the lock for an operation, and save it in a file.
    ///
    /// For tools that send Quorate's requests to the hosts themselves, such as the Ansible collection: `quorate step next FILE` prints what
    /// is next. If there is nothing to do, no lock is taken. The hosts store the operation, so that `quorate apply`, or the command of
    /// the goal, can finish it. An upgrade begins with a backup.
    Take(Box<take::Arguments>),
    /// Release a lock that was saved in a file, when the operation is finished.
    ///
    /// Keep the lock while the operation is not finished: any operator's machine can finish it, and no other operation can start meanwhile.
    Release(release::Arguments),
}

/// Which cluster.
#[derive(Debug, Args)]
pub struct ShowArguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    output: OutputArgument,
}

/// Which cluster.
#[derive(Debug, Args)]
pub struct BreakArguments {
    #[command(flatten)]
    file: FileArgument,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Serialize)]
struct Locks<'a> {
    cluster: String,
    hosts: BTreeMap<&'a NodeName, Result<&'a Fencing, String>>,
}

/// Runs the command.
///
/// # Errors
/// If a host could not be observed, or does not execute a request.
pub async fn run(
    command: &Command,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    match command {
        Command::Show(arguments) => show(arguments, console, reach).await,
        Command::Break(arguments) => break_it(arguments, console, reach).await,
        Command::Take(arguments) => take::run(arguments, console, reach).await,
        Command::Release(arguments) => release::run(arguments, console, reach).await,
    }
}

/// The state of the lock on each host.
fn fences(seen: &Observation) -> BTreeMap<&NodeName, Result<&Fencing, String>> {
    seen.hosts
        .keys()
        .map(|node| {
            let fencing = seen
                .host(node)
                .and_then(|facts| facts.fencing.get())
                .map_err(|missing| escape::text(&missing.to_string()));
            (node, fencing)
        })
        .collect()
}

async fn show(
    arguments: &ShowArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let intent = cluster.intent_for_looking()?;
    let world = reach.world(&cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    let hosts = fences(&seen);
    let unknown = hosts.values().any(Result::is_err);
    match arguments.output.output {
        Output::Json => console.data(&json::text(
            "Lock",
            &Locks {
                cluster: intent.spec.name.to_string(),
                hosts,
            },
        ))?,
        Output::Text => {
            let mut table = Table::new(["HOST", "TOKEN", "VERB", "BY", "SINCE", "CONNECTED"]);
            for (node, fencing) in &hosts {
                let row = match fencing {
                    Ok(fencing) => {
                        let claim = fencing.claim.as_ref();
                        let dash = || "-".to_owned();
                        [
                            node.to_string(),
                            fencing.highest.to_string(),
                            claim.map_or_else(dash, |claim| claim.intent.goal.to_string()),
                            claim.map_or_else(dash, |claim| {
                                escape::text(&claim.operator.to_string())
                            }),
                            claim.map_or_else(dash, |claim| ago(claim.since)),
                            claim.map_or_else(dash, |_| {
                                if fencing.connected { "yes" } else { "no" }.to_owned()
                            }),
                        ]
                    }
                    Err(missing) => [
                        node.to_string(),
                        "?".to_owned(),
                        missing.clone(),
                        String::new(),
                        String::new(),
                        String::new(),
                    ],
                };
                table.row(row);
            }
            console.data(&table.text(console.columns()))?;
        }
    }
    if unknown {
        return Err(Failure::silent(Exit::Unknown));
    }
    Ok(())
}

/// How long ago an operation started. The start is by its operator's clock, the current time by that of this machine.
fn ago(since: u64) -> String {
    let now = utc::now();
    match now.checked_sub(since) {
        Some(seconds) => format!("{} ago", duration(Duration::from_secs(seconds))),
        None => "in the future, according to its operator's clock".to_owned(),
    }
}

async fn break_it(
    arguments: &BreakArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let intent = cluster.intent_for_looking()?;
    let world = reach.world(&cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    let hosts = fences(&seen);
    let held: Vec<(&NodeName, &Fencing)> = hosts
        .iter()
        .filter_map(|(node, fencing)| Some((*node, *fencing.as_ref().ok()?)))
        .filter(|(_, fencing)| fencing.claim.is_some())
        .collect();
    for (node, fencing) in &hosts {
        if let Err(missing) = fencing {
            console.warn(format!("{node}: {missing}"));
        }
    }
    if let Some((node, fencing)) = held.iter().find(|(_, fencing)| fencing.connected) {
        let holder = fencing.claim.as_ref().map_or_else(String::new, |claim| {
            escape::text(&claim.operator.to_string())
        });
        return Err(Failure::new(
            Exit::Refused,
            format!("{holder} is connected to {node}: the operation is still running"),
        )
        .hint("wait until it has finished, or stop it on its operator's machine"));
    }
    let Some((_, first)) = held.first() else {
        console.say("No operation holds the lock on the hosts that responded.");
        return Ok(());
    };
    let claim = first.claim.as_ref().expect("only claimed hosts are held");
    let nodes: Vec<String> = held.iter().map(|(node, _)| node.to_string()).collect();
    console.say(format!(
        "`{}` by {}, started {}, holds the lock on {}.",
        claim.intent.goal,
        escape::text(&claim.operator.to_string()),
        ago(claim.since),
        nodes.join(", ")
    ));
    console.say("Two operators at the same time can destroy a cluster: make sure that this one has stopped.");
    let name = cluster.spec.name.as_str();
    if !arguments.yes && !console.confirm("Release the lock", name, "use --yes in scripts")? {
        return Err(Failure::usage("nothing was changed"));
    }
    let mut left = 0;
    for (node, fencing) in held {
        let Some(claim) = &fencing.claim else {
            continue;
        };
        match world.hosts.release(node, claim.fence).await {
            Ok(()) => console.say(format!("{node}: released")),
            Err(error) => {
                left += 1;
                console.failure(&Failure::from_error(Exit::StepFailed, &error));
            }
        }
    }
    if left > 0 {
        let message = format!("the lock is still held on {}", counted(left, "host"));
        return Err(Failure::new(Exit::StepFailed, message));
    }
    Ok(())
}
