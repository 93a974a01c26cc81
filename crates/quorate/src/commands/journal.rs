//! `quorate journal`: prints what runs did, based on the journals on this machine. No decision depends on them.

mod replay;

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use quorate_base::escape;
use quorate_exec::{
    Journal,
    journal::{Entry, Recording, Run},
};
use quorate_plan::{Event, protocol::event::Verdict};
use serde::Serialize;

use crate::{
    args::{FileArgument, Output, OutputArgument},
    console::{Console, Paint, Style},
    exit::Exit,
    failure::Failure,
    reach::Reach,
    show::{
        counted, duration, json, path_word,
        plan::{what_of, where_of},
        refusal,
        table::Table,
    },
};

/// Show the journals of runs on this machine.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate journal list
  quorate journal show                       the last run, line by line
  quorate journal show -v                    with the progress messages of its steps
  quorate journal explain                    why the last run ended as it did, and what to do
  quorate journal replay                     whether this version decides as the last run did")]
pub enum Command {
    /// List the runs of a cluster, the oldest first.
    List(ListArguments),
    /// Show a run, line by line.
    Show(ShowArguments),
    /// Show how a run ended, why, and what to do next.
    Explain(RunArguments),
    /// Plan again from the observations of a run, and compare the decisions.
    Replay(replay::Arguments),
}

/// Which cluster, and how to write it.
#[derive(Debug, Args)]
pub struct ListArguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    output: OutputArgument,
}

/// Which run.
#[derive(Debug, Args)]
pub struct RunArguments {
    /// The run's ID, or its first characters. Default: the last run.
    run: Option<String>,
    #[command(flatten)]
    file: FileArgument,
}

/// Which run, and how to write it.
#[derive(Debug, Args)]
pub struct ShowArguments {
    #[command(flatten)]
    which: RunArguments,
    /// Also show the progress messages of steps.
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Serialize)]
struct Runs {
    items: Vec<RunItem>,
}

#[derive(Serialize)]
struct RunItem {
    id: String,
    verb: String,
    operator: String,
    ended: String,
}

#[derive(Serialize)]
struct Entries<'a> {
    run: &'a str,
    torn: bool,
    items: &'a [Entry],
}

/// Runs the command.
///
/// # Errors
/// If the run does not exist, or its journal is damaged.
pub fn run(command: &Command, console: &mut Console, reach: &impl Reach) -> Result<(), Failure> {
    match command {
        Command::List(arguments) => list(arguments, console, reach),
        Command::Show(arguments) => show(arguments, console, reach),
        Command::Explain(arguments) => explain(arguments, console, reach),
        Command::Replay(arguments) => replay::run(arguments, console, reach),
    }
}

fn list(
    arguments: &ListArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let runs = cluster.state().runs();
    let mut items = Vec::new();
    for run in Journal::list(&runs).map_err(|error| failed(&error))? {
        items.push(match Journal::read(&runs, &run.id) {
            Ok(recording) => {
                let (verb, operator) = begun(&recording);
                RunItem {
                    id: run.id,
                    verb,
                    operator,
                    ended: ended(&recording),
                }
            }
            // List the other runs even if one journal is damaged.
            Err(error) => RunItem {
                id: run.id,
                verb: "-".into(),
                operator: "-".into(),
                ended: error.to_string(),
            },
        });
    }
    match arguments.output.output {
        Output::Json => console.data(&json::text("RunList", &Runs { items })),
        Output::Text if items.is_empty() => {
            console.say(format!(
                "No runs of `{}` from this machine.",
                cluster.spec.name
            ));
            Ok(())
        }
        Output::Text => {
            let mut table = Table::new(["RUN", "VERB", "BY", "ENDED"]);
            for item in items {
                table.row([item.id, item.verb, item.operator, item.ended]);
            }
            console.data(&table.text(console.columns()))
        }
    }
}

fn show(
    arguments: &ShowArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let (runs, run) = find(&arguments.which, console, reach)?;
    let (recording, damage) =
        Journal::read_undamaged(&runs, &run.id).map_err(|error| failed(&error))?;
    let id = run.id;
    match arguments.output.output {
        Output::Json => console.data(&json::text(
            "Journal",
            &Entries {
                run: &id,
                torn: recording.torn,
                items: &recording.entries,
            },
        ))?,
        Output::Text => {
            let paint = console.paint_out();
            let begin = recording.entries.first().map_or(0, |entry| entry.at);
            let mut out = format!("{}\n", paint.paint(Style::Bold, format!("run {id}")));
            for entry in &recording.entries {
                if matches!(entry.event, Event::StepProgress { .. }) && !arguments.verbose {
                    continue;
                }
                let since = Duration::from_millis(entry.at.saturating_sub(begin));
                out += &format!("{:>9}  {}\n", duration(since), line(&entry.event, paint));
            }
            if recording.torn {
                out += "the last line is incomplete: the process ended while writing it\n";
            }
            console.data(&out)?;
        }
    }
    // The lines before the damage were printed.
    damage.map_or(Ok(()), |error| Err(failed(&error)))
}

fn explain(
    arguments: &RunArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let (id, recording) = recording(arguments, console, reach)?;
    let paint = console.paint_out();
    let (verb, operator) = begun(&recording);
    let stood = recording
        .entries
        .iter()
        .filter(|entry| matches!(entry.event, Event::StepSatisfied { .. }))
        .count();
    let mut out = format!("run {id}: `{verb}` by {operator}\n");
    let took = match (recording.entries.first(), recording.entries.last()) {
        (Some(first), Some(last)) => Duration::from_millis(last.at.saturating_sub(first.at)),
        _ => Duration::ZERO,
    };
    out += &format!(
        "{} complete after {}.\n\n",
        counted(stood, "step"),
        duration(took)
    );
    match verdict(&recording) {
        None => {
            let (state, advice) = match recording.has_writer {
                true => (
                    "The command is still running.",
                    format!(
                        "Wait for it to end. `quorate journal show {id} -v -f {}` shows its progress.",
                        path_word(&arguments.file.file)
                    ),
                ),
                false => (
                    "The run was interrupted: the process or the machine stopped. Hosts finish their current action.",
                    "Run the same command again to continue.".to_owned(),
                ),
            };
            out += &format!("{state}\n");
            let open: Vec<String> = open_steps(&recording);
            if !open.is_empty() {
                out += &format!("In progress: {}\n", open.join("; "));
            }
            out += &format!("\n{advice}\n");
        }
        Some(Verdict::Done) => out += "All steps are complete.\n",
        Some(Verdict::More) => {
            out += "All approved steps are complete. They showed that more steps are needed: run the same command again.\n";
        }
        Some(Verdict::Refused { refusals }) => {
            out += "A safety check failed. Nothing was changed after it.\n";
            out += &refusal::all(refusals, paint);
            if let Some(first) = refusals.first() {
                out += &format!("\n{}", first.code().runbook());
            }
        }
        Some(Verdict::Failed { step, error }) => {
            out += &format!(
                "The run failed at {}: {}\n{}\n\nCompleted steps are kept. Fix the cause and run the same command again.\n",
                where_of(step),
                what_of(step),
                escape::text(error)
            );
        }
        Some(Verdict::Unknown { missing }) => {
            out += "Could not check whether all steps are complete:\n";
            for one in missing {
                out += &format!("  {}\n", escape::text(one));
            }
        }
        Some(Verdict::Stopped { left }) => {
            out += &format!(
                "The run was stopped; {} remaining. Run the same command again to continue.\n",
                counted(*left, "step")
            );
        }
    }
    console.data(&out)
}

fn failed(error: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::from_error(Exit::Unexpected, error)
}

/// The ID of the requested run, and the content of its journal.
fn recording(
    arguments: &RunArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(String, Recording), Failure> {
    let (runs, run) = find(arguments, console, reach)?;
    let recording = Journal::read(&runs, &run.id).map_err(|error| failed(&error))?;
    Ok((run.id, recording))
}

/// The run that was asked for, and the directory of all runs.
fn find(
    arguments: &RunArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(PathBuf, Run), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let runs = cluster.state().runs();
    let mut all = Journal::list(&runs).map_err(|error| failed(&error))?;
    let unknown = match &arguments.run {
        None => format!(
            "there are no runs of `{}` from this machine",
            cluster.spec.name
        ),
        Some(given) => {
            all.retain(|run| run.id.starts_with(given));
            let shown = escape::line(given);
            if all.len() > 1 {
                return Err(
                    Failure::usage(format!("{} runs begin with `{shown}`", all.len()))
                        .hint("use a longer ID; `quorate journal list` shows all runs"),
                );
            }
            format!("there is no run `{shown}`")
        }
    };
    match all.pop() {
        Some(run) => Ok((runs, run)),
        None => Err(Failure::usage(unknown).hint("`quorate journal list` shows all runs")),
    }
}

fn begun(recording: &Recording) -> (String, String) {
    recording
        .entries
        .iter()
        .find_map(|entry| match &entry.event {
            Event::Started {
                operator, intent, ..
            } => Some((
                intent.goal.to_string(),
                format!("{}@{}", operator.user, operator.machine),
            )),
            _ => None,
        })
        .unwrap_or_else(|| ("-".into(), "-".into()))
}

fn verdict(recording: &Recording) -> Option<&Verdict> {
    recording
        .entries
        .iter()
        .rev()
        .find_map(|entry| match &entry.event {
            Event::Ended { verdict } => Some(verdict),
            _ => None,
        })
}

fn ended(recording: &Recording) -> String {
    match verdict(recording) {
        None if recording.has_writer => "still running".to_owned(),
        None => "interrupted".to_owned(),
        Some(Verdict::Done) => "done".to_owned(),
        Some(Verdict::More) => "done, more needed".to_owned(),
        Some(Verdict::Refused { refusals }) => {
            let codes: Vec<String> = refusals.iter().map(|one| one.code().to_string()).collect();
            format!("refused: {}", codes.join(", "))
        }
        Some(Verdict::Failed { step, .. }) => {
            format!("failed at {}: {}", where_of(step), what_of(step))
        }
        Some(Verdict::Unknown { .. }) => "unknown".to_owned(),
        Some(Verdict::Stopped { left }) => format!("stopped, {} remaining", counted(*left, "step")),
    }
}

/// Steps that have started, but neither completed nor failed.
fn open_steps(recording: &Recording) -> Vec<String> {
    let mut open = Vec::new();
    for entry in &recording.entries {
        match &entry.event {
            Event::StepStarted { step } => open.push(step),
            Event::StepSatisfied { step, .. } | Event::StepFailed { step, .. } => {
                open.retain(|other| other != &step);
            }
            _ => {}
        }
    }
    open.iter()
        .map(|step| format!("{}: {}", where_of(step), what_of(step)))
        .collect()
}

fn line(event: &Event, paint: Paint) -> String {
    match event {
        Event::Started {
            operator,
            intent,
            plan,
        } => format!(
            "`{}` of {} by {operator}: {}",
            intent.goal,
            intent.spec.name,
            crate::show::plan::size(plan)
        ),
        Event::Fenced { fence } => format!("lock taken, token {fence}"),
        Event::StageStarted { number, title, .. } => {
            paint.paint(Style::Bold, format!("stage {number}: {title}"))
        }
        Event::Decided { decision, .. } => replay::lines(decision).join("; "),
        Event::StepStarted { step } => format!("started  {}: {}", where_of(step), what_of(step)),
        Event::Waiting { what, .. } => format!("waiting  {}", escape::text(what)),
        Event::Noted { what } => format!("note     {}", escape::text(what)),
        Event::StepProgress { step, line } => format!(
            "         {}: {}",
            where_of(step),
            escape::text(line).replace('\n', " ")
        ),
        Event::StepSatisfied {
            step,
            took_ms,
            evidence,
        } => format!(
            "{}   {}: {} ({}): {}",
            paint.paint(Style::Good, "ok    "),
            where_of(step),
            what_of(step),
            duration(Duration::from_millis(*took_ms)),
            escape::text(&evidence.0).replace('\n', " ")
        ),
        Event::StepFailed { step, error } => format!(
            "{}   {}: {}: {}",
            paint.paint(Style::Bad, "failed"),
            where_of(step),
            what_of(step),
            escape::text(error).replace('\n', "\n             ")
        ),
        Event::Refused { refusal } => format!(
            "{} {}",
            paint.paint(Style::Bad, format!("refused[{}]:", refusal.code())),
            escape::text(&refusal.to_string())
        ),
        Event::Ended { verdict } => match verdict {
            Verdict::Done => paint.paint(Style::Good, "done"),
            Verdict::More => paint.paint(Style::Good, "done; more is needed"),
            Verdict::Refused { .. } => paint.paint(Style::Bad, "ended: refused"),
            Verdict::Failed { .. } => paint.paint(Style::Bad, "ended: a step failed"),
            Verdict::Unknown { .. } => paint.paint(Style::Bad, "ended: unknown"),
            Verdict::Stopped { left } => {
                format!("ended: stopped, {} remaining", counted(*left, "step"))
            }
        },
    }
}
