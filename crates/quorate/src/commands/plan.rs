//! `quorate plan`: prints what `apply` would do, and why. Changes nothing.

use std::path::PathBuf;

use clap::Args;
use quorate_exec::operation::Planned;
use quorate_plan::{
    Ensure, Goal, InfraState, Intent, Observation, Plan, Planning, Refusal, assessment::pending,
    plan::interruption::Expected, planner::route::Route, refusal::RefusalCode,
};
use serde::Serialize;

use super::backup::by_default;
use crate::{
    args::{AcceptArgument, FileArgument, Output, OutputArgument},
    cluster::ClusterFile,
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
    saved::SavedPlan,
    show::{self, json},
};

/// Show what `apply` would change, and why. This changes nothing.
///
/// Checks every host and prints the stages in order: how each changes etcd's quorum, and its steps by host with their reasons. `apply` does
/// exactly what `plan` prints.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate plan -f demo.yaml
  quorate plan -f demo.yaml -v              with every setting
  quorate plan -f demo.yaml --out demo.plan  then: quorate apply demo.plan
  quorate plan -o json | jq '.planning.plan.stages[].title'")]
pub struct Arguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    how: How,
    #[command(flatten)]
    accept: AcceptArgument,
    /// End with exit code 7 if the cluster differs from its file, also in what `tune` or `upgrade` would change.
    #[arg(long)]
    detailed_exitcode: bool,
}

impl Arguments {
    /// Those of `apply --plan-only`.
    pub(super) fn of(file: FileArgument, accept: AcceptArgument) -> Self {
        Self {
            file,
            accept,
            how: How::default(),
            detailed_exitcode: false,
        }
    }
}

/// How a plan is written.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct How {
    #[command(flatten)]
    pub(super) output: OutputArgument,
    /// Save the plan, for `quorate apply FILE`.
    #[arg(long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
    /// Show every setting that would change.
    #[arg(short, long)]
    pub(super) verbose: bool,
}

#[derive(Serialize)]
struct Object<'a> {
    cluster: String,
    planning: &'a Planning,
    /// The expected interruptions of each stage of a conversion.
    #[serde(skip_serializing_if = "Option::is_none")]
    expected: Option<Vec<Expected>>,
    /// What other commands have to change.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pending: &'a [String],
    /// All steps of an upgrade. The plan is that of the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    route: Option<serde_json::Value>,
}

/// Runs the command.
///
/// # Errors
/// If the cluster file is invalid, or the connection to the hosts cannot be set up. Also if something was refused or not observed, after the plan was
/// printed.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let mut cluster = reach.cluster_file(&arguments.file.file, console)?;
    cluster.say_warnings(console);
    let mut intent = wanted(&cluster, Goal::Converge, &arguments.accept.accept, reach).await?;
    crate::known::add_removed_workers(&cluster, &mut intent)?;
    let world = reach.world(&cluster, &intent).await?;
    let planned = by_default::plan(&mut cluster, &mut intent, &world, true, console).await?;
    let shown = show(
        &cluster,
        &intent,
        &planned,
        None,
        &arguments.how,
        console,
        reach,
    )
    .await;
    let Planned { seen, planning, .. } = &planned;
    let differs = match &shown {
        Ok(()) => !planning.plan.is_empty() || !pending(&intent, seen).is_empty(),
        // `apply` refuses a later version.
        Err(_) => {
            matches!(&planning.refused[..], [Refusal::Unchangeable { wanted, .. }] if *wanted == intent.spec.kubernetes)
                && pending::version(&intent.spec, seen).is_some()
        }
    };
    match arguments.detailed_exitcode && differs {
        true => Err(Failure::silent(Exit::Pending)),
        false => shown,
    }
}

/// The result of an `apply` without steps, while other commands have something to do.
pub(super) const ONLY_PENDING: &str = "differs from its file, but `apply` restarts nothing";

/// What `apply` leaves to other commands.
pub(super) fn pending(intent: &Intent, seen: &Observation) -> Vec<String> {
    match intent.goal == Goal::Converge {
        true => pending::all(&intent.spec, seen)
            .iter()
            .map(ToString::to_string)
            .collect(),
        false => Vec::new(),
    }
}

/// Prints a plan, and saves it on request.
///
/// # Errors
/// If something was refused or not observed, after the plan was printed. Also if the plan cannot be saved.
pub(super) async fn show(
    cluster: &ClusterFile,
    intent: &Intent,
    Planned { seen, planning, .. }: &Planned,
    route: Option<&Route>,
    how: &How,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let pending = pending(intent, seen);
    match how.output.output {
        Output::Json => console.data(&json::text(
            "Plan",
            &Object {
                cluster: intent.spec.name.to_string(),
                planning,
                pending: &pending,
                route: route.map(|route| show::route::json(&intent.spec, route)),
                expected: show::plan::expected(&planning.plan, &intent.goal, seen),
            },
        ))?,
        Output::Text => {
            let paint = console.paint_out();
            let nothing = planning.plan.is_empty()
                && planning.refused.is_empty()
                && planning.waiting.is_empty();
            let text = if nothing {
                format!(
                    "{}: {}\n",
                    paint.paint(Style::Bold, &intent.spec.name),
                    if pending.is_empty() {
                        "nothing to do"
                    } else {
                        ONLY_PENDING
                    }
                )
            } else if planning.plan.is_empty() {
                String::new()
            } else {
                format!(
                    "{}\n{}: {}\n",
                    show::plan::text(&planning.plan, &intent.goal, seen, how.verbose, paint),
                    paint.paint(Style::Bold, &intent.spec.name),
                    show::plan::size(&planning.plan)
                )
            };
            console.data(&text)?;
        }
    }
    say_changes_here(&planning.plan, cluster, console, reach).await?;
    say_notes(&planning.plan, intent, seen, console);
    for line in pending {
        console.say(line);
    }
    say_rest(planning, console);
    if let Some(failure) = refused(planning) {
        cluster.hint_at_trust(seen, console);
        return Err(failure);
    }
    if let Some(out) = &how.out {
        if planning.plan.is_empty() {
            console.warn("the plan has no steps, so it was not saved");
        } else {
            SavedPlan::new(cluster, intent, &planning.plan).write(out)?;
            console.say(format!(
                "Saved. Next: `quorate apply {}`",
                crate::show::path_word(out)
            ));
        }
    }
    Ok(())
}

/// Prints the settings of this machine that change when the plan creates machines.
///
/// # Errors
/// If the settings cannot be read.
pub(super) async fn say_changes_here(
    plan: &Plan,
    cluster: &ClusterFile,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let makes = plan
        .stages
        .iter()
        .flat_map(|stage| &stage.steps)
        .any(|step| matches!(step.ensure, Ensure::Infra(InfraState::Machine { .. })));
    if !makes {
        return Ok(());
    }
    let changes = reach.changes_here(cluster).await?;
    if !changes.is_empty() {
        console.say(
            "Quorate changes these settings of this machine for local hosts, until you destroy the last one:",
        );
        for change in changes {
            console.say(format!("  {change}"));
        }
    }
    Ok(())
}

/// Prints the warnings about a plan, and the servers that the user has to configure in an external load balancer or in DNS.
pub(super) fn say_notes(plan: &Plan, intent: &Intent, seen: &Observation, console: &mut Console) {
    for warning in quorate_plan::planner::warnings(intent, seen, plan) {
        console.warn(warning);
    }
    for notice in quorate_plan::assessment::notices(intent, seen) {
        console.say(show::assessment::notice(&notice));
    }
    if let Some(line) = show::plan::to_register(plan, &intent.spec)
        && !quorate_plan::assessment::is_behind_kube_vip(&intent.spec, seen)
    {
        console.say(line);
    }
}

/// Prints awaited conditions and refusals.
pub(super) fn say_rest(planning: &Planning, console: &mut Console) {
    let paint = console.paint_err();
    console.ask(show::refusal::waiting(&planning.waiting, paint));
    console.ask(show::refusal::all(&planning.refused, paint));
}

/// The failure for a plan with refusals or awaited conditions.
pub(super) fn refused(planning: &Planning) -> Option<Failure> {
    let unknown = |code: RefusalCode| code == RefusalCode::Missing;
    let refused = &planning.refused;
    if refused.is_empty() && planning.plan.is_empty() && !planning.waiting.is_empty() {
        // Hosts are still booting. Their steps can only be planned afterwards.
        Some(
            Failure::silent(Exit::Unknown)
                .hint("run it again later; `quorate status` shows the current state"),
        )
    } else if refused.is_empty() {
        None
    } else if refused.iter().all(|refusal| unknown(refusal.code())) {
        Some(Failure::silent(Exit::Unknown))
    } else {
        Some(Failure::silent(Exit::Refused))
    }
}
