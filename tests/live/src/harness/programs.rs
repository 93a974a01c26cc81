//! Runs programs for the scenarios. On SIGTERM or SIGINT the running program ends first, and the scenario can still clean up. Start at [`finish`].

use std::{
    fs,
    path::Path,
    process::{Child, Command, ExitStatus, Output, Stdio},
    sync::atomic::{AtomicBool, AtomicI32, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use nix::{
    sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, kill, sigaction},
    unistd::Pid,
};

use super::stage::{Stage, said};

/// SIGTERM or SIGINT was received: no new program starts, except for the cleanup.
static ENDING: AtomicBool = AtomicBool::new(false);

/// The process ID of the running program. 0: none.
static WAITED_FOR: AtomicI32 = AtomicI32::new(0);

/// Handles SIGTERM and SIGINT: ends the running program and prevents new ones, so that the scenario can clean up.
pub fn end_gently() -> Result<()> {
    let action = SigAction::new(
        SigHandler::Handler(asked_to_end),
        SaFlags::SA_RESTART,
        SigSet::empty(),
    );
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        // SAFETY: the handler only accesses two atomics and calls kill(2), which is async-signal-safe.
        unsafe { sigaction(signal, &action) }?;
    }
    Ok(())
}

/// Whether SIGTERM or SIGINT was received.
pub fn ending() -> bool {
    ENDING.load(Ordering::SeqCst)
}

/// Allows programs to start again, for the cleanup.
pub fn no_longer_ending() {
    ENDING.store(false, Ordering::SeqCst);
}

extern "C" fn asked_to_end(_: i32) {
    ENDING.store(true, Ordering::SeqCst);
    let child = WAITED_FOR.load(Ordering::SeqCst);
    if child > 0 {
        let _it_ended_by_itself = kill(Pid::from_raw(child), Signal::SIGTERM);
    }
}

/// Runs a program to its end.
///
/// # Errors
/// When it cannot be started, or after SIGTERM or SIGINT.
pub fn finish(command: &mut Command) -> Result<Output> {
    finish_with(command, Stdio::null())
}

/// Like [`finish`], for a program that reads its input.
///
/// # Errors
/// Like [`finish`].
pub fn finish_with(command: &mut Command, input: Stdio) -> Result<Output> {
    command
        .stdin(input)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let child = start(command)?;
    let output = child.wait_with_output();
    WAITED_FOR.store(0, Ordering::SeqCst);
    let name = command.get_program().to_string_lossy();
    output.with_context(|| format!("failed to wait for {name}"))
}

/// Runs a shell script in the directory of a chain, and returns its standard output.
///
/// # Errors
/// If one of its commands fails.
pub fn shell(stage: &Stage, script: &str) -> Result<String> {
    let mut sh = Command::new("sh");
    stage.surroundings(sh.args(["-ec", script]));
    let output = finish(&mut sh)?;
    if !output.status.success() {
        bail!("`{script}` failed ({}): {}", output.status, said(&output));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a long program. Its output goes to a file, and `progress` is called every 30 seconds.
///
/// # Errors
/// Like [`finish`].
pub fn follow(command: &mut Command, log: &Path, mut progress: impl FnMut()) -> Result<ExitStatus> {
    let out = fs::File::create(log)?;
    command
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(out);
    let mut child = start(command)?;
    let mut last = Instant::now();
    let status = loop {
        match child.try_wait() {
            Ok(None) => std::thread::sleep(Duration::from_millis(250)),
            Ok(Some(status)) => break Ok(status),
            Err(error) => break Err(error),
        }
        if last.elapsed() > Duration::from_secs(30) {
            last = Instant::now();
            progress();
        }
    };
    WAITED_FOR.store(0, Ordering::SeqCst);
    let name = command.get_program().to_string_lossy();
    status.with_context(|| format!("failed to wait for {name}"))
}

fn start(command: &mut Command) -> Result<Child> {
    if ending() {
        bail!("asked to end");
    }
    let child = command.spawn().with_context(|| {
        let name = command.get_program().to_string_lossy();
        format!("failed to start {name}")
    })?;
    WAITED_FOR.store(child.id() as i32, Ordering::SeqCst);
    Ok(child)
}
