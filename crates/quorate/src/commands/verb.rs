//! Shared by `replace`, `remove` and `repair`: their arguments, and the execution of their goal. Start at [`run`].

use clap::Args;
use quorate_exec::{Environment, Hosts, Infra};
use quorate_plan::{Intent, Observation, planner::adoption};

use super::{
    operation,
    plan::{self, How},
};
use crate::{
    args::{AcceptArgument, FileArgument, Output},
    cluster::ClusterFile,
    console::Console,
    failure::Failure,
    reach::Reach,
};

/// Which cluster, and how it is done.
#[derive(Clone, Debug, Args)]
pub(super) struct VerbArguments {
    #[command(flatten)]
    pub(super) file: FileArgument,
    /// Show the plan and change nothing.
    #[arg(short = 'n', long, alias = "dry-run")]
    pub(super) plan_only: bool,
    #[command(flatten)]
    pub(super) how: How,
    /// Do not ask for confirmation.
    #[arg(short, long, conflicts_with = "plan_only")]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) accept: AcceptArgument,
}

impl VerbArguments {
    /// Like [`Self::check`], for a plan that `quorate apply` cannot run from a file.
    pub(super) fn check_unsaved(&self, verb: &str, console: &Console) -> Result<(), Failure> {
        if self.how.out.is_some() {
            return Err(Failure::usage(format!(
                "the plan of `quorate {verb}` cannot be saved with --out"
            )));
        }
        self.check(verb, console)
    }

    /// Checks the arguments before the cluster is observed.
    ///
    /// # Errors
    /// If they are inconsistent, or if stdin is no terminal and `--yes` is missing.
    pub(super) fn check(&self, verb: &str, console: &Console) -> Result<(), Failure> {
        if self.plan_only {
            return Ok(());
        }
        let how = &self.how;
        if how.out.is_some() || how.verbose || how.output.output == Output::Json {
            return Err(
                Failure::usage("--out, --verbose and --output need --plan-only")
                    .hint("--plan-only shows the plan and changes nothing"),
            );
        }
        let instead = format!("quorate {verb} --plan-only");
        console.can_confirm(self.yes, verb, &instead)
    }
}

/// Plans for the goal of `intent`, and prints or executes the plan.
///
/// # Errors
/// If it was refused or not completed, or the cluster is not healthy afterwards.
pub(super) async fn run<H: Hosts, I: Infra>(
    arguments: &VerbArguments,
    cluster: &ClusterFile,
    intent: &Intent,
    world: &Environment<H, I>,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let planned = operation::plan(intent, world, arguments.plan_only, console).await?;
    for note in adoption::labels_and_taints(intent, &planned.seen) {
        console.warn(note.what);
    }
    if arguments.plan_only {
        return plan::show(
            cluster,
            intent,
            &planned,
            None,
            &arguments.how,
            console,
            reach,
        )
        .await;
    }
    let yes = arguments.yes;
    operation::run(cluster, intent, yes, world, planned, console, reach).await
}

/// For a repeated command whose own operation is complete: see [`operation::end_follow_up`].
///
/// # Errors
/// If cluster DNS could not be spread.
pub(super) async fn end_follow_up<H: Hosts, I: Infra>(
    arguments: &VerbArguments,
    cluster: &ClusterFile,
    intent: &Intent,
    world: &Environment<H, I>,
    seen: Observation,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    if arguments.plan_only {
        return Ok(());
    }
    let yes = arguments.yes;
    let ended = operation::end_follow_up(cluster, intent, yes, world, seen, console, reach);
    Box::pin(ended).await
}
