//! Waits for the locks of the package managers. The system's own upgrades hold them for minutes, and have to finish configuring the packages that they have unpacked.

use std::{fs, time::Duration};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
    libc,
};

use crate::{
    ensure::Work,
    error::ActionError,
    system::{
        command::{Command, CommandError, Output},
        paths::Paths,
    },
};

/// The lock files of apt, dpkg and rpm. apt holds the first one during a whole upgrade.
const LOCKS: [&str; 3] = [
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/rpm/.rpm.lock",
];

/// Maximum time to wait for another package manager.
const WITHIN: Duration = Duration::from_secs(450);

/// Errors of apt, dpkg, dnf and rpm if another process has taken the lock first.
const LOCKED: [&str; 5] = [
    "Could not get lock",
    "Unable to acquire the dpkg frontend lock",
    "locked by another process",
    "already locked by",
    "create transaction lock",
];

/// Runs a command of a package manager when no other one is running. The inner error is that of the command itself.
pub(super) async fn run_alone(
    work: &Work<'_>,
    command: &Command,
) -> Result<Result<Output, CommandError>, ActionError> {
    let attempt = || async {
        if let Some(holder) = holder(work.paths) {
            return Err(holder);
        }
        match work.tools.run(command.clone()).await {
            Err(CommandError::Ended { said, .. })
                if LOCKED.into_iter().any(|locked| said.contains(locked)) =>
            {
                Err(said)
            }
            end => Ok(end),
        }
    };
    let what = "another package manager on this host to end";
    work.wait_for(what, WITHIN, attempt).await
}

/// The process that holds one of the locks, as text: `unattended-upgr (process 812) holds /var/lib/dpkg/lock-frontend`.
fn holder(paths: &Paths) -> Option<String> {
    LOCKS.into_iter().find_map(|lock| {
        // If the file does not exist, no process has locked it.
        let file = fs::File::open(paths.at(lock)).ok()?;
        let mut asked = libc::flock {
            l_type: libc::F_WRLCK as libc::c_short,
            l_whence: libc::SEEK_SET as libc::c_short,
            l_start: 0,
            l_len: 0,
            l_pid: 0,
        };
        // If the file system does not report locks, the package manager detects the lock itself.
        let told: Result<_, Errno> = fcntl(&file, FcntlArg::F_GETLK(&mut asked));
        if told.is_err() || asked.l_type == libc::F_UNLCK as libc::c_short {
            return None;
        }
        let name = fs::read_to_string(format!("/proc/{}/comm", asked.l_pid));
        Some(match name {
            Ok(name) => format!(
                "{} (process {}) holds {lock}",
                crate::system::shown::line(name.trim()),
                asked.l_pid
            ),
            Err(_) => format!("another process holds {lock}"),
        })
    })
}
