//! Runs `terraform/tests/adopted.py` step by step with the real Terraform: a Terraform repository with a single control-plane node adopts Quorate's
//! module. Start at [`Repository::begin`].

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::harness::{pages, stage::Stage};

/// The longest step starts in an empty folder, applies forty resources and refreshes them.
const STEP_MAX: Duration = Duration::from_secs(600);

/// Time for moto and Terraform to exit.
const END_MAX: Duration = Duration::from_secs(30);

/// The running script. Dropping it ends the script.
pub struct Repository {
    script: Child,
    goes_on: Option<ChildStdin>,
    steps: Receiver<String>,
}

impl Repository {
    /// Starts to apply the original repository in the given subnet, in the background. [`Repository::step`] waits for the result.
    pub fn begin(subnet: &str) -> Result<Self> {
        let mut script = Command::new("python3")
            .arg(pages::root().join("terraform/tests/adopted.py"))
            .arg(subnet)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("failed to start python3")?;
        let lines = BufReader::new(script.stdout.take().context("it was asked for")?).lines();
        let (sender, steps) = channel();
        thread::spawn(move || {
            lines
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Ok(Self {
            goes_on: script.stdin.take(),
            script,
            steps,
        })
    }

    /// Starts the next step.
    pub fn go_on(&mut self) -> Result<()> {
        let goes_on = self.goes_on.as_mut().context("it has not ended")?;
        goes_on.write_all(b"\n").context("the script has ended")
    }

    /// Waits for the current step and returns its result. Checks that no check of the script failed.
    pub fn step<T: DeserializeOwned>(&self, stage: &mut Stage, what: &str) -> Result<T> {
        let began = Instant::now();
        let line = self
            .steps
            .recv_timeout(STEP_MAX)
            .with_context(|| format!("Terraform's script ended early: {what}"))?;
        let said: Value = serde_json::from_str(&line).context("it tells JSON")?;
        stage.check_eq(
            &format!("{what} (waited for {} s)", began.elapsed().as_secs()),
            &said["failed"],
            &Value::Array(Vec::new()),
        );
        serde_json::from_value(said).context("it tells what it says that it tells")
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        // The script exits when its standard input is closed.
        drop(self.goes_on.take());
        let until = Instant::now() + END_MAX;
        while matches!(self.script.try_wait(), Ok(None)) {
            if Instant::now() > until {
                let _it_ended_by_itself = self.script.kill();
                let _nobody_else_waits = self.script.wait();
                return;
            }
            thread::sleep(Duration::from_millis(100));
        }
    }
}
