//! `quorate journal replay`: repeats the decisions of a run with its recorded observations, and compares the results.

use std::path::PathBuf;

use clap::Args;
use quorate_base::escape;
use quorate_exec::decisions::{self, Decisions};
use quorate_plan::{
    Intent, Observation, plan,
    plan::next::{Decision, Hold},
};
use serde::Serialize;

use super::{RunArguments, failed, find};
use crate::{
    args::{Output, OutputArgument},
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    reach::Reach,
    show::{
        counted, json,
        plan::{what_of, where_of},
    },
};

/// Which run, and how to write it.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    which: RunArguments,
    /// Read this file of decisions, for example from a bug report, instead of a run of this machine.
    #[arg(long, value_name = "FILE", conflicts_with = "run")]
    from: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Replay {
    /// The version of Quorate that recorded the decisions.
    recorded_by: String,
    items: Vec<Item>,
}

#[derive(Serialize)]
struct Item {
    at: u64,
    same: bool,
    recorded: Decision,
    now: Decision,
}

pub(super) fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let path = match &arguments.from {
        Some(path) => path.clone(),
        None => {
            let (_, run) = find(&arguments.which, console, reach)?;
            let path = run.path.with_file_name(decisions::FILE);
            if !path.exists() {
                return Err(Failure::usage(format!(
                    "run {} has no recorded observations",
                    run.id
                ))
                .hint("earlier versions of Quorate did not record them, and a run deletes them when the disk is full"));
            }
            path
        }
    };
    let decisions = Decisions::open(&path).map_err(|error| failed(&error))?;
    let header = decisions.header.clone();
    let mut items = Vec::new();
    for decided in decisions {
        let decided = decided.map_err(|error| failed(&error))?;
        let now = decide(&header.intent, &decided.seen);
        items.push(Item {
            at: decided.at,
            same: now == decided.decision,
            recorded: decided.decision,
            now,
        });
    }
    let replay = Replay {
        recorded_by: header.version,
        items,
    };
    match arguments.output.output {
        Output::Json => console.data(&json::text("Replay", &replay))?,
        Output::Text => console.data(&text(&replay, console))?,
    }
    let differing = replay.items.iter().filter(|item| !item.same).count();
    if differing == 0 {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Unexpected,
        format!(
            "{differing} of {} differ from the recorded ones",
            counted(replay.items.len(), "decision")
        ),
    ))
}

fn decide(intent: &Intent, seen: &Observation) -> Decision {
    Decision::new(&plan(intent, seen), intent, seen)
}

fn text(replay: &Replay, console: &Console) -> String {
    let paint = console.paint_out();
    let mut out = format!(
        "{} by Quorate {}\n",
        counted(replay.items.len(), "decision"),
        escape::text(&replay.recorded_by)
    );
    for (number, item) in (1..).zip(&replay.items) {
        let recorded = lines(&item.recorded);
        let word = match item.same {
            true => paint.paint(Style::Good, "same   "),
            false => paint.paint(Style::Bad, "differs"),
        };
        let first = recorded.first().map_or("", String::as_str);
        out += &format!("{number:>4}  {word}  {first}\n");
        if item.same {
            continue;
        }
        let now = lines(&item.now);
        let only = |sign, these: &[String], others: &[String]| -> String {
            let only = these.iter().filter(|line| !others.contains(line));
            only.map(|line| format!("        {sign} {line}\n"))
                .collect()
        };
        let differences = only('-', &recorded, &now) + &only('+', &now, &recorded);
        out += match differences.as_str() {
            "" => "        the settings of a step differ: -o json shows them\n",
            some => some,
        };
    }
    out
}

/// Describes a decision and its parts as text.
pub(super) fn lines(decision: &Decision) -> Vec<String> {
    let mut lines = Vec::new();
    match decision {
        Decision::Stage(stage) => {
            lines.push(stage.title.clone());
            lines.extend(
                stage
                    .change
                    .iter()
                    .map(|change| format!("quorum: {change}")),
            );
            let steps = stage.steps.iter();
            lines.extend(steps.map(|step| format!("{}: {}", where_of(step), what_of(step))));
        }
        Decision::Done => lines.push("nothing to do".to_owned()),
        Decision::Hold(Hold::Refused(refusals)) => {
            let each = refusals.iter();
            lines.extend(each.map(|one| format!("refused[{}]: {one}", one.code())));
        }
        Decision::Hold(Hold::Waiting(waiting)) => {
            lines.extend(waiting.iter().map(|one| format!("waiting: {one}")));
        }
        // These two only occur if there is an approved plan.
        Decision::Hold(Hold::PlanChanged(_) | Hold::More(_)) => {
            lines.push("another plan is needed".to_owned());
        }
    }
    lines
        .iter()
        .map(|line| escape::text(line).replace('\n', " "))
        .collect()
}
