//! Arguments that several commands share. Each command defines its own arguments in [`crate::commands`].

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use quorate_base::duration;

use crate::{cluster::BackupPlace, exit::Exit, failure::Failure};

/// Which cluster.
#[derive(Clone, Debug, Args)]
pub struct FileArgument {
    /// The cluster file.
    #[arg(
        short,
        long,
        value_name = "FILE",
        env = "QUORATE_FILE",
        default_value = "cluster.yaml"
    )]
    pub file: PathBuf,
}

/// How data is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// For people.
    #[default]
    Text,
    /// For programs: one object with `apiVersion` and `kind`. Keys are added, never renamed.
    Json,
}

/// How data is written.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct OutputArgument {
    /// Output format: text for people, json for programs.
    #[arg(
        short,
        long,
        value_enum,
        value_name = "FORMAT",
        default_value_t,
        hide_possible_values = true
    )]
    pub output: Output,
}

/// Risks that are accepted.
#[derive(Clone, Debug, Default, Args)]
pub struct AcceptArgument {
    /// Ignore one check for one node, as in `clock-differs=cp-2`. May be repeated. No option ignores all checks.
    #[arg(long, value_name = "RISK=NODE")]
    pub accept: Vec<quorate_plan::Acceptance>,
}

/// Where a backup goes that leaves its host.
#[derive(Clone, Debug, Default, Args)]
pub struct BackupArgument {
    /// Directory on this machine for the encrypted backup. Default: a directory in the cluster's state on this machine.
    #[arg(
        long = "dir",
        alias = "backup",
        value_name = "DIR",
        conflicts_with = "undo"
    )]
    backup: Option<PathBuf>,
    /// Encrypt the backup for this public key: `age1…`, `ssh-ed25519 …` or `ssh-rsa …`. May be repeated. Default: an identity that Quorate creates once on this machine.
    #[arg(
        long = "recipient",
        alias = "backup-recipient",
        value_name = "RECIPIENT",
        conflicts_with = "undo"
    )]
    backup_recipient: Vec<String>,
}

impl BackupArgument {
    /// # Errors
    /// If a recipient is invalid, so that the backup could not be decrypted.
    pub fn place(&self) -> Result<BackupPlace, Failure> {
        let recipients: Result<_, _> = self
            .backup_recipient
            .iter()
            .map(|text| quorate_backup::keys::recipient(text))
            .collect();
        let recipients = recipients.map_err(|error| Failure::from_error(Exit::Usage, &error))?;
        let absolute = |folder: &PathBuf| {
            std::path::absolute(folder).map_err(|error| {
                Failure::doing(
                    Exit::Unexpected,
                    "could not read the working directory",
                    &error,
                )
            })
        };
        Ok(BackupPlace {
            folder: self.backup.as_ref().map(absolute).transpose()?,
            recipients,
        })
    }
}

/// Parses a duration in whole seconds, such as `90s`, `1h30m` or `7d`. At least a second, at most a year.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    // A number alone is ambiguous.
    duration::parse(text)
        .and(duration::count(text, Duration::from_secs(1)))
        .filter(|seconds| (1..=365 * 86_400).contains(seconds))
        .ok_or_else(|| "expected a time like 90s, 1h30m or 7d, at most 365d".to_owned())
}

/// Parses a number of days, such as `30` or `30d`.
pub(crate) fn days(text: &str) -> Result<u32, &'static str> {
    duration::count(text, Duration::from_secs(86_400))
        .and_then(|days| u32::try_from(days).ok())
        .filter(|days| (1..=36_500).contains(days))
        .ok_or("expected 1 to 36500 days, as in 30 or 30d")
}
