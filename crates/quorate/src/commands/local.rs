//! `quorate local`: controls local hosts. Like real machines they can lose power, freeze, and be cut off from the network.

use std::{collections::BTreeSet, os::unix::process::CommandExt as _, process};

use clap::{Args, Subcommand};
use quorate_local::{Cluster, Cut, HostName, HostStatus, Local, Side};
use serde::Serialize;

use crate::{
    args::{FileArgument, Output, OutputArgument},
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    known::Known,
    local_hosts::{self, name_of},
    show::{counted, json, table::Table},
    state::Directories,
};

/// Manage local hosts: list, log in, power off, freeze, block traffic.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate local list
  quorate local ssh cp-1 -- journalctl -u kubelet -n 50
  quorate local power-off cp-2              stop it abruptly; this machine's disk cache is kept
  quorate local cut cp-1 cp-2               block all traffic between the two
  quorate local heal                        restore all traffic
  quorate local destroy cp-4                one host with its disks, after you removed it from the cluster")]
pub enum Command {
    /// List all local hosts of this machine.
    List(OutputArgument),
    /// Log in to a host, or run a command there.
    Ssh(SshArguments),
    /// Power a host off abruptly: all processes and its network stop immediately. This machine's disk cache is kept.
    PowerOff(HostArguments),
    /// Power a host on, with its existing disks.
    PowerOn(HostArguments),
    /// Pause every process of a host.
    Freeze(HostArguments),
    /// Resume a frozen host.
    Thaw(HostArguments),
    /// Block traffic between a host and all others, or between two hosts.
    Cut(CutArguments),
    /// Restore blocked traffic: everywhere, of one host, or between two hosts.
    #[command(name = "heal", alias = "mend")]
    Heal(HealArguments),
    /// Destroy one host or all hosts of a cluster, with their disks. Also cleans up partly created or partly removed hosts.
    ///
    /// Quorate only stops hosts that you remove from the cluster file; this command deletes them.
    Destroy(DestroyArguments),
}

/// Which host, and what to run.
#[derive(Debug, Args)]
pub struct SshArguments {
    /// The host.
    host: HostName,
    /// What to run there. Default: a shell.
    #[arg(last = true)]
    command: Vec<String>,
    #[command(flatten)]
    file: FileArgument,
}

/// Which host.
#[derive(Debug, Args)]
pub struct HostArguments {
    /// The host.
    host: HostName,
    #[command(flatten)]
    file: FileArgument,
}

/// What is cut.
#[derive(Debug, Args)]
pub struct CutArguments {
    /// A host.
    host: HostName,
    /// The other end: a host, or `outside` for this machine. Default: all other hosts.
    other: Option<Side>,
    /// Block only what HOST sends.
    #[arg(long, requires = "other")]
    one_way: bool,
    /// Block traffic with this machine too, not only with other hosts.
    #[arg(long, conflicts_with = "other")]
    outside: bool,
    #[command(flatten)]
    file: FileArgument,
}

/// What is mended.
#[derive(Debug, Args)]
pub struct HealArguments {
    /// A host. Default: restore all traffic.
    host: Option<HostName>,
    /// The other end: a host, or `outside`.
    #[arg(requires = "host")]
    other: Option<Side>,
    #[command(flatten)]
    file: FileArgument,
}

/// Which host, or which cluster.
#[derive(Debug, Args)]
pub struct DestroyArguments {
    /// The host. Default: all hosts of the cluster.
    host: Option<HostName>,
    /// The cluster, by name instead of by file.
    #[arg(long, value_name = "NAME")]
    cluster: Option<quorate_local::ClusterName>,
    #[command(flatten)]
    file: FileArgument,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Serialize)]
struct Hosts {
    items: Vec<HostStatus>,
}

/// Runs the command.
///
/// # Errors
/// If this machine does not support it, or the cluster or host does not exist.
pub async fn run(command: &Command, console: &mut Console) -> Result<(), Failure> {
    let local = local_hosts::local()?;
    match command {
        Command::List(arguments) => list(&local, arguments, console).await,
        Command::Ssh(arguments) => {
            let cluster = open(&local, &arguments.file, console)?;
            ssh(&cluster, arguments)
        }
        Command::PowerOff(arguments) => {
            let cluster = open(&local, &arguments.file, console)?;
            cluster.power_off(&arguments.host).await.map_err(failed)?;
            console.say(format!("{} is off", arguments.host));
            Ok(())
        }
        Command::PowerOn(arguments) => {
            let cluster = open(&local, &arguments.file, console)?;
            cluster.power_on(&arguments.host).await.map_err(failed)?;
            console.say(format!("{} is on", arguments.host));
            Ok(())
        }
        Command::Freeze(arguments) => {
            let cluster = open(&local, &arguments.file, console)?;
            cluster.freeze(&arguments.host).await.map_err(failed)?;
            console.say(format!("{} is frozen", arguments.host));
            Ok(())
        }
        Command::Thaw(arguments) => {
            let cluster = open(&local, &arguments.file, console)?;
            cluster.thaw(&arguments.host).await.map_err(failed)?;
            console.say(format!("{} is running again", arguments.host));
            Ok(())
        }
        Command::Cut(arguments) => {
            cut(&open(&local, &arguments.file, console)?, arguments, console).await
        }
        Command::Heal(arguments) => {
            heal(&open(&local, &arguments.file, console)?, arguments, console).await
        }
        Command::Destroy(arguments) => {
            let directories = Directories::of_process()?;
            let (name, wanted) = match &arguments.cluster {
                Some(name) => (name.clone(), false),
                None => {
                    let file = &arguments.file.file;
                    let cluster = ClusterFile::read(file, directories.clone(), console)?;
                    let wanted = |host: &HostName| {
                        let mut machines = cluster.spec.machines();
                        machines.any(|(node, ..)| node.as_str() == host.as_str())
                    };
                    (
                        name_of(&cluster)?,
                        arguments.host.as_ref().is_some_and(wanted),
                    )
                }
            };
            match &arguments.host {
                None => destroy(&local, &name, &directories, arguments.yes, console).await,
                Some(host) => {
                    if wanted {
                        console.warn(format!(
                            "the cluster file names {host}: for the cluster this is the loss of a machine, and `quorate apply` creates an empty one instead"
                        ));
                    }
                    let cluster = local.open(&name).map_err(failed)?;
                    destroy_host(&cluster, host, arguments.yes, console).await
                }
            }
        }
    }
}

/// Deletes a host, after the user has typed its name.
async fn destroy_host(
    cluster: &Cluster,
    host: &HostName,
    yes: bool,
    console: &mut Console,
) -> Result<(), Failure> {
    // Check first that the host exists, because the name may be mistyped.
    cluster.spec(host).map_err(failed)?;
    if !yes {
        console.say(format!(
            "This deletes the local host {host} of `{}` and all data on its disks.",
            cluster.name()
        ));
        if !console.confirm("Destroy it", host.as_str(), "use --yes in scripts")? {
            return Err(Failure::usage("nothing was destroyed"));
        }
    }
    cluster.destroy_host(host).await.map_err(failed)?;
    console.say(format!("{host} is deleted."));
    Ok(())
}

/// Opens the local cluster of a cluster file.
fn open(local: &Local, file: &FileArgument, console: &mut Console) -> Result<Cluster, Failure> {
    let cluster = ClusterFile::read(&file.file, Directories::of_process()?, console)?;
    local.open(&name_of(&cluster)?).map_err(failed)
}

fn failed(error: quorate_local::Error) -> Failure {
    let exit = match &error {
        // This machine lacks a requirement. Nothing was started.
        quorate_local::Error::NotRoot { .. } | quorate_local::Error::Missing { .. } => {
            Exit::Unexpected
        }
        _ => Exit::StepFailed,
    };
    Failure::from_error(exit, &error)
}

async fn list(
    local: &Local,
    arguments: &OutputArgument,
    console: &mut Console,
) -> Result<(), Failure> {
    let items = local.list().await.map_err(failed)?;
    match arguments.output {
        Output::Json => console.data(&json::text("LocalHostList", &Hosts { items })),
        Output::Text if items.is_empty() => {
            console.say("There are no local hosts.");
            Ok(())
        }
        Output::Text => {
            let mut table = Table::new(["CLUSTER", "HOST", "ADDRESS", "POWER", "CUTS"]);
            for host in items {
                let cuts: Vec<String> = host
                    .cuts
                    .iter()
                    .map(|cut| format!("{} -> {}", cut.from, cut.to))
                    .collect();
                table.row([
                    host.cluster.to_string(),
                    host.name.to_string(),
                    host.address.to_string(),
                    host.power.to_string(),
                    if cuts.is_empty() {
                        "-".to_owned()
                    } else {
                        cuts.join(", ")
                    },
                ]);
            }
            console.data(&table.text(console.columns()))
        }
    }
}

/// Replaces this process with `ssh`, which then uses the terminal and sets the exit code.
fn ssh(cluster: &Cluster, arguments: &SshArguments) -> Result<(), Failure> {
    let access = cluster.ssh(&arguments.host).map_err(failed)?;
    let error = process::Command::new("ssh")
        .args(access.arguments())
        .args(&arguments.command)
        .exec();
    Err(
        Failure::doing(Exit::Unexpected, "could not start `ssh`", &error)
            .hint("install the OpenSSH client"),
    )
}

async fn cut(
    cluster: &Cluster,
    arguments: &CutArguments,
    console: &mut Console,
) -> Result<(), Failure> {
    let cuts: BTreeSet<Cut> = match &arguments.other {
        Some(other) if arguments.one_way => {
            BTreeSet::from([Cut::one_way(arguments.host.clone(), other.clone())])
        }
        Some(other) => Cut::both_ways(arguments.host.clone(), other.clone()).into(),
        None => cluster
            .isolation(&arguments.host, arguments.outside)
            .await
            .map_err(failed)?,
    };
    cluster.cut(cuts.clone()).await.map_err(failed)?;
    for cut in cuts {
        console.say(format!("cut: {} -> {}", cut.from, cut.to));
    }
    Ok(())
}

async fn heal(
    cluster: &Cluster,
    arguments: &HealArguments,
    console: &mut Console,
) -> Result<(), Failure> {
    let in_force = cluster.cuts().await.map_err(failed)?;
    let ended: Vec<Cut> = in_force
        .into_iter()
        .filter(|cut| match (&arguments.host, &arguments.other) {
            (None, _) => true,
            (Some(host), None) => cut.concerns(host),
            (Some(host), Some(other)) => {
                let host = Side::Host(host.clone());
                [(&cut.from, &cut.to), (&cut.to, &cut.from)].contains(&(&host, other))
            }
        })
        .collect();
    let n = ended.len();
    cluster.heal(ended).await.map_err(failed)?;
    console.say(format!("{} ended", counted(n, "cut")));
    Ok(())
}

/// Deletes a cluster's hosts, after the user has typed its name.
///
/// # Errors
/// If the name was not typed, or something could not be deleted. Another call then continues.
pub(super) async fn destroy(
    local: &Local,
    name: &quorate_local::ClusterName,
    directories: &Directories,
    yes: bool,
    console: &mut Console,
) -> Result<(), Failure> {
    if !yes {
        console.say(format!(
            "This deletes the local hosts of `{name}` and all data on their disks."
        ));
        if !console.confirm("Destroy them", name.as_str(), "use --yes in scripts")? {
            return Err(Failure::usage("nothing was destroyed"));
        }
    }
    let destroyed = local.destroy(name).await.map_err(failed)?;
    if let Ok(name) = name.as_str().parse() {
        Known::forget(&directories.cluster(&name))?;
    }
    if destroyed.existed {
        console.say(format!("The local hosts of `{name}` are deleted."));
    } else {
        console.say(format!("There are no local hosts of `{name}`."));
    }
    for change in destroyed.restored {
        console.say(match change.what {
            quorate_local::Setting::CgroupControllers => {
                format!("restored: {} no longer has {}", change.what, change.to)
            }
            _ => format!("restored: {} is {} again", change.what, change.from),
        });
    }
    for change in destroyed.left {
        console.warn(format!(
            "{} is not restored, because another program changed it; its value before Quorate changed it was {}",
            change.what, change.from
        ));
    }
    Ok(())
}
