//! `quorate maintain`: runs a command on nodes, one after the other.

use clap::Args;
use quorate_base::escape;
use quorate_exec::{identity, observe};
use quorate_plan::{Goal, Intent, intent::HostCommand};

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

/// Default of `--timeout`.
pub(super) const TIMEOUT: &str = "30m";

/// Run a command on nodes one after the other, without an interruption of the API.
///
/// Each node is drained as for `quorate reboot`. The command runs as root, without a shell, and writes to the host's journal. If it fails, that node stays
/// drained and the remaining nodes are skipped. The plan and the journal contain the command, so keep secrets out of it. Shows the plan and asks
/// once.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate maintain w-1 -- systemctl restart containerd
  quorate maintain --all --reboot -- sh -c 'apt-get update && apt-get -y upgrade'")]
pub struct Arguments {
    #[command(flatten)]
    nodes: NodesArgument,
    #[command(flatten)]
    parallel: ParallelArgument,
    #[command(flatten)]
    verb: verb::VerbArguments,
    /// Reboot each node after the command.
    #[arg(long)]
    reboot: bool,
    /// The command's time limit on each node, as `90s`, `30m` or `2h`.
    #[arg(long = "timeout", value_name = "DURATION", default_value = TIMEOUT, value_parser = crate::args::seconds)]
    timeout_s: u64,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<String>,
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
    HostCommand::check(&arguments.command).map_err(Failure::usage)?;
    verb.check("maintain", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_warnings(console);
    let nodes = arguments.nodes.of(&cluster.spec)?;
    let intent = wanted(&cluster, Goal::Converge, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    let command = HostCommand {
        id: identity::new_run_id(),
        words: arguments.command.clone(),
        timeout_s: arguments.timeout_s,
    };
    let goal = Goal::maintain(
        &nodes,
        arguments.parallel.workers,
        command,
        arguments.reboot,
        &seen,
    )
    .map_err(|missing| Failure::new(Exit::Unknown, escape::text(&missing.to_string())))?;
    let intent = Intent { goal, ..intent };
    verb::run(verb, &cluster, &intent, &world, console, reach).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_is_quoted_as_for_ssh_is_refused() {
        let check = |word: &str| HostCommand::check(&[word.to_owned()]);
        for line in [
            "touch /root/a=b",
            "systemctl restart containerd",
            "A=1 true",
            "/sbin/sysctl -w a=1",
        ] {
            assert!(
                check(line)
                    .unwrap_err()
                    .ends_with(&format!("`sh -c '{line}'`")),
                "{line}"
            );
        }
        check("/opt/my tools/run").unwrap();
        HostCommand::check(&["log.level=a b".into(), "true".into()]).unwrap();
    }
}
