//! `quorate apply`: brings the cluster into the state of its file. Prints the plan, asks for confirmation, executes the plan, and prints the
//! cluster's health.

mod all;

use std::path::PathBuf;

use clap::Args;
use quorate_plan::{Goal, Plan};

use super::{
    backup::{by_default, recipients},
    operation,
    plan::refused,
};
use crate::{
    args::{AcceptArgument, FileArgument},
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
    saved::{self, SavedPlan},
    show::DIFFERENCES_MAX,
};

/// Create or change the cluster as described in its file.
///
/// Shows the plan, asks once, runs it step by step, and prints the cluster's status afterwards. Run it again to continue after an error.
/// Ctrl-C once stops at the next safe point and shows what is left; twice stops immediately.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate apply -f demo.yaml
  quorate apply --yes                       in scripts: do not ask
  quorate apply --all                       also what `upgrade` and `tune` would change
  quorate apply demo.plan                   a plan saved by `quorate plan --out demo.plan`
  quorate apply --accept clock-differs=cp-2")]
pub struct Arguments {
    /// A saved plan, which includes its cluster file. Quorate applies it only if a new plan is identical.
    #[arg(value_name = "PLAN", conflicts_with = "accept")]
    plan: Option<PathBuf>,
    #[command(flatten)]
    file: FileArgument,
    /// Also do what `quorate upgrade` and `quorate tune` would, after one confirmation. This restarts healthy components, one node at a time.
    #[arg(long, conflicts_with = "plan")]
    all: bool,
    /// Show the plan and change nothing, as `quorate plan` does.
    #[arg(short = 'n', long, alias = "dry-run", conflicts_with_all = ["plan", "yes"])]
    plan_only: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    accept: AcceptArgument,
}

/// Runs the command.
///
/// # Errors
/// If the plan was not executed, or the cluster is not healthy afterwards.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    if arguments.all {
        return Box::pin(all::run(arguments, console, reach)).await;
    }
    if arguments.plan_only {
        let arguments =
            super::plan::Arguments::of(arguments.file.clone(), arguments.accept.clone());
        return Box::pin(super::plan::run(&arguments, console, reach)).await;
    }
    console.can_confirm(arguments.yes, "apply", "quorate plan")?;
    let mut saved = arguments.plan.as_deref().map(SavedPlan::read).transpose()?;
    let (mut cluster, mut intent) = match &mut saved {
        Some(saved) => {
            let cluster = saved.cluster(reach.directories()?)?;
            *saved = recipients::fill_in(saved, &cluster, console)?;
            (cluster, saved.intent.clone())
        }
        None => {
            let cluster = reach.cluster_file(&arguments.file.file, console)?;
            cluster.say_warnings(console);
            let accepted = &arguments.accept.accept;
            let mut intent = wanted(&cluster, Goal::Converge, accepted, reach).await?;
            crate::known::add_removed_workers(&cluster, &mut intent)?;
            (cluster, intent)
        }
    };
    let world = reach.world(&cluster, &intent).await?;
    let planned = by_default::plan(&mut cluster, &mut intent, &world, false, console).await?;
    if let Some(saved) = &saved
        && refused(&planned.planning).is_none()
    {
        same(&saved.plan, &planned.planning.plan, console)?;
    }
    let yes = arguments.yes;
    operation::run(&cluster, &intent, yes, &world, planned, console, reach).await
}

/// Checks that planning again yields the saved plan, which is the approved one.
fn same(saved: &Plan, fresh: &Plan, console: &mut Console) -> Result<(), Failure> {
    let difference = saved::difference(saved, fresh);
    if difference.is_empty() {
        return Ok(());
    }
    console.say("The cluster has changed since the plan was saved:");
    for line in difference.iter().take(DIFFERENCES_MAX) {
        let style = if line.starts_with('-') {
            Style::Bad
        } else {
            Style::Good
        };
        console.say(format!("  {}", console.paint_err().paint(style, line)));
    }
    let left = difference.len().saturating_sub(DIFFERENCES_MAX);
    if left > 0 {
        console.say(format!("  … and {left} more"));
    }
    Err(Failure::new(Exit::Refused, "the saved plan is out of date")
        .hint("review and save a new plan: `quorate plan --out FILE`"))
}
