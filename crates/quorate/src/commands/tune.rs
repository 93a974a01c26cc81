//! `quorate tune`: applies the timers, arguments and files of the cluster file to a running cluster.

use clap::Args;
use quorate_base::escape;
use quorate_exec::observe;
use quorate_plan::{Goal, Intent, assessment::pending};

use super::{encryption, verb};
use crate::{
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
};

/// Apply the components' arguments, files and timers, one node at a time.
///
/// Applies `apiServer`, `controllerManager`, `scheduler`, `etcd`, `kubelet`, `network.kubeProxyMode` and `controlPlane.leaderLeaseSeconds` of the cluster file, and restarts
/// the components that change. Also applies labels, taints, `encryption` and `hardening`. A static pod or kubelet that does not start gets its previous settings back. Also corrects Flannel's addresses. Shows the plan and asks once.
#[derive(Debug, Args)]
#[command(before_help = "Examples:\n  quorate tune -f demo.yaml")]
pub struct Arguments {
    #[command(flatten)]
    verb: verb::VerbArguments,
}

/// Runs the command.
///
/// # Errors
/// If it was refused or not completed, or the cluster is not healthy afterwards.
pub async fn run(
    Arguments { verb }: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    verb.check("tune", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    of_cluster(verb, &cluster, console, reach).await
}

pub(super) async fn of_cluster(
    verb: &verb::VerbArguments,
    cluster: &ClusterFile,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let intent = wanted(cluster, Goal::Converge, &verb.accept.accept, reach).await?;
    let world = reach.world(cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    let has_to_roll_back = intent.spec.control_plane.keys().any(|node| {
        let maintenance = seen.host(node).and_then(|facts| facts.maintenance.get());
        maintenance.is_ok_and(|maintenance| maintenance.restarts_pods)
    });
    let encrypts = pending::encryption(&intent.spec, &seen).is_some();
    if intent.spec.timers.is_empty()
        && !encrypts
        && intent.spec.settings.is_empty()
        && !has_to_roll_back
        && pending::flannel(&intent.spec, &seen).is_none()
    {
        return Err(
            Failure::usage("the cluster file sets no timers, arguments or files")
                .hint("add `etcd: { timers: auto }` or `apiServer: { extraArgs: { … } }` to it"),
        );
    }
    let goal = Goal::tune(&intent.spec, &seen).map_err(|missing| {
        Failure::new(
            Exit::Unknown,
            format!(
                "cannot derive etcd's timers: {}",
                escape::text(&missing.to_string())
            ),
        )
        .hint("run the command again when all etcd members have run for five minutes")
    })?;
    let intent = Intent { goal, ..intent };
    let planning = quorate_plan::plan(&intent, &seen);
    if !encrypts || !planning.plan.is_empty() || !planning.refused.is_empty() {
        verb::run(verb, cluster, &intent, &world, console, reach).await?;
        if !encrypts || verb.plan_only {
            return Ok(());
        }
    }
    verb.check_unsaved("tune", console)?;
    Box::pin(encryption::change(
        verb,
        cluster,
        false,
        &Default::default(),
        console,
        reach,
    ))
    .await
}
