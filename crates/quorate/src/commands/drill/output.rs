//! The list of faults, the plan of a drill, and its report files.

use std::{fs, io, path::Path};

use nix::unistd::{AccessFlags, access};
use quorate_drill::{Drill, report::Report};
use quorate_plan::{
    NodeName, Spec,
    backup::BackupSummary,
    drill::{Effect, Fault},
    spec::Objective,
};
use serde_json::json;

use super::RunArguments;
use crate::{
    args::Output,
    console::Console,
    exit::Exit,
    failure::Failure,
    show::{self, json, table::Table},
};

pub(super) fn list(output: Output, console: &mut Console) -> Result<(), Failure> {
    let (mut table, mut items) = (
        Table::new(["FAULT", "TARGET", "SECONDS", "HOSTS", "EXPECTED"]),
        Vec::new(),
    );
    for fault in Fault::ALL {
        let (name, target, away_s, expected) = (
            fault.name(),
            fault.target().to_string(),
            fault.away().as_secs(),
            fault.expected(),
        );
        let hosts = if fault.needs_local_hosts() {
            "local"
        } else {
            "any"
        };
        items.push(json!({ "name": name, "fault": fault, "target": target, "awayS": away_s, "hosts": hosts, "standard": fault.is_standard(), "expected": expected }));
        table.row([
            name.into(),
            target,
            away_s.to_string(),
            hosts.into(),
            expected.into(),
        ]);
    }
    console.data(&match output {
        Output::Json => json::text("FaultList", &json!({ "items": items })),
        Output::Text => table.text(console.columns()),
    })
}

pub(super) fn plan(
    spec: &Spec,
    drills: &[Drill],
    victims: &[Result<Vec<NodeName>, String>],
    backup: Option<&BackupSummary>,
    file: &str,
) -> String {
    let mut table = Table::new(["FAULT", "TARGET", "SECONDS", "EXPECTED"]);
    for (drill, victims) in drills.iter().zip(victims) {
        let (name, target) = (drill.fault.name().to_owned(), drill.target.to_string());
        table.row(match victims {
            Ok(nodes) => {
                let nodes = nodes
                    .iter()
                    .map(NodeName::as_str)
                    .collect::<Vec<_>>()
                    .join(", ");
                let target = if nodes == target {
                    nodes
                } else {
                    format!("{target}, now {nodes}")
                };
                [
                    name,
                    target,
                    format!(
                        "{} to {}",
                        drill.away.as_secs(),
                        drill.longest(spec).as_secs()
                    ),
                    drill.fault.expected().into(),
                ]
            }
            Err(why) => [name, target, "-".into(), format!("Left out: {why}.")],
        });
    }
    let drill = drills
        .iter()
        .max_by_key(|drill| drill.away)
        .expect("there is a fault or a suite");
    let mut text = format!(
        "Drill of `{}`:\n{}Objectives: no lost write, stale read or missed event, and at most\n",
        spec.name,
        table.text(None)
    );
    for objective in Objective::ALL
        .into_iter()
        .filter(|one| *one == Objective::Healthy || !drill.fault.is_outage(spec))
    {
        text += &format!(
            "  {:<27}{}\n",
            objective.title(),
            show::duration(drill.fault.limit(objective, spec))
        );
    }
    if let Some(backup) = backup {
        let use_ = if drill.is_in_suite {
            "A temporary etcd first restores"
        } else {
            "There is"
        };
        text += &format!("{use_} the {}\n", show::backup::summary(backup));
    }
    text + &match drill.fault.effect() {
        Effect::Reboot => "The host's pods and services are not stopped first.\n".to_owned(),
        Effect::FreezeHost => {
            victims.iter().flatten().flatten().next().map_or_else(String::new, |node| format!("If this command is killed, `quorate local thaw {node} {file}` resumes the host.\n"))
        }
        Effect::PowerOff(_) => {
            format!("If this command is killed, `quorate apply {file}` brings the hosts back.\n")
        }
        _ => format!(
            "A fault ends early if an objective is missed. Without this command, its host reverts it after {} s.\n",
            drill.revert_after(spec).as_secs()
        ),
    }
}

/// A failure in one line.
pub(super) fn reason(failure: &Failure) -> String {
    match failure.exit {
        Exit::Interrupted => "the operator interrupted it".into(),
        _ => [std::slice::from_ref(&failure.message), &failure.causes]
            .concat()
            .join(": "),
    }
}

/// A wrong path must not show only after the faults.
pub(super) fn can_write(path: &Path) -> Result<(), Failure> {
    let result = match (
        path.is_dir() || path.to_string_lossy().ends_with('/'),
        path.exists(),
    ) {
        (true, _) => Err(nix::Error::EISDIR),
        (_, true) => access(path, AccessFlags::W_OK),
        _ => access(&path.with_file_name("."), AccessFlags::W_OK),
    };
    result.map_err(|error| unwritable(path, &error.into()))
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::doing(
        Exit::Usage,
        format!("could not write the report `{}`", path.display()),
        error,
    )
}

/// Writes every form of the report, also if one fails.
pub(super) fn write(
    report: &Report,
    arguments: &RunArguments,
    console: &mut Console,
) -> Result<(), Failure> {
    let (kind, keys) = report.json();
    let mut result = console.data(&match arguments.output.output {
        Output::Json => json::text(kind, &keys),
        Output::Text => report.text(),
    });
    for path in &arguments.report {
        let text = match path
            .extension()
            .unwrap_or_default()
            .to_ascii_lowercase()
            .to_str()
        {
            Some("html" | "htm") => report.html(),
            Some("xml") => report.junit(),
            _ => json::text(kind, &keys),
        };
        let written =
            fs::write(path, text).inspect(|()| console.say(format!("Wrote `{}`.", path.display())));
        result = result.and(written.map_err(|error| unwritable(path, &error)));
    }
    result
}
