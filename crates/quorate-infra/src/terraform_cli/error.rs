use std::{io, path::PathBuf, time::Duration};

use super::tool::{PROGRAM, VERSIONS};
use crate::ContractError;

/// Why Terraform could not be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory of the configuration does not exist.
    #[error(
        "there is no directory `{}`\nhint: `provider.directory` is the path of a Terraform configuration, relative to the cluster file",
        .0.display()
    )]
    NoDirectory(PathBuf),
    /// Neither program is installed.
    #[error(
        "expected `terraform` or `tofu` on the PATH, found neither\nhint: {PROGRAM} sets another path"
    )]
    NoProgram,
    /// A variable adds arguments to every command.
    #[error(
        "{0} is set: it would change Terraform's arguments\nhint: `unset {0}`; variables go into `terraform.tfvars`, or into TF_VAR_ variables"
    )]
    ArgumentsInEnvironment(&'static str),
    /// The version is too old or too new.
    #[error(
        "expected a version from {}.{} on and before {}.{}, `{}` is {version}\nhint: {PROGRAM} names another program",
        VERSIONS.start.0, VERSIONS.start.1, VERSIONS.end.0, VERSIONS.end.1, .program.display()
    )]
    UnsupportedVersion {
        /// The program.
        program: PathBuf,
        /// Its version, escaped.
        version: String,
    },
    /// The program did not describe itself or a plan.
    #[error("`{}` did not report {what}{}", .program.display(), match .source {
        QueryError::Failed(_) => "\nhint: run `terraform init` in that directory first",
        _ => "",
    })]
    Query {
        /// The program.
        program: PathBuf,
        /// The expected answer.
        what: &'static str,
        /// Why there is none.
        source: QueryError,
    },
    /// The output `quorate_cluster` is not readable.
    #[error("could not read the output `quorate_cluster` of `{}`{}", .directory.display(), match .source {
        QueryError::TimedOut { .. } => "\nhint: the state's backend may not answer: run `terraform output quorate_cluster` in that directory",
        QueryError::Failed(_) => "\nhint: run `terraform init` and `terraform apply` in that directory first",
        _ => "",
    })]
    Output {
        /// The directory of the configuration.
        directory: PathBuf,
        /// Why it is not readable.
        source: QueryError,
    },
}

/// Why a Terraform command has no usable answer.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The program did not start.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It was killed after its time limit.
    #[error("{command} did not finish within {} s and was stopped", .within.as_secs_f64())]
    TimedOut {
        /// The time limit.
        within: Duration,
        /// The command, as the message names it.
        command: String,
    },
    /// It failed, with this escaped text on stderr.
    #[error("{0}")]
    Failed(String),
    /// The answer is not the expected JSON, for this escaped reason.
    #[error("{0}")]
    Json(String),
    /// The output is not one of Quorate's modules.
    #[error(transparent)]
    Contract(#[from] ContractError),
}

impl Error {
    /// Whether Terraform did not answer in time, so that nothing is known about its state.
    pub fn is_timeout(&self) -> bool {
        matches!(
            self,
            Self::Query {
                source: QueryError::TimedOut { .. },
                ..
            } | Self::Output {
                source: QueryError::TimedOut { .. },
                ..
            }
        )
    }
}
