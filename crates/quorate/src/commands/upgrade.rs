//! `quorate upgrade`: brings all nodes to the Kubernetes version of the cluster file.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_backup::store::Store;
use quorate_bundle::Bundle;
use quorate_exec::{observe, operation::Planned};
use quorate_plan::{
    Ensure, Goal, HostState, Intent, NodeName, version::Version, wire::BackupSource,
};

use super::{
    backup::{
        DirectoryArgument, create,
        recipients::{self, RecipientArgument},
    },
    nodes::{self, ParallelArgument},
    operation, verb,
};
use crate::{
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Upgrade Kubernetes to the version in the cluster file, without an interruption of the API.
///
/// Takes a backup, and checks the new version on every node before the first one changes. Then upgrades the control plane node by node with new certificates, the add-ons, and
/// the kubelets. A node that does not become healthy is rolled back, and the upgrade stops. The same command continues it. Shows the plan and asks once.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate upgrade --to 1.36.3 -f demo.yaml
  quorate upgrade --pause-after cp-1        try one API server first
  quorate upgrade --via bundles/1.35.4      from 1.34 to 1.36
  quorate upgrade --via 1.35.4              the same with official components")]
pub struct Arguments {
    /// The new version. The cluster file must name it too.
    #[arg(long, value_name = "VERSION", value_parser = version)]
    to: Option<Version>,
    /// The bundle of an intermediate minor version, or with official components that version. Repeat it for each one.
    #[arg(long, value_name = "DIR|VERSION")]
    via: Vec<PathBuf>,
    /// Stop after the static pods of this control-plane node, or after the kubelet of this worker.
    #[arg(long, value_name = "NODE", conflicts_with = "via")]
    pause_after: Option<NodeName>,
    /// Do not renew the certificates of the control plane.
    #[arg(long)]
    keep_certificates: bool,
    #[command(flatten)]
    parallel: ParallelArgument,
    #[command(flatten)]
    directory: DirectoryArgument,
    #[command(flatten)]
    recipients: RecipientArgument,
    #[command(flatten)]
    verb: verb::VerbArguments,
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
    check(&cluster, arguments.to, arguments.pause_after.as_ref())?;
    let spec = &cluster.spec;
    let mut legs = arguments
        .via
        .iter()
        .map(|via| on_the_way(&cluster, via))
        .collect::<Result<Vec<_>, _>>()?;
    if !legs.is_empty() {
        // This also finds out now whether the last bundle is missing.
        let intent = cluster.intent(Goal::Converge, &[])?;
        let seen = observe(&reach.world(&cluster, &intent).await?, &intent).await;
        let served = seen
            .api
            .values()
            .filter_map(|view| Some(view.get().ok()?.as_ref()?.version.as_str()));
        let newest = served
            .chain(seen.upgrading_to(spec))
            .filter_map(Version::parse)
            .max();
        legs.retain(|leg| version_of(leg) >= newest);
        legs.sort_by_key(version_of);
    }
    legs.push(cluster);
    // Later plans depend on the result of the first.
    for leg in legs.iter().take(if arguments.verb.plan_only {
        1
    } else {
        usize::MAX
    }) {
        Box::pin(upgrade(arguments, leg, console, reach)).await?;
    }
    Ok(())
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

/// The cluster at an intermediate version.
fn on_the_way(cluster: &ClusterFile, via: &Path) -> Result<ClusterFile, Failure> {
    let leg = match cluster.spec.official() {
        Some(_) => with_version(cluster, &via.to_string_lossy())?,
        None => with_bundle(cluster, via)?,
    };
    if version_of(&leg) >= version_of(cluster) {
        return Err(Failure::usage(format!(
            "{} is not on the way to {}",
            leg.spec.kubernetes, cluster.spec.kubernetes
        )));
    }
    Ok(leg)
}

/// The cluster with the official components of another version.
fn with_version(cluster: &ClusterFile, text: &str) -> Result<ClusterFile, Failure> {
    let version = Version::parse(text).ok_or_else(|| {
        Failure::usage(format!("`{text}` is not a Kubernetes version"))
            .hint("official components need no bundle: write a version, as in `--via 1.35.4`")
    })?;
    let mut leg = cluster.clone();
    leg.spec.kubernetes = version.to_string();
    let packages = cluster.spec.packages.as_ref();
    leg.spec.packages = packages.map(|packages| packages.for_version(&leg.spec.kubernetes));
    Ok(leg)
}

/// The cluster at the version of another bundle.
fn with_bundle(cluster: &ClusterFile, path: &Path) -> Result<ClusterFile, Failure> {
    if cluster.spec.packages.is_some() {
        return Err(
            Failure::usage("--via does not work with `source: packages`")
                .hint("each minor version has its own repository: upgrade to one after the other"),
        );
    }
    let bundle = Bundle::open(path).map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    let path =
        std::path::absolute(path).map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    let mut leg = cluster.clone();
    leg.spec.kubernetes = bundle.manifest().kubernetes.to_string();
    leg.spec.bundle = Some(path.display().to_string());
    Ok(leg)
}

async fn upgrade(
    arguments: &Arguments,
    cluster: &ClusterFile,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let verb = &arguments.verb;
    let goal = Goal::Upgrade {
        keeps_certificates: arguments.keep_certificates,
        pause_after: arguments.pause_after.clone(),
        parallel: arguments.parallel.workers,
    };
    let intent = wanted(cluster, goal, &verb.accept.accept, reach).await?;
    let world = reach.world(cluster, &intent).await?;
    if verb.plan_only {
        return verb::run(verb, cluster, &intent, &world, console, reach).await;
    }
    let planned = operation::plan(&intent, &world, console).await?;
    if needs_backup(&intent, &planned) {
        let recipients = recipients::of_backup(
            &arguments.recipients.named()?,
            cluster,
            &planned.seen,
            console,
        )?;
        let store = arguments.directory.store(cluster);
        back_up(
            cluster,
            &planned,
            &world.hosts,
            recipients,
            &store,
            console,
            reach,
        )
        .await?;
    }
    operation::run(cluster, &intent, verb.yes, &world, planned, console, reach).await
}

/// Whether the plan begins an upgrade of the control plane. One that continues has its backup.
pub(super) fn needs_backup(intent: &Intent, planned: &Planned) -> bool {
    let changes_control_plane = planned.planning.plan.steps().any(|step| {
        matches!(
            step.ensure,
            Ensure::Host(HostState::ControlPlaneUpgraded(_))
        )
    });
    changes_control_plane && planned.seen.upgrading_to(&intent.spec).is_none()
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
