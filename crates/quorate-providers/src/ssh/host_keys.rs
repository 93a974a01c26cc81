//! Gets host keys with the user's own `ssh`, so that jump hosts and aliases apply as for every other connection. Start at [`host_keys`].

use std::{path::Path, process::Stdio, time::Duration};

use quorate_exec::side_by_side;
use tokio::{process::Command, time::timeout};

use super::{
    command::{Control, SshAccess, quoted},
    failure::{SshFailure, is_closed_early},
    login,
};

/// Time limit for one connection, including those through jump hosts.
const CONNECTION_MAX: Duration = Duration::from_secs(30);

/// The algorithms for each type of host key. A connection shows one key.
const KINDS: [&str; 3] = [
    "ssh-ed25519",
    "ecdsa-sha2-nistp256,ecdsa-sha2-nistp384,ecdsa-sha2-nistp521",
    "rsa-sha2-512,rsa-sha2-256",
];

/// Whether a host's key is trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostKeys {
    /// One of the known hosts files has its key.
    Known,
    /// None of these files has its key. Contains the host's keys as lines for such a file.
    Unknown(Vec<String>),
    /// Like `Unknown`, but one of the files has another key for the host.
    Changed(Vec<String>),
}

/// Gets the keys of hosts, without logging in.
pub async fn host_keys(
    control: &Control,
    hosts: &[SshAccess],
) -> Vec<Result<HostKeys, SshFailure>> {
    let Some((first, others)) = hosts.split_first() else {
        return Vec::new();
    };
    // A jump host may require an answer on the terminal. Connect to one host first, so that it asks once.
    let mut found = vec![of_host(control, first).await];
    found.extend(side_by_side(others.iter().map(|access| of_host(control, access))).await);
    found
}

async fn of_host(control: &Control, access: &SshAccess) -> Result<HostKeys, SshFailure> {
    let changed = match connect(control, access, &[], &[]).await {
        SshFailure::LoginRefused { .. } => return Ok(HostKeys::Known),
        SshFailure::HostKeyUnknown { .. } => false,
        SshFailure::HostKeyChanged { .. } => true,
        failure => return Err(failure),
    };
    let here = |error: &dyn std::fmt::Display| SshFailure::Here {
        detail: error.to_string(),
    };
    let folder = tempfile::tempdir().map_err(|error| here(&error))?;
    let mut keys = Vec::new();
    let mut last = None;
    for (number, algorithms) in KINDS.into_iter().enumerate() {
        let file = folder.path().join(number.to_string());
        let name = quoted("a known hosts file", &file).map_err(|error| here(&error))?;
        let options = [
            format!("HostKeyAlgorithms={algorithms}"),
            "StrictHostKeyChecking=accept-new".into(),
            format!("UserKnownHostsFile={name}"),
            "GlobalKnownHostsFile=/dev/null".into(),
            "HashKnownHosts=no".into(),
            "CheckHostIP=no".into(),
        ];
        last = Some(connect(control, access, &options, &[]).await);
        keys.extend(lines(&file));
    }
    match last {
        Some(failure) if keys.is_empty() => Err(failure),
        _ if changed => Ok(HostKeys::Changed(keys)),
        _ => Ok(HostKeys::Unknown(keys)),
    }
}

impl SshFailure {
    /// Finds the reason if a jump host has closed a shared connection. With `ControlPersist`, `ssh` discards the messages about the jump host, so
    /// this connects once more without sharing. Other failures are returned unchanged.
    pub async fn explained(self, control: &Control, access: &SshAccess) -> Self {
        let closed = matches!(&self, Self::Lost { detail } if is_closed_early(detail));
        if !closed || !access.own_configuration {
            return self;
        }
        let environment = login::without_prompts();
        match connect(control, access, &[], &environment).await {
            // The host was reached this time, and no login was attempted.
            Self::LoginRefused { .. } => self,
            reason => reason,
        }
    }
}

/// Connects without logging in, and returns how that ended. If an option is given twice, `ssh` uses the first value.
async fn connect(
    control: &Control,
    access: &SshAccess,
    options: &[String],
    environment: &[(&str, &str)],
) -> SshFailure {
    let here = |detail: String| SshFailure::Here { detail };
    let args = match control.options(access) {
        Ok(args) => args,
        Err(error) => return here(error.to_string()),
    };
    let _turn = login::turn().await;
    let no_login = ["PreferredAuthentications=none", "ControlPath=none"];
    let first: Vec<&str> = no_login
        .into_iter()
        .chain(options.iter().map(String::as_str))
        .flat_map(|option| ["-o", option])
        .collect();
    let output = Command::new(&control.program)
        .envs(environment.iter().copied())
        .args(first)
        .args(args)
        .args(["-T", "--", &access.destination(), "true"])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    match timeout(CONNECTION_MAX, output).await {
        // The host accepts a login without authentication.
        Ok(Ok(output)) if output.status.success() => SshFailure::LoginRefused {
            user: access.user.clone(),
            detail: String::new(),
        },
        Ok(Ok(output)) => SshFailure::of(
            output.status.code(),
            &String::from_utf8_lossy(&output.stderr),
            &access.user,
            &access.known_hosts,
        ),
        Ok(Err(error)) => here(format!(
            "failed to start `{}`: {error}; install the OpenSSH client",
            control.program.display()
        )),
        Err(_) => SshFailure::TimedOut {
            detail: format!("no answer within {} s", CONNECTION_MAX.as_secs()),
        },
    }
}

fn lines(file: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}
