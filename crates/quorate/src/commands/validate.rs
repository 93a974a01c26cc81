//! `quorate validate`: checks a cluster file and the files that it names. Contacts no host.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use crate::{
    args::{FileArgument, Output, OutputArgument},
    console::Console,
    failure::Failure,
    reach::Reach,
    show::{counted, json},
};

/// Check a cluster file and the files that it names. This contacts no host.
///
/// Ends with exit code 2 if they have a mistake. With Terraform, it reads the configuration's output. `plan` also checks the bundle and the hosts.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate validate prod.yaml
  quorate validate -o json | jq .warnings")]
pub struct Arguments {
    /// The cluster file, instead of --file.
    #[arg(value_name = "FILE")]
    path: Option<PathBuf>,
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    output: OutputArgument,
}

/// Runs the command.
///
/// # Errors
/// If a file cannot be read or has a mistake.
pub fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let path = arguments.path.as_ref().unwrap_or(&arguments.file.file);
    let cluster = reach.cluster_file(path, console)?;
    let spec = &cluster.spec;
    match arguments.output.output {
        Output::Text => {
            cluster.say_warnings(console);
            console.line(format!(
                "`{}` is valid: Kubernetes {}, {} and {}",
                path.display(),
                spec.kubernetes,
                counted(spec.control_plane.len(), "control-plane node"),
                counted(spec.workers.len(), "worker")
            ))
        }
        Output::Json => {
            let warnings = cluster.warnings.iter().map(|one| json!({ "code": one.code.name(), "message": one.message, "line": one.line, "column": one.column }));
            let result = json!({ "cluster": spec.name, "warnings": Vec::from_iter(warnings) });
            console.data(&json::text("Validation", &result))
        }
    }
}
