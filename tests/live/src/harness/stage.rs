//! What a scenario works with: the `quorate` binary, a bundle, a separate directory, and checks that are counted. Start at [`Stage`].

use std::{
    any::Any,
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, anyhow, bail};
use quorate_local::System;
use quorate_testkit::conform::{Dated, Happened};
use serde_json::Value;

pub use super::programs::finish;
use super::{computer::Computer, programs::ending};

/// A running chain.
pub struct Stage {
    /// The static `quorate`.
    pub quorate: PathBuf,
    /// The one that the chain began with. A scenario may switch to a build without local hosts.
    pub(super) first_quorate: PathBuf,
    /// A bundle of the Kubernetes version that the chain starts with.
    pub bundle: PathBuf,
    /// The content of the bundle's `manifest.json`.
    manifest: Value,
    /// The chain's own directory, with cluster files and XDG directories.
    pub directory: PathBuf,
    /// The system of the bare hosts that the scenario creates.
    pub system: System,
    /// Where the operator's programs run. `None`: on this machine.
    pub laptop: Option<Computer>,
    pub(super) passed: usize,
    pub(super) failed: usize,
    began: Instant,
    /// Cluster files whose clusters are destroyed at the end, even after a failure.
    pub(super) clusters: Vec<PathBuf>,
    /// Clusters of local hosts that no cluster file with provider `local` describes, by name. They are destroyed at the end, too.
    pub(super) bare: Vec<String>,
    /// Additional environment variables for programs.
    variables: Vec<(String, OsString)>,
    /// The number of console blocks from documentation pages that were run.
    pub(super) blocks_read: usize,
    /// Changes that the scenario made to machines itself, by cluster. No journal contains them.
    pub(super) happened: BTreeMap<String, Vec<Dated>>,
    /// See [`Self::shared`].
    pub(super) shared: Option<Box<dyn Any>>,
    /// How long it took to create that.
    pub(super) shared_creation: Duration,
    /// The state of [`Self::random`].
    pub(super) seed: u64,
}

impl Stage {
    /// Prepares an empty directory for a chain, with the program and the bundle that xtask names.
    pub fn open(directory: &Path) -> Result<Self> {
        let path = |variable: &str| -> Result<PathBuf> {
            let value = std::env::var_os(variable)
                .with_context(|| format!("{variable} is not set: run `cargo xtask test`"))?;
            Ok(value.into())
        };
        let bundle = path("QUORATE_BUNDLE")?;
        let manifest = fs::read(bundle.join("manifest.json")).context("there is no bundle")?;
        fs::create_dir(directory.join("run"))?;
        Ok(Self {
            quorate: path("QUORATE_BINARY")?,
            first_quorate: path("QUORATE_BINARY")?,
            bundle,
            manifest: serde_json::from_slice(&manifest)?,
            directory: directory.to_owned(),
            system: System::default(),
            laptop: None,
            passed: 0,
            failed: 0,
            began: Instant::now(),
            clusters: Vec::new(),
            bare: Vec::new(),
            variables: Vec::new(),
            blocks_read: 0,
            happened: BTreeMap::new(),
            shared: None,
            shared_creation: Duration::ZERO,
            seed: 0,
        })
    }

    /// Runs a scenario on the cluster that the scenarios of its chain share. The first one that runs creates it.
    pub fn shared<T: Any>(
        &mut self,
        create: impl FnOnce(&mut Self) -> Result<T>,
        scenario: impl FnOnce(&mut Self, &mut T) -> Result<()>,
    ) -> Result<()> {
        let mut cluster: Box<T> = match self.shared.take() {
            Some(cluster) => cluster
                .downcast()
                .map_err(|_| anyhow!("the chain shares a cluster of another type"))?,
            None => {
                let began = Instant::now();
                let cluster = create(self).context("failed to create the shared cluster")?;
                self.shared_creation = began.elapsed();
                Box::new(cluster)
            }
        };
        let outcome = scenario(self, &mut cluster);
        self.shared = Some(cluster);
        outcome
    }

    /// A number below `end`. With the same `QUORATE_SEED`, a scenario gets the same numbers, in its chain and alone.
    pub fn random(&mut self, end: usize) -> usize {
        // Knuth's linear congruential generator, whose high bits are the good ones.
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) as usize % end
    }

    /// The Kubernetes version of the bundle, such as `1.35.4`.
    pub fn kubernetes(&self) -> &str {
        self.manifest["kubernetes"].as_str().unwrap_or_default()
    }

    /// Calls `work` as if this scenario had the bundle of another version.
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

    /// Prints a message with the time since the start of the chain.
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

    /// Changes a cluster file to use the given subnet, so that scenarios do not share one.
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

    /// Records what the scenario has just done to machines, for the check of the journals.
    pub fn tell(&mut self, cluster: &str, what: Happened) {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let at_ms = since.map_or(0, |since| since.as_millis() as u64);
        let happened = self.happened.entry(cluster.to_owned()).or_default();
        happened.push(Dated { at_ms, what });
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
        let kubernetes = self.kubernetes().to_owned();
        let (control_plane_nodes, workers) = (control_plane_nodes.to_string(), workers.to_string());
        self.succeed(&[
            "init",
            "--name",
            name,
            // The first release has only this name of the option.
            "--masters",
            &control_plane_nodes,
            "--workers",
            &workers,
            "--kubernetes",
            &kubernetes,
            "--bundle",
            &bundle,
            &file,
        ])?;
        self.settle_in(subnet, &file)?;
        self.without_backups(&file)?;
        self.with_balancer_host(&file)?;
        // Scenarios turn it on themselves, or give the cluster an owner's configuration.
        let text = fs::read_to_string(&file)?.replace("\nencryption: true\n", "\n");
        // They also add workers later, and rewrite this line.
        let text = text.replace(", schedulable: true", "");
        fs::write(&file, text)?;
        Ok(file)
    }

    /// Replaces the shared address in a cluster file with the load balancer host `lb-1`.
    pub fn with_balancer_host(&self, file: &str) -> Result<()> {
        let file = self.directory.join(file);
        let text = fs::read_to_string(&file)?;
        // Earlier releases do not quote the key.
        let text = text
            .replace("{ \"on\":", "{ on:")
            .replace("{ on: controlPlane }", "{ on: hosts, count: 1 }");
        Ok(fs::write(file, text)?)
    }

    /// Replaces the backup schedule in a cluster file with `false`. Every new node would take a backup, which few scenarios are about.
    pub fn without_backups(&self, file: &str) -> Result<()> {
        let file = self.directory.join(file);
        let text = fs::read_to_string(&file)?;
        let lines = text.split_inclusive('\n');
        // The file of the first release has no such line, and that release does not know the key.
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

    /// Sets the working directory and environment of this scenario for a program.
    pub fn surroundings(&self, command: &mut Command) {
        command
            .current_dir(&self.directory)
            .env("XDG_STATE_HOME", self.directory.join("state"))
            .env("XDG_DATA_HOME", self.directory.join("data"))
            .env("XDG_RUNTIME_DIR", self.directory.join("run"))
            .env("NO_COLOR", "1")
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null());
        self.at_the_operator(command);
    }

    fn at_the_operator(&self, command: &mut Command) {
        if let Some(laptop) = &self.laptop {
            laptop.adopt(command);
        }
    }

    /// A `quorate` command with the directories of this scenario.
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
        self.at_the_operator(&mut kubectl);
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

    /// The factor by which `quorate` lengthens its time limits in this scenario.
    fn timeout_scale(&self) -> u32 {
        const NAME: &str = "QUORATE_TIMEOUT_SCALE";
        let own = self.variables.iter().rfind(|(name, _)| name == NAME);
        let value = own.map(|(_, value)| value.clone());
        let value = value.or_else(|| std::env::var_os(NAME));
        value
            .and_then(|text| text.to_str()?.parse().ok())
            .unwrap_or(1)
    }

    /// Waits for a condition, which is checked four times a second. The limit grows with those of `quorate`.
    pub fn wait(
        &mut self,
        what: &str,
        within: Duration,
        mut holds: impl FnMut(&Self) -> bool,
    ) -> bool {
        let within = within * self.timeout_scale();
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
