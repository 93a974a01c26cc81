//! What a live case works with: the `quorate` binary, a bundle, a separate directory, and checks that are counted. Start at [`perform`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs,
    io::Write as _,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use quorate_local::System;
use quorate_testkit::conform::{DECISIONS_FILE, Dated, Found, Happened, follow_runs};
use serde_json::Value;

pub use crate::programs::finish;
use crate::{
    leftovers::Machine,
    programs::{end_gently, ending, no_longer_ending},
};

/// A running case.
pub struct Stage {
    /// The static `quorate`.
    pub quorate: PathBuf,
    /// A bundle of the Kubernetes version that the case is for.
    pub bundle: PathBuf,
    /// The content of the bundle's `manifest.json`.
    manifest: Value,
    /// The case's own directory, with cluster files and XDG directories.
    pub directory: PathBuf,
    /// The system of the bare hosts that the case creates.
    pub system: System,
    passed: usize,
    failed: usize,
    began: Instant,
    /// Cluster files whose clusters are destroyed at the end, even after a failure.
    clusters: Vec<PathBuf>,
    /// Clusters of local hosts that no cluster file with provider `local` describes, by name. They are destroyed at the end, too.
    bare: Vec<String>,
    /// Additional environment variables for programs.
    variables: Vec<(String, OsString)>,
    /// The number of console blocks from documentation pages that were run.
    blocks_read: usize,
    /// Changes that the case made to machines itself, by cluster. No journal contains them.
    happened: BTreeMap<String, Vec<Dated>>,
}

/// Runs a case and cleans up after it. It is a separate failure if this machine then differs from before.
pub fn perform(name: &'static str, run: fn(&mut Stage) -> Result<()>) -> Result<(usize, usize)> {
    let path = |variable: &str| -> Result<PathBuf> {
        let value = std::env::var_os(variable).with_context(|| {
            format!("{variable} is not set: run `cargo xtask test --only {name}`")
        })?;
        Ok(value.into())
    };
    let directory = tempfile::Builder::new().prefix("quorate-live-").tempdir()?;
    let bundle = path("QUORATE_BUNDLE")?;
    let manifest = fs::read(bundle.join("manifest.json")).context("there is no bundle")?;
    let mut stage = Stage {
        quorate: path("QUORATE_BINARY")?,
        bundle,
        manifest: serde_json::from_slice(&manifest)?,
        directory: directory.path().to_path_buf(),
        system: System::default(),
        passed: 0,
        failed: 0,
        began: Instant::now(),
        clusters: Vec::new(),
        bare: Vec::new(),
        variables: Vec::new(),
        blocks_read: 0,
        happened: BTreeMap::new(),
    };
    fs::create_dir(stage.directory.join("run"))?;
    end_gently()?;
    let before = Machine::look();
    // A case has hosts to remove even if it panics or receives SIGTERM.
    let outcome =
        catch_unwind(AssertUnwindSafe(|| run(&mut stage))).unwrap_or_else(|_| bail!("it panicked"));
    if let Err(error) = &outcome {
        stage.check(&format!("the case ran to its end: {error:#}"), false);
    }
    let blocks = crate::pages::of(name)?.len();
    if blocks > 0 {
        stage.check(
            &format!("README's and the guide's {blocks} blocks that name this case were run"),
            stage.blocks_read >= blocks,
        );
    }
    no_longer_ending();
    // A panic here must not prevent the removal of the hosts.
    if catch_unwind(AssertUnwindSafe(|| stage.follow_journals())).is_err() {
        stage.check("journals are followed without a panic", false);
    }
    if catch_unwind(AssertUnwindSafe(|| stage.replay_decisions())).is_err() {
        stage.check("decisions are replayed without a panic", false);
    }
    if stage.failed > 0 {
        match stage.keep_journals(name) {
            Ok(kept) => stage.say(&format!("the journals are kept in {}", kept.display())),
            Err(error) => stage.say(&format!("failed to keep the journals: {error:#}")),
        }
    }
    for name in std::mem::take(&mut stage.bare) {
        let destroyed = stage.quorate(&["local", "destroy", "--cluster", &name, "--yes"]);
        stage.check(
            &format!("`quorate local destroy --cluster {name}` succeeds"),
            destroyed.is_ok_and(|output| output.status.success()),
        );
    }
    for file in std::mem::take(&mut stage.clusters) {
        let file = file.display().to_string();
        let destroyed = stage.quorate(&["destroy", "--yes", "-f", &file]);
        let good = destroyed
            .as_ref()
            .is_ok_and(|output| output.status.success());
        stage.check(&format!("`quorate destroy -f {file}` succeeds"), good);
        if let (Ok(output), false) = (&destroyed, good) {
            stage.say(&String::from_utf8_lossy(&output.stderr));
        }
    }
    let after = Machine::look();
    for difference in before.differences(&after) {
        stage.say(&difference);
    }
    stage.check("the machine is as it was before the case", before == after);
    Ok((stage.passed, stage.failed))
}

impl Stage {
    /// The Kubernetes version of the bundle, such as `1.35.4`.
    pub fn kubernetes(&self) -> &str {
        self.manifest["kubernetes"].as_str().unwrap_or_default()
    }

    /// Calls `work` as if this case had the bundle of another version.
    pub fn with_bundle<T>(
        &mut self,
        version: &str,
        work: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let bundle = self.bundle.with_file_name(version);
        let manifest = serde_json::from_slice(&fs::read(bundle.join("manifest.json"))?)?;
        let own = (
            std::mem::replace(&mut self.bundle, bundle),
            std::mem::replace(&mut self.manifest, manifest),
        );
        let result = work(self);
        (self.bundle, self.manifest) = own;
        result
    }

    /// The name and tag of the bundle's image for a role.
    pub fn image(&self, role: &str) -> Result<&str> {
        self.manifest["images"][role]
            .as_str()
            .with_context(|| format!("the bundle has no image of {role}"))
    }

    /// Prints a message with the time since the start of the case.
    pub fn say(&self, what: &str) {
        // Standard error may be closed. The hosts have to be removed nevertheless.
        let _ = writeln!(
            std::io::stderr(),
            "{:>6.1} s  {what}",
            self.began.elapsed().as_secs_f64()
        );
    }

    /// Counts one check.
    pub fn check(&mut self, what: &str, holds: bool) {
        if holds {
            self.passed += 1;
            self.say(&format!("ok      {what}"));
        } else {
            self.failed += 1;
            self.say(&format!("FAILED  {what}"));
        }
    }

    /// Counts a check for equality, and prints both values if it fails.
    pub fn check_eq<T: PartialEq + std::fmt::Debug>(&mut self, what: &str, seen: &T, expected: &T) {
        self.check(what, seen == expected);
        if seen != expected {
            self.say(&format!("        expected {expected:?}"));
            self.say(&format!("        seen     {seen:?}"));
        }
    }

    /// Changes a cluster file to use the given subnet, so that cases do not share one.
    pub fn settle_in(&self, subnet: &str, file: &str) -> Result<()> {
        let file = self.directory.join(file);
        let text = fs::read_to_string(&file)?;
        let moved: String = text
            .lines()
            .map(|line| {
                if line.starts_with("provider:") {
                    format!("provider: {{ kind: local, subnet: {subnet} }}\n")
                } else {
                    format!("{line}\n")
                }
            })
            .collect();
        Ok(fs::write(file, moved)?)
    }

    /// Records what the case has just done to machines, for the check of the journals.
    pub fn tell(&mut self, cluster: &str, what: Happened) {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let at_ms = since.map_or(0, |since| since.as_millis() as u64);
        let happened = self.happened.entry(cluster.to_owned()).or_default();
        happened.push(Dated { at_ms, what });
    }

    /// Checks the journals of all runs against the model: every step was permitted and in order, and each run continued from where the one before it
    /// had stopped.
    ///
    /// If no journal explains the state at the start of a run, the model may derive that state from the run's plan. This is allowed for the first run
    /// of a cluster and for one after a manual change.
    fn follow_journals(&mut self) {
        let clusters = self.directory.join("state/quorate/clusters");
        let clusters = fs::read_dir(clusters).into_iter().flatten().flatten();
        for cluster in clusters.map(|entry| entry.path()) {
            let name = cluster.file_name().unwrap_or_default().to_string_lossy();
            let happened = self.happened.remove(&*name).unwrap_or_default();
            let told = match follow_runs(&cluster.join("runs"), &happened) {
                Ok(told) => told,
                Err(error) => {
                    self.check(&format!("the journals of {name} are read: {error}"), false);
                    continue;
                }
            };
            for run in &told {
                self.say(&format!("run {run}"));
            }
            let by_hand = |dated: &&Dated| dated.what == Happened::ByHand;
            // After each manual change, the model may fail to derive the starting state of one plan.
            let mut unexplained = happened.iter().filter(by_hand);
            let followed = told.iter().filter(|run| match run.found {
                Found::Empty | Found::GoesOn(_) | Found::Reconstructed { instead: None, .. } => {
                    true
                }
                Found::Unexplained(_) => unexplained.next().is_some(),
                Found::Reconstructed { .. } | Found::Diverged(_) | Found::Restore => false,
            });
            let modelled = told
                .iter()
                .filter(|run| !matches!(run.found, Found::Restore));
            let (followed, all) = (followed.count(), modelled.count());
            if all > 0 {
                self.check(
                    &format!("{followed} of {all} runs of {name} match the model, or follow a manual change"),
                    followed == all,
                );
            }
        }
    }

    /// Checks that `quorate journal replay` makes the recorded decisions of every run again. This includes restores, and killed runs, whose incomplete
    /// last line is ignored.
    ///
    /// A run has nothing to replay if its file is missing or empty: an earlier release wrote none, the disk was full, or it was killed at its start.
    fn replay_decisions(&mut self) {
        let entries = |folder: PathBuf| -> BTreeSet<PathBuf> {
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            entries.map(|entry| entry.path()).collect()
        };
        for cluster in entries(self.directory.join("state/quorate/clusters")) {
            let (mut same, mut all) = (0, 0);
            for run in entries(cluster.join("runs")) {
                let file = run.join(DECISIONS_FILE);
                if !fs::metadata(&file).is_ok_and(|about| about.len() > 0) {
                    continue;
                }
                all += 1;
                match self.quorate(&["journal", "replay", "--from", &file.to_string_lossy()]) {
                    Ok(output) if output.status.success() => same += 1,
                    Ok(output) => self.say(&said(&output)),
                    Err(error) => self.say(&format!("{error:#}")),
                }
            }
            if all > 0 {
                let name = cluster.file_name().unwrap_or_default().to_string_lossy();
                self.check(
                    &format!("{same} of {all} runs of {name} are replayed with the same decisions"),
                    same == all,
                );
            }
        }
    }

    /// Copies the journals of all clusters to a directory that outlives the case. They contain no secrets, unlike the rest of the state.
    fn keep_journals(&self, case: &str) -> Result<PathBuf> {
        let prefix = format!("quorate-journals-{case}-");
        let kept = tempfile::Builder::new().prefix(&prefix).tempdir()?;
        for cluster in fs::read_dir(self.directory.join("state/quorate/clusters"))? {
            let cluster = cluster?;
            let runs = cluster.path().join("runs");
            if runs.is_dir() {
                let copy = kept.path().join(cluster.file_name());
                let status = Command::new("cp").arg("-r").args([runs, copy]).status()?;
                ensure!(status.success(), "`cp` ended with {status}");
            }
        }
        Ok(kept.keep())
    }

    /// Returns the path of a cluster file. Its cluster is destroyed at the end.
    pub fn cluster(&mut self, file: &str) -> PathBuf {
        let path = self.directory.join(file);
        self.clusters.push(path.clone());
        path
    }

    /// Creates the file of a cluster of local hosts in the given subnet. The cluster is destroyed at the end.
    pub fn local_cluster(
        &mut self,
        name: &str,
        subnet: &str,
        control_plane_nodes: u8,
        workers: u8,
    ) -> Result<String> {
        let file = self.cluster(&format!("{name}.yaml")).display().to_string();
        let bundle = self.bundle.display().to_string();
        let (control_plane_nodes, workers) = (control_plane_nodes.to_string(), workers.to_string());
        self.succeed(&[
            "init",
            "--name",
            name,
            // The last release has only this name of the option.
            "--masters",
            &control_plane_nodes,
            "--workers",
            &workers,
            "--bundle",
            &bundle,
            &file,
        ])?;
        self.settle_in(subnet, &file)?;
        self.without_backups(&file)?;
        self.with_balancer_host(&file)?;
        Ok(file)
    }

    /// Replaces the shared address in a cluster file with the load balancer host `lb-1`.
    pub fn with_balancer_host(&self, file: &str) -> Result<()> {
        let file = self.directory.join(file);
        let text = fs::read_to_string(&file)?;
        let text = text.replace("{ on: controlPlane }", "{ on: hosts, count: 1 }");
        Ok(fs::write(file, text)?)
    }

    /// Replaces the backup schedule in a cluster file with `false`. Every new node would take a backup, which few cases are about.
    pub fn without_backups(&self, file: &str) -> Result<()> {
        let file = self.directory.join(file);
        let text = fs::read_to_string(&file)?;
        let lines = text.split_inclusive('\n');
        // The file of the last release has no such line, and that release does not know the key.
        let rest: String = lines
            .map(|line| match line.starts_with("backups:") {
                true => "backups: false\n",
                false => line,
            })
            .collect();
        Ok(fs::write(file, rest)?)
    }

    /// Destroys the local hosts of this cluster at the end, however they are created.
    pub fn bare(&mut self, cluster: &str) {
        if !self.bare.iter().any(|name| name == cluster) {
            self.bare.push(cluster.to_owned());
        }
    }

    /// Sets an additional environment variable for programs.
    pub fn set(&mut self, name: &str, value: &OsStr) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Sets the working directory and environment of this case for a program.
    pub fn surroundings(&self, command: &mut Command) {
        command
            .current_dir(&self.directory)
            .env("XDG_STATE_HOME", self.directory.join("state"))
            .env("XDG_DATA_HOME", self.directory.join("data"))
            .env("XDG_RUNTIME_DIR", self.directory.join("run"))
            .env("NO_COLOR", "1")
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null());
    }

    /// A `quorate` command with the directories of this case.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.quorate);
        self.surroundings(command.args(arguments));
        command
    }

    /// Counts a console block of a documentation page that was run.
    pub fn read_a_block(&mut self) {
        self.blocks_read += 1;
    }

    /// Runs `quorate` and waits until it exits.
    pub fn quorate(&self, arguments: &[&str]) -> Result<Output> {
        let began = Instant::now();
        let output = finish(&mut self.command(arguments))?;
        self.say(&format!(
            "quorate {} -> {} after {:.1} s",
            arguments.join(" "),
            output
                .status
                .code()
                .map_or("killed".into(), |code| code.to_string()),
            began.elapsed().as_secs_f64()
        ));
        Ok(output)
    }

    /// Runs `quorate`, which has to succeed. Otherwise fails with its output.
    pub fn succeed(&mut self, arguments: &[&str]) -> Result<Output> {
        let output = self.quorate(arguments)?;
        self.check(
            &format!("`quorate {}` succeeds", arguments.join(" ")),
            output.status.success(),
        );
        if !output.status.success() {
            bail!(
                "quorate {} failed ({})\n{}\n{}",
                arguments.join(" "),
                output.status,
                String::from_utf8_lossy(&output.stdout),
                tail(&String::from_utf8_lossy(&output.stderr), 60)
            );
        }
        Ok(output)
    }

    /// Runs `quorate` and parses its standard output as JSON.
    pub fn json(&mut self, arguments: &[&str]) -> Result<Value> {
        let output = self.quorate(arguments)?;
        serde_json::from_slice(&output.stdout).with_context(|| {
            format!(
                "quorate {} printed no JSON ({}):\n{}",
                arguments.join(" "),
                output.status,
                tail(&String::from_utf8_lossy(&output.stderr), 40)
            )
        })
    }

    /// Runs a command on a host with `quorate local ssh`, like a user.
    pub fn on_host(&self, file: &str, host: &str, command: &str) -> Result<String> {
        let output = self.quorate(&["local", "ssh", host, "-f", file, "--", command])?;
        if !output.status.success() {
            bail!(
                "`{command}` on {host} failed ({}): {}",
                output.status,
                String::from_utf8_lossy(&output.stderr)
            );
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs the bundle's kubectl with a kubeconfig. It shares no code with Quorate, so that it can check Quorate's results.
    pub fn kubectl(&self, kubeconfig: &Path, arguments: &[&str]) -> Result<String> {
        let mut kubectl = Command::new(self.bundle.join("bin/kubectl"));
        let output = finish(kubectl.arg("--kubeconfig").arg(kubeconfig).args(arguments))?;
        if !output.status.success() {
            bail!(
                "kubectl {} failed: {}",
                arguments.join(" "),
                String::from_utf8_lossy(&output.stderr)
            );
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Waits for a condition, which is checked four times a second.
    pub fn wait(
        &mut self,
        what: &str,
        within: Duration,
        mut holds: impl FnMut(&Self) -> bool,
    ) -> bool {
        let until = Instant::now() + within;
        loop {
            if holds(self) {
                self.check(what, true);
                return true;
            }
            if Instant::now() > until || ending() {
                self.check(&format!("{what} within {} s", within.as_secs()), false);
                return false;
            }
            std::thread::sleep(Duration::from_millis(250));
        }
    }
}

/// The standard output and standard error of a command.
pub fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// The last lines of a text.
pub fn tail(text: &str, lines: usize) -> String {
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}
