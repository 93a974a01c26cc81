//! `quorate lock take`: holds the lock over several commands, while another program relays requests to the hosts.

use std::path::PathBuf;

use clap::Args;
use quorate_backup::store::Store;
use quorate_base::escape;
use quorate_exec::{fence, identity};
use quorate_plan::{Goal, spec::Provider};
use serde::Serialize;

use crate::{
    args::{AcceptArgument, BackupArgument, FileArgument, Output, OutputArgument},
    cluster::BackupPlace,
    commands::{
        backup::{by_default, recipients},
        bundle::check_components,
        convert::{say_where_the_backup_goes, say_where_the_way_back_ends},
        goal::GoalArgument,
        plan::{refused, say_notes, say_rest},
        upgrade,
    },
    console::Console,
    exit::Exit,
    failure::Failure,
    fence_file::FenceFile,
    known,
    reach::Reach,
    show::{self, counted, json},
};

/// For which cluster, and where it is kept.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    file: FileArgument,
    /// The file to write.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    goal: GoalArgument,
    #[command(flatten)]
    backup: BackupArgument,
    #[command(flatten)]
    accept: AcceptArgument,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Serialize)]
struct Taken {
    cluster: String,
    /// The number of steps left. If there are none, the lock was not taken.
    steps: usize,
    /// The fencing token.
    fence: Option<u64>,
}

/// Takes the lock.
///
/// # Errors
/// If something was refused or not observed, or a host does not acknowledge the lock.
pub(super) async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    arguments.goal.check()?;
    let mut cluster = reach.cluster_file(&arguments.file.file, console)?;
    cluster.backup = arguments.backup.place()?;
    if cluster.backup != BackupPlace::default() && !arguments.goal.takes_backup() {
        let message = "--dir and --recipient need --convert or --upgrade";
        return Err(Failure::usage(message));
    }
    cluster.say_warnings(console);
    if let Provider::Local { .. } = cluster.spec.provider {
        return Err(
            Failure::new(Exit::Refused, "only `quorate apply` creates local hosts")
                .hint("requests need existing hosts: `provider: { kind: ssh }`"),
        );
    }
    let (mut intent, world) = arguments
        .goal
        .intent(&cluster, &arguments.accept.accept, reach)
        .await?;
    let planned = by_default::plan(&mut cluster, &mut intent, &world, false, console).await?;
    let (planning, seen) = (&planned.planning, &planned.seen);
    say_notes(&planning.plan, &intent, seen, console);
    say_rest(planning, console);
    if let Some(failure) = refused(planning) {
        cluster.hint_at_trust(seen, console);
        return Err(failure);
    }
    let token = if planning.plan.is_empty() {
        // As in `apply`: end an operation that was killed right after its last step.
        fence::release_left_over(&world, seen, &intent).await;
        by_default::end(&cluster, &intent)?;
        known::forget_reset(&cluster, &intent, seen, console)?;
        None
    } else {
        if let Goal::Convert { .. } = intent.goal {
            say_where_the_backup_goes(&cluster, console);
        }
        say_where_the_way_back_ends(&intent.goal, console);
        recipients::confirm(&planning.plan, &intent, &cluster, console)?;
        // Other processes make the later plans, which may be the first to use it.
        recipients::save_new_key(&cluster, console)?;
        check_components(&cluster, &planning.plan, console)?;
        if upgrade::needs_backup(&intent, &planned) {
            let recipients =
                recipients::of_backup(&cluster.backup.recipients, &cluster, seen, console)?;
            let store = Store {
                folder: cluster.backup_folder(),
                cluster: cluster.spec.name.clone(),
            };
            upgrade::back_up(
                &cluster,
                &planned,
                &world.hosts,
                recipients,
                &store,
                console,
                reach,
            )
            .await?;
        }
        by_default::begin(&cluster, &intent, seen)?;
        known::remember(&cluster, &intent)?;
        let operator = world.operator(&identity::new_run_id());
        let held = fence::take(&world.hosts, seen, &intent, &planning.plan, &operator)
            .await
            .map_err(|refusals| {
                console.ask(show::refusal::all(&refusals, console.paint_err()));
                Failure::silent(Exit::Refused)
            })?;
        if let Err(failure) = FenceFile::new(&cluster, held.claim()).write(&arguments.out) {
            for error in held.release(&world.hosts).await {
                console.warn(escape::text(&error.to_string()));
            }
            return Err(failure);
        }
        Some(held.fence())
    };
    let taken = Taken {
        cluster: intent.spec.name.to_string(),
        steps: planning.plan.len(),
        fence: token.map(|fence| fence.0),
    };
    match arguments.output.output {
        Output::Json => console.data(&json::text("Taken", &taken)),
        Output::Text => match token {
            Some(fence) => {
                console.say(format!(
                    "Lock taken for {}, token {fence}. Next: `quorate step next {}`",
                    counted(taken.steps, "step"),
                    crate::show::path_word(&arguments.out)
                ));
                Ok(())
            }
            None => {
                console.say(format!(
                    "{}: nothing to do, so no lock was taken",
                    taken.cluster
                ));
                Ok(())
            }
        },
    }
}
