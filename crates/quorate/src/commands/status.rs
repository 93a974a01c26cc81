//! `quorate status`: prints the health of the cluster, how many failures it tolerates, and which information is missing.

mod report;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use quorate_exec::{check, fence, observe_patiently};
use quorate_plan::{
    Goal,
    advice::advise,
    assessment::{Summary, assess},
};

use super::backup::recipients::Access;
use crate::{
    args::FileArgument,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
    show::{assessment, json},
};

/// Show the cluster's health, which failures it survives, and what could not be checked.
///
/// The first line names the first cause. Each problem is followed by the next step. Nothing is changed.
///
/// Exit codes: 0 healthy, 10 degraded, 11 quorum lost, 12 no cluster yet, 5 unknown.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate status -f demo.yaml
  quorate status --report report.tar.gz
  quorate status -o prometheus
  quorate status -o json | jq .assessment.health")]
pub struct Arguments {
    #[command(flatten)]
    file: FileArgument,
    /// Output format: text for people, json for programs, prometheus for metrics.
    #[arg(
        short,
        long,
        value_enum,
        value_name = "FORMAT",
        default_value_t,
        hide_possible_values = true
    )]
    output: Output,
    /// Also write a .tar.gz for a bug report: observations, recent logs of the components and the last journal.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Output {
    /// For people.
    #[default]
    Text,
    /// For programs: one object with `apiVersion` and `kind`. Keys are added, never renamed.
    Json,
    /// The metrics of the nodes' monitor, in Prometheus' text format.
    Prometheus,
}

/// Use the cluster as a user would, and show its health. Safe in production.
///
/// Besides everything that `status` checks, a new pod has to start on each node, reach pods on other nodes, resolve a name, reach a Service, and
/// respond to `logs` and `exec`. Each API server has to accept the tokens of the others. The pods use the image `pause` in a namespace of their own,
/// which is deleted afterwards. What a policy, taint or quota forbids is not checked.
///
/// Exit codes: 0 healthy, 10 degraded, 11 quorum lost, 12 no cluster yet, 5 unknown.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate check -f demo.yaml
  quorate check --all -o json | jq .observation.checked")]
pub struct CheckArguments {
    /// Start a pod on every node, and not on at most eight workers besides the control plane.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    status: Arguments,
}

/// Runs `quorate status`.
///
/// # Errors
/// If the cluster is not healthy, after its state was printed.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    Box::pin(show(arguments, None, console, reach)).await
}

/// Runs `quorate check`.
///
/// # Errors
/// Like [`run`].
pub async fn check(
    arguments: &CheckArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    Box::pin(show(&arguments.status, Some(arguments), console, reach)).await
}

async fn show(
    arguments: &Arguments,
    checks: Option<&CheckArguments>,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let intent = cluster.intent_for_looking()?;
    let world = reach.world(&cluster, &intent).await?;
    let mut seen = observe_patiently(&world, &intent).await;
    let spec = &intent.spec;
    // Without its bundle, this machine cannot plan.
    let ((), applied) = tokio::join!(
        check::standbys(&world.hosts, spec, &mut seen),
        wanted(&cluster, Goal::Converge, &[], reach)
    );
    if let Some(checks) = checks {
        let nodes = if checks.all {
            check::ready_nodes(spec, &seen)
        } else {
            check::sample(spec, &seen)
        };
        console.say(format!(
            "starting a pod on {}",
            crate::show::counted(nodes.len(), "node")
        ));
        seen.checked = Some(Box::new(
            Box::pin(check::run(&world.hosts, spec, &seen, nodes, true)).await,
        ));
    }
    let mut judged = assess(&intent, &seen);
    if fence::blocks(&world, &seen, &intent) {
        judged.wait_for_lock();
    } else if let Ok(applied) = &applied {
        advise(applied, &seen, &mut judged);
    }
    let access = Access::of(&cluster, &seen);
    let status = assessment::Status {
        backups: access.as_ref().map(|access| serde_json::json!(access)),
        cluster: intent.spec.name.to_string(),
        endpoint: intent.spec.endpoint.to_string(),
        assessment: &judged,
        support: quorate_plan::assessment::Support::of(&intent.spec, &seen),
        observation: &seen,
    };
    match arguments.output {
        Output::Prometheus => console.data(
            &Summary::of(&intent, &seen, &judged)
                .metrics(&spec.name, &seen, reach.now_s())
                .text,
        )?,
        Output::Json => console.data(&json::text("Status", &status))?,
        Output::Text => {
            let paint = console.paint_out();
            console.data(&assessment::text(
                &intent,
                &seen,
                &judged,
                &cluster.path,
                paint,
                console.columns(),
            ))?;
            if let Some(access) = &access {
                console.line(access.line())?;
            }
        }
    }
    if let Some(access) = &access {
        access.warn(&cluster, console);
    }
    cluster.hint_at_trust(&seen, console);
    if let Some(path) = &arguments.report {
        report::write(path, &cluster, &status, &world.hosts).await?;
        console.say(format!("Wrote `{}`. It has names and addresses of hosts and pods: read it before you share it.", path.display()));
    }
    match assessment::exit(judged.health) {
        Exit::Done => Ok(()),
        exit => Err(Failure::silent(exit)),
    }
}
