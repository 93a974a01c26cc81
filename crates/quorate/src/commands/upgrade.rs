//! `quorate upgrade`: brings all nodes to the Kubernetes version of the cluster file.

pub(super) mod etcd;
pub(super) mod waypoints;

use std::{num::NonZeroUsize, path::PathBuf};

use clap::Args;
use quorate_backup::store::Store;
use quorate_exec::operation::Planned;
use quorate_plan::{
    Acceptance, Ensure, Goal, HostState, Intent, NodeName, Refusal,
    planner::{
        route::{self, Leg},
        version_refusal,
    },
    primitives::version::Version,
    protocol::wire::BackupSource,
};

use super::{
    backup::{
        DirectoryArgument, create,
        recipients::{self, RecipientArgument},
    },
    existing,
    nodes::{self, ParallelArgument},
    operation, verb,
};
use crate::{
    cluster::ClusterFile,
    console::Console,
    failure::Failure,
    reach::{Reach, wanted},
    show,
};

/// Upgrade Kubernetes to the version in the cluster file, without an interruption of the API.
///
/// Takes a backup, and checks the new version on every node before the first one changes. Then upgrades the control plane node by node with new certificates, the add-ons, and
/// the kubelets. A node that does not become healthy is rolled back, and the upgrade stops. The same command continues it. Shows the plan and asks once.
///
/// An older cluster goes through each minor version, and gets the etcd and containerd that the next one requires. Each of these steps has its own backup
/// and plan.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate upgrade --to 1.36.3 -f demo.yaml
  quorate upgrade --pause-after cp-1        try one API server first
  quorate upgrade --steps 1                 only the next minor version, or etcd
  quorate upgrade --via 1.35.4              choose a patch release on the way")]
pub struct Arguments {
    /// The new version. The cluster file must name it too.
    #[arg(long, value_name = "VERSION", value_parser = version)]
    to: Option<Version>,
    /// The bundle of an intermediate minor version, or with official components that version. Default: the newest bundle beside
    /// that of the cluster file or in `quorate bundle list`, or a late patch release.
    #[arg(long, value_name = "DIR|VERSION")]
    via: Vec<PathBuf>,
    /// Stop after the static pods of this control-plane node, or after the kubelet of this worker, in the next upgrade of Kubernetes.
    #[arg(long, value_name = "NODE")]
    pause_after: Option<NodeName>,
    /// Stop after this many steps of an upgrade through several versions.
    #[arg(long, value_name = "N")]
    steps: Option<NonZeroUsize>,
    /// Do not renew the certificates of the control plane.
    #[arg(long)]
    keep_certificates: bool,
    #[command(flatten)]
    parallel: ParallelArgument,
    #[command(flatten)]
    backup: BackupArguments,
    #[command(flatten)]
    verb: verb::VerbArguments,
}

/// Where the backups of an operation go.
#[derive(Debug, Default, Args)]
pub(super) struct BackupArguments {
    #[command(flatten)]
    directory: DirectoryArgument,
    #[command(flatten)]
    recipients: RecipientArgument,
}

impl BackupArguments {
    pub(super) fn of(&self, cluster: &ClusterFile) -> Result<Destination, Failure> {
        Ok(Destination {
            store: self.directory.store(cluster),
            recipients: self.recipients.named()?,
        })
    }
}

/// The folder for that backup, and the recipients that the command line names.
pub(super) struct Destination {
    pub(super) store: Store,
    pub(super) recipients: Vec<String>,
}

pub(super) fn version(text: &str) -> Result<Version, &'static str> {
    Version::parse(text).ok_or("expected a version with three numbers, as 1.36.3")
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
    arguments.verb.check_unsaved("upgrade", console)?;
    let cluster = reach.cluster_file(&arguments.verb.file.file, console)?;
    cluster.say_warnings(console);
    of_cluster(arguments, cluster, false, console, reach).await
}

impl Arguments {
    /// Without options of its own.
    pub(super) fn of(verb: verb::VerbArguments) -> Self {
        Self {
            to: None,
            via: Vec::new(),
            pause_after: None,
            steps: None,
            keep_certificates: false,
            parallel: ParallelArgument {
                workers: NonZeroUsize::MIN,
            },
            backup: BackupArguments::default(),
            verb,
        }
    }
}

/// The steps that are left, and the cluster file of each version on the way.
pub(super) async fn find_route(
    cluster: &ClusterFile,
    named: &[ClusterFile],
    accepted: &[Acceptance],
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(route::Route, Vec<ClusterFile>), Failure> {
    let look = existing::look(cluster, Goal::PlanUpgrade, accepted, console, reach);
    let (intent, seen) = Box::pin(look).await?;
    refuse(Vec::from_iter(version_refusal(&intent, &seen)), console)?;
    let waypoints = waypoints::all(cluster, named, &intent, &seen, console)?;
    let releases = waypoints
        .iter()
        .map(waypoints::release)
        .collect::<Result<Vec<_>, _>>()?;
    Ok((route::find(&intent, &seen, &releases), waypoints))
}

/// `asks_once`: the confirmation of the first step covers the others.
pub(super) async fn of_cluster(
    arguments: &Arguments,
    cluster: ClusterFile,
    asks_once: bool,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    check(&cluster, arguments.to, arguments.pause_after.as_ref())?;
    let (mut verb, backup) = (arguments.verb.clone(), arguments.backup.of(&cluster)?);
    let cluster = Box::pin(existing::as_it_runs(cluster, console, reach)).await?;
    let named = waypoints::named(&cluster, &arguments.via)?;
    let mut done: Vec<Leg> = Vec::new();
    loop {
        let (route, waypoints) =
            find_route(&cluster, &named, &verb.accept.accept, console, reach).await?;
        let leg = route
            .legs
            .first()
            .expect("a route ends with the version of the file");
        if done.contains(leg) {
            return Err(Failure::new(
                crate::exit::Exit::Unknown,
                format!(
                    "the step to {} has ended, but the hosts do not show that",
                    show::route::name(leg)
                ),
            )
            .hint("`quorate status` shows their versions"));
        }
        let count = done.len() + route.legs.len();
        if count > 1 && done.is_empty() {
            console.ask(show::route::text(&cluster.spec, &route));
        }
        if let Some(line) = show::route::new_runtime(leg) {
            console.ask(format!("This upgrade installs {line}.\n"));
        }
        refuse(route.refused.clone(), console)?;
        if count > 1 {
            console.say(format!(
                "\nStep {} of {count}: {}",
                done.len() + 1,
                show::route::name(leg)
            ));
        }
        let (of, goal) = match leg {
            Leg::Etcd(image) => (
                &cluster,
                Goal::UpgradeEtcd {
                    image: image.clone(),
                },
            ),
            Leg::Kubernetes { .. } => (
                &waypoints[0],
                Goal::Upgrade {
                    keeps_certificates: arguments.keep_certificates,
                    pause_after: arguments.pause_after.clone(),
                    parallel: arguments.parallel.workers,
                },
            ),
        };
        let pauses = matches!(
            goal,
            Goal::Upgrade {
                pause_after: Some(_),
                ..
            }
        );
        let intent = wanted(of, goal, &verb.accept.accept, reach).await?;
        Box::pin(operate(
            &verb,
            of,
            &intent,
            &backup,
            Some(&route),
            console,
            reach,
        ))
        .await?;
        done.push(leg.clone());
        verb.yes |= asks_once && console.has_confirmed();
        // Later plans depend on the result of the first.
        if verb.plan_only || route.legs.len() == 1 {
            return Ok(());
        }
        if pauses
            || arguments
                .steps
                .is_some_and(|steps| steps.get() == done.len())
        {
            console.say(format!("Paused on the way to {}: `quorate upgrade` continues. Until then, other commands need the running version in the cluster file.", cluster.spec.kubernetes));
            return Ok(());
        }
    }
}

fn refuse(refused: Vec<Refusal>, console: &mut Console) -> Result<(), Failure> {
    let planning = quorate_plan::Planning {
        plan: Default::default(),
        waiting: Vec::new(),
        refused,
    };
    super::plan::say_rest(&planning, console);
    super::plan::refused(&planning).map_or(Ok(()), Err)
}

/// Checks the arguments of an upgrade against the cluster file.
pub(super) fn check(
    cluster: &ClusterFile,
    to: Option<Version>,
    pause_after: Option<&NodeName>,
) -> Result<(), Failure> {
    let spec = &cluster.spec;
    pause_after
        .into_iter()
        .try_for_each(|node| nodes::check(spec, node))?;
    if let Some(to) = to.filter(|to| Some(*to) != version_of(cluster)) {
        return Err(Failure::usage(format!(
            "the cluster file names Kubernetes {}, not {to}: nothing was changed",
            spec.kubernetes
        ))
        .hint(format!(
            "write `kubernetes: {to}` in `{}`, and let `components` name those of {to}",
            cluster.path.display()
        )));
    }
    if spec.installs_nothing {
        return Err(Failure::usage("an upgrade needs components of the new version")
            .hint("write `components: { source: official }` instead of `source: hosts`, or `source: bundle` with one from `quorate bundle`"));
    }
    Ok(())
}

fn version_of(cluster: &ClusterFile) -> Option<Version> {
    Version::parse(&cluster.spec.kubernetes)
}

/// Shows the plan of one step, or runs it after a backup.
async fn operate(
    verb: &verb::VerbArguments,
    cluster: &ClusterFile,
    intent: &Intent,
    backup: &Destination,
    route: Option<&route::Route>,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let world = reach.world(cluster, intent).await?;
    let planned = operation::plan(intent, &world, verb.plan_only, console).await?;
    if verb.plan_only {
        return super::plan::show(cluster, intent, &planned, route, &verb.how, console, reach)
            .await;
    }
    if needs_backup(intent, &planned) {
        let recipients =
            recipients::of_backup(&backup.recipients, cluster, &planned.seen, console)?;
        back_up(
            cluster,
            &planned,
            &world.hosts,
            recipients,
            &backup.store,
            console,
            reach,
        )
        .await?;
    }
    operation::run(cluster, intent, verb.yes, &world, planned, console, reach).await
}

/// Whether the plan begins an upgrade of the control plane. One that continues has its backup.
pub(super) fn needs_backup(intent: &Intent, planned: &Planned) -> bool {
    let changes_control_plane = planned.planning.plan.steps().any(|step| {
        matches!(
            step.ensure,
            Ensure::Host(HostState::ControlPlaneUpgraded(_) | HostState::EtcdUpgraded(_))
        )
    });
    changes_control_plane
        && planned.seen.api().is_ok()
        && planned.seen.upgrading_to(&intent.spec).is_none()
}

/// Saves the backup before an upgrade on this machine.
pub(super) async fn back_up<R: Reach>(
    cluster: &ClusterFile,
    planned: &Planned,
    hosts: &R::Hosts,
    recipients: Vec<String>,
    store: &Store,
    console: &mut Console,
    reach: &R,
) -> Result<(), Failure> {
    let node = create::source(&cluster.spec, &planned.seen, None)?;
    let source = BackupSource::Member { recipients };
    let record = create::get(hosts, node, source, store, Some(cluster), console, reach).await?;
    console.say(format!(
        "Saved a backup in `{}`",
        store.path(&record.summary).display()
    ));
    if cluster.spec.control_plane.len() == 1 {
        console.warn("there is one control-plane node: the API is down while it restarts");
    }
    Ok(())
}
