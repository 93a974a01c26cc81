//! `quorate destroy`: deletes a cluster of local hosts, including the hosts.

use clap::Args;
use quorate_plan::spec::Provider;

use super::local;
use crate::{
    args::FileArgument,
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    local_hosts,
    reach::{Reach as _, Ssh},
    state::Directories,
};

/// Destroy a cluster of local hosts, with its machines and their disks.
///
/// Asks for the cluster's name. With the last cluster, Quorate also restores the settings that it changed on this machine for local hosts.
#[derive(Debug, Args)]
#[command(
    before_help = "Examples:\n  quorate destroy -f demo.yaml\n  quorate destroy -f demo.yaml --yes     in scripts"
)]
pub struct Arguments {
    #[command(flatten)]
    file: FileArgument,
    /// Do not ask for the cluster's name as confirmation.
    #[arg(short, long)]
    yes: bool,
}

/// Runs the command.
///
/// # Errors
/// If the hosts are not local, the name was not typed, or something could not be deleted.
pub async fn run(arguments: &Arguments, console: &mut Console) -> Result<(), Failure> {
    let cluster =
        ClusterFile::read_alone(&arguments.file.file, Directories::of_process()?, console)?;
    match cluster.spec.provider {
        Provider::Local { .. } => {}
        Provider::Terraform { .. } => {
            return Err(Failure::new(
                Exit::Refused,
                format!(
                    "Terraform manages the hosts of `{}`, not Quorate",
                    cluster.spec.name
                ),
            )
            .hint("run `terraform destroy`, after removing their deletion protection"));
        }
        Provider::Ssh => {
            return Err(Failure::new(
                Exit::Refused,
                format!(
                    "Quorate did not create the hosts of `{}`, and does not destroy them",
                    cluster.spec.name
                ),
            )
            .hint("to remove Kubernetes from a host, run `kubeadm reset` there"));
        }
    }
    let name = local_hosts::name_of(&cluster)?;
    // This needs the keys, which are deleted with the hosts. Otherwise the next cluster with the same addresses would reuse stale connections.
    close_connections(&cluster).await;
    let directories = &cluster.directories;
    local::destroy(
        &local_hosts::local()?,
        &name,
        directories,
        arguments.yes,
        console,
    )
    .await
}

async fn close_connections(cluster: &ClusterFile) {
    let Ok(intent) = cluster.intent_for_looking() else {
        return;
    };
    if let Ok(world) = Ssh.world(cluster, &intent).await {
        world.hosts.close(true).await;
    }
}
