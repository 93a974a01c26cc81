//! `quorate version`: prints the version of this program, and the hashes of its programs for hosts.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;

use crate::{
    args::{Output, OutputArgument},
    build_info,
    console::Console,
    failure::Failure,
    host_programs,
    show::json,
};

/// Print the version, the commit, and the hashes that identify the programs on hosts.
#[derive(Debug, Args)]
#[command(before_help = "Examples:\n  quorate version -o json")]
pub struct Arguments {
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Version<'a> {
    version: &'static str,
    /// `None`: unknown.
    commit: Option<&'static str>,
    /// The hash for hosts with this machine's processor, or else the first one.
    binary: Option<&'a str>,
    /// The hashes by processor.
    host_programs: BTreeMap<&'static str, &'a str>,
}

/// Runs the command.
///
/// # Errors
/// If a program for hosts cannot be read.
pub fn run(arguments: &Arguments, console: &mut Console) -> Result<(), Failure> {
    let programs = (!host_programs::are_missing()).then(|| host_programs::all(None));
    let programs = programs.transpose()?;
    let programs = programs.as_ref().map_or(&[][..], |programs| programs.all());
    match arguments.output.output {
        Output::Text => {
            let hashes = match programs {
                [] => "no program for hosts".to_owned(),
                [only] => format!("sha256 {}", only.hash()),
                several => {
                    let each = several
                        .iter()
                        .map(|one| format!("{}: sha256 {}", one.processor(), one.hash()));
                    Vec::from_iter(each).join(", ")
                }
            };
            console.line(format!("quorate {} ({hashes})", build_info::version()))
        }
        Output::Json => {
            let version = Version {
                version: env!("CARGO_PKG_VERSION"),
                commit: Some(build_info::COMMIT).filter(|commit| !commit.is_empty()),
                binary: programs
                    .iter()
                    .min_by_key(|one| one.processor() != std::env::consts::ARCH)
                    .map(|one| one.hash()),
                host_programs: programs
                    .iter()
                    .map(|one| (one.processor(), one.hash()))
                    .collect(),
            };
            console.data(&json::text("Version", &version))
        }
    }
}
