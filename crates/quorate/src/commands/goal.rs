//! The goal of an operation whose requests another program relays: the arguments that `lock take` and `step next` share. Each goal is checked by the
//! code of its own command. Start at [`GoalArgument::intent`].

use std::str::FromStr;

use clap::{ArgGroup, Args};
use quorate_base::escape;
use quorate_exec::{Environment, identity, observe};
use quorate_plan::{
    Acceptance, Goal, Intent, NodeName,
    intent::{Checkpoint, HostCommand},
    primitives::version::Version,
};

use super::{
    certs, maintain,
    nodes::{NodesArgument, ParallelArgument},
    remove, upgrade,
};
use crate::{
    args::seconds,
    cluster::ClusterFile,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
};

/// The IDs of the arguments that choose a goal. Without one, the goal is that of `apply`.
pub(super) const GOALS: [&str; 5] = ["convert", "remove", "upgrade", "renew_certs", "maintain"];

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("goal").args(GOALS)))]
pub(super) struct GoalArgument {
    /// Convert an existing cluster with one control-plane node, as `quorate convert` does.
    #[arg(long)]
    convert: bool,
    /// Roll a conversion back. Only possible while a single control-plane node votes.
    #[arg(long, requires = "convert", conflicts_with = "pause_after")]
    undo: bool,
    /// Stop a conversion after this checkpoint: backup, certificate, configuration, cluster-info, kube-proxy or kubeconfigs. Stop an upgrade after
    /// the static pods of this control-plane node, or after the kubelet of this worker.
    #[arg(long, alias = "pause-after-node", value_name = "CHECKPOINT|NODE")]
    pause_after: Option<String>,
    /// Remove this node, as `quorate remove` does.
    #[arg(long, value_name = "NODE")]
    remove: Option<NodeName>,
    /// Upgrade to this version, as `quorate upgrade` does. The cluster file must name it too.
    #[arg(long, value_name = "VERSION", value_parser = upgrade::version)]
    upgrade: Option<Version>,
    /// Do not renew the certificates in the upgrade.
    #[arg(long)]
    keep_certificates: bool,
    /// Renew certificates, as `quorate certs renew` does.
    #[arg(long)]
    renew_certs: bool,
    /// Renew the certificates of a node if one of them expires within this many days. Default: 90.
    #[arg(long, value_name = "DAYS", value_parser = crate::args::days)]
    expiring_within: Option<u32>,
    /// Run --command on nodes, --reboot them, or both, as `quorate maintain` and `quorate reboot` do.
    #[arg(long)]
    maintain: bool,
    /// A node for --maintain or --renew-certs. May be repeated.
    #[arg(long = "node", value_name = "NODE", conflicts_with = "all")]
    nodes: Vec<NodeName>,
    /// Maintain all control-plane nodes, then all workers.
    #[arg(long)]
    all: bool,
    /// The program and its arguments as a JSON array, as in `["systemctl", "restart", "containerd"]`.
    #[arg(long, value_name = "JSON", value_parser = words)]
    command: Option<Words>,
    /// The command's time limit on each node, as `90s`, `30m` or `2h`. Default: 30m.
    #[arg(long = "timeout", value_name = "DURATION", value_parser = seconds)]
    timeout_s: Option<u64>,
    /// Reboot each node, after the command if there is one.
    #[arg(long)]
    reboot: bool,
    #[command(flatten)]
    parallel: ParallelArgument,
}

/// A program and its arguments.
#[derive(Clone, Debug)]
struct Words(Vec<String>);

fn words(text: &str) -> Result<Words, &'static str> {
    match serde_json::from_str::<Vec<String>>(text) {
        Ok(words) if words.first().is_some_and(|program| !program.is_empty()) => Ok(Words(words)),
        Ok(_) | Err(_) => Err("expected a JSON array of strings that begins with a program"),
    }
}

impl GoalArgument {
    /// Whether the operation begins with a backup.
    pub(super) fn takes_backup(&self) -> bool {
        (self.convert && !self.undo) || self.upgrade.is_some()
    }

    /// Checks that each option belongs to the goal. clap does not: it drops a requirement that conflicts with another argument.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let (maintain, upgrade) = (self.maintain, self.upgrade.is_some());
        let (has_nodes, has_command) = (!self.nodes.is_empty(), self.command.is_some());
        let needs = [
            ("--undo", self.undo, "--convert", self.convert),
            (
                "--pause-after",
                self.pause_after.is_some(),
                "--convert or --upgrade",
                self.convert || upgrade,
            ),
            (
                "--expiring-within",
                self.expiring_within.is_some(),
                "--renew-certs",
                self.renew_certs,
            ),
            (
                "--node",
                has_nodes,
                "--maintain or --renew-certs",
                maintain || self.renew_certs,
            ),
            (
                "--keep-certificates",
                self.keep_certificates,
                "--upgrade",
                upgrade,
            ),
            ("--all", self.all, "--maintain", maintain),
            ("--command", has_command, "--maintain", maintain),
            (
                "--timeout",
                self.timeout_s.is_some(),
                "--command",
                has_command,
            ),
            ("--reboot", self.reboot, "--maintain", maintain),
            (
                "--parallel",
                self.parallel.workers.get() > 1,
                "--maintain or --upgrade",
                maintain || upgrade,
            ),
            (
                "--maintain",
                maintain,
                "--node or --all",
                has_nodes || self.all,
            ),
            (
                "--maintain",
                maintain,
                "--command or --reboot",
                has_command || self.reboot,
            ),
        ];
        match needs.into_iter().find(|(_, given, _, met)| *given && !met) {
            Some((option, _, other, _)) => Err(Failure::usage(format!("{option} needs {other}"))),
            None if upgrade => self.pause_after::<NodeName>().map(drop),
            None => self.pause_after::<Checkpoint>().map(drop),
        }
    }

    fn pause_after<T: FromStr<Err: std::error::Error + 'static>>(
        &self,
    ) -> Result<Option<T>, Failure> {
        let parsed = self.pause_after.as_deref().map(str::parse).transpose();
        parsed.map_err(|error: T::Err| {
            Failure::doing(Exit::Usage, "--pause-after is invalid", &error)
        })
    }

    /// The intent, and the connection to its hosts. Only maintenance observes them: it continues an interrupted one.
    pub(super) async fn intent<R: Reach>(
        &self,
        cluster: &ClusterFile,
        accepted: &[Acceptance],
        reach: &R,
    ) -> Result<(Intent, Environment<R::Hosts, R::Infra>), Failure> {
        let mut intent = wanted(cluster, self.goal(cluster)?, accepted, reach).await?;
        let world = reach.world(cluster, &intent).await?;
        if self.maintain {
            let (nodes, all) = (self.nodes.clone(), self.all);
            let nodes = NodesArgument { nodes, all }.of(&cluster.spec)?;
            let parallel = self.parallel.workers;
            let seen = observe(&world, &intent).await;
            intent.goal = match self.host_command()? {
                Some(command) => Goal::maintain(&nodes, parallel, command, self.reboot, &seen),
                None => Goal::reboot(&nodes, parallel, &seen),
            }
            .map_err(|missing| Failure::new(Exit::Unknown, escape::text(&missing.to_string())))?;
        }
        Ok((intent, world))
    }

    /// The goal, as far as it follows without an observation.
    fn goal(&self, cluster: &ClusterFile) -> Result<Goal, Failure> {
        if let Some(node) = &self.remove {
            return remove::goal(cluster, node);
        }
        if self.upgrade.is_some() {
            let pause_after = self.pause_after()?;
            upgrade::check(cluster, self.upgrade, pause_after.as_ref())?;
            return Ok(Goal::Upgrade {
                keeps_certificates: self.keep_certificates,
                pause_after,
                parallel: self.parallel.workers,
            });
        }
        if self.renew_certs {
            let within_days = self.expiring_within.unwrap_or(certs::WITHIN_DAYS);
            return certs::goal(&cluster.spec, &self.nodes, within_days);
        }
        Ok(match (self.convert, self.undo) {
            (false, _) => Goal::Converge,
            (true, true) => Goal::Unconvert,
            (true, false) => Goal::Convert {
                pause_after: self.pause_after()?,
            },
        })
    }

    fn host_command(&self) -> Result<Option<HostCommand>, Failure> {
        let Some(Words(words)) = &self.command else {
            return Ok(None);
        };
        HostCommand::check(words).map_err(Failure::usage)?;
        let timeout_s = self
            .timeout_s
            .map_or_else(|| seconds(maintain::TIMEOUT), Ok);
        Ok(Some(HostCommand {
            id: identity::new_run_id(),
            words: words.clone(),
            timeout_s: timeout_s.map_err(Failure::usage)?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        goal: GoalArgument,
    }

    fn checked(line: &str) -> Option<GoalArgument> {
        let words = ["quorate"].into_iter().chain(line.split_whitespace());
        let goal = Line::try_parse_from(words).ok()?.goal;
        goal.check().is_ok().then_some(goal)
    }

    #[test]
    fn each_goal_takes_its_options() {
        for line in [
            "",
            "--convert --undo",
            "--remove w-1",
            "--upgrade 1.36.3 --pause-after-node cp-1 --parallel 3",
            "--upgrade 1.36.3 --pause-after cp-1",
            "--convert --pause-after backup",
            "--renew-certs --node cp-1 --expiring-within 30",
            "--maintain --all --reboot --parallel 2",
            r#"--maintain --node w-1 --command ["true"] --timeout 2h --reboot"#,
        ] {
            assert!(checked(line).is_some(), "{line}");
        }
    }

    #[test]
    fn no_option_is_ignored() {
        for line in [
            "--remove w-1 --upgrade 1.36.3",
            "--upgrade 1.36.3 --node cp-1",
            "--convert --pause-after cp-1",
            "--remove w-1 --pause-after cp-1",
            "--upgrade 1.36.3 --undo",
            "--renew-certs --reboot",
            "--reboot --all",
            "--maintain --reboot",
            "--maintain --all",
            "--maintain --all --reboot --timeout 2h",
            "--maintain --all --command []",
            "--maintain --all --command true",
        ] {
            assert!(checked(line).is_none(), "{line}");
        }
    }

    #[test]
    fn a_command_arrives_as_it_was_written() {
        let goal = checked(r#"--maintain --all --command ["echo","\u0024HOME"]"#).unwrap();
        let command = goal.host_command().ok().flatten().unwrap();
        assert_eq!(command.words, ["echo", "$HOME"]);
        assert_eq!(command.timeout_s, 1800);
    }
}
