//! Runs a chain of live scenarios, with what it needs. Start at [`Test::chain`].

use std::{fs, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context, Result};

use super::Test;
use crate::{
    build, conda, durations,
    live::{self, Chain, Need, Outcome},
    operator,
    progress::{log_path, seconds},
    sudo, terraform,
};

/// A chain is stopped after twice its expected time, and this much more. A new machine first creates the base system of the hosts.
const TIME_LIMIT_EXTRA: Duration = Duration::from_secs(10 * 60);

type Variables = Vec<(&'static str, PathBuf)>;

impl Test<'_> {
    /// Runs all scenarios of a chain. After a failure, the later ones run on a new cluster.
    pub(super) fn chain(&mut self, chain: &Chain) -> Result<()> {
        let mut left = chain.clone();
        left.scenarios
            .retain(|scenario| !self.passed_before(&chain.key(Some(&scenario.name))));
        if left.scenarios.is_empty() {
            return Ok(());
        }
        let variables = match self.provide(chain)? {
            Ok(variables) => variables,
            Err(why) => return self.cannot_run(&left, &why),
        };
        while !left.scenarios.is_empty() {
            let outcomes = self.until_a_failure(&left, &variables)?;
            // The journals of all these scenarios are checked together, at the end.
            let is_sound = outcomes.last().is_some_and(|cleanup| cleanup.failed == 0);
            let all_passed = outcomes.iter().all(|outcome| outcome.failed == 0);
            for outcome in &outcomes {
                // After a failure, the chain's own time may lack the creation of its cluster.
                let is_sound = is_sound && (all_passed || outcome.scenario.is_some());
                self.count(&left, outcome, is_sound)?;
            }
            left.scenarios.drain(..outcomes.len() - 1);
        }
        Ok(())
    }

    /// Skips a chain visibly.
    ///
    /// # Errors
    /// In CI.
    fn cannot_run(&mut self, chain: &Chain, why: &str) -> Result<()> {
        anyhow::ensure!(!self.ci, "CI has to run the chain `{}`: {why}", chain.name);
        for scenario in &chain.scenarios {
            self.skip(format!("live scenario {}: {why}", scenario.name));
        }
        Ok(())
    }

    /// Builds and installs what a chain needs. Returns its environment variables, or why it cannot run.
    fn provide(&mut self, chain: &Chain) -> Result<Result<Variables, String>> {
        if self.options.no_hosts {
            return Ok(Err("--no-hosts was given".to_owned()));
        }
        let mut variables = Variables::new();
        for need in &chain.needs {
            match need {
                Need::Ansible => match self.ansibles()? {
                    Some(places) => variables.extend(places),
                    None => return Ok(Err("there is no Ansible here".to_owned())),
                },
                Need::Terraform => match terraform::for_live(&mut self.progress, self.ci)? {
                    Ok(tools) => variables.extend(tools),
                    Err(why) => return Ok(Err(why)),
                },
                Need::S3 => variables.extend(terraform::moto(&mut self.progress, true)?),
                Need::FirstRelease => variables.push(self.earlier(build::FIRST_RELEASE)?),
                Need::SecondRelease => variables.push(self.earlier(build::SECOND_RELEASE)?),
                Need::LastRelease => variables.push(self.earlier(build::LAST_RELEASE)?),
                Need::Kernel => variables.push(("QUORATE_XTASK", self.xtask.clone())),
                Need::OldPrograms if !crate::machine::on_path("micromamba") => {
                    return Ok(Err(
                        "its versions of Kubernetes need `micromamba`".to_owned()
                    ));
                }
                Need::OldPrograms
                | Need::Packaging
                | Need::Guest
                | Need::Operator
                | Need::MetricsServer
                | Need::Cilium => {}
            }
        }
        let release = match self.release.take() {
            Some(release) => release,
            None => build::quorate(&mut self.progress)?,
        };
        if chain.needs.contains(&Need::Operator) {
            let program = operator::without_linux(&mut self.progress, &release)?;
            variables.push(("QUORATE_OPERATOR", program));
        }
        variables.push(("QUORATE_BINARY", self.release.insert(release).clone()));
        let bundles = chain.kubernetes.iter().map(|version| self.bundle(version));
        let first = bundles.collect::<Result<Vec<_>>>()?.into_iter().next();
        variables.extend(first.map(|bundle| ("QUORATE_BUNDLE", bundle)));
        if chain.needs.contains(&Need::Cilium) {
            let mut build = Command::new(&self.program);
            build.arg("cilium").envs(variables.iter().cloned());
            self.progress.build("Build Cilium", &mut build)?;
        }
        if chain.needs.contains(&Need::MetricsServer) {
            self.progress.build(
                "Build metrics-server",
                Command::new(&self.program).arg("metrics-server"),
            )?;
        }
        if chain.needs.contains(&Need::Kernel) {
            let mut build = Command::new(&self.program);
            build.arg("kernel").envs(variables.iter().cloned());
            self.progress.build("Build User-Mode Linux", &mut build)?;
        }
        if chain.needs.contains(&Need::OldPrograms) {
            self.progress.build(
                "Build etcd 3.5",
                Command::new(&self.program).arg("old-programs"),
            )?;
        }
        Ok(Ok(variables))
    }

    /// Builds an earlier release. Returns the variable in which a chain finds it.
    fn earlier(&mut self, commit: &str) -> Result<(&'static str, PathBuf)> {
        let binary = build::earlier_release(&mut self.progress, commit)?;
        Ok(("QUORATE_EARLIER_BINARY", binary))
    }

    /// Builds the bundle of a version, once. Its Kubernetes is conda-forge's if that can be had.
    pub(super) fn bundle(&mut self, kubernetes: &str) -> Result<PathBuf> {
        if !self.bundles.contains(kubernetes) {
            let packages =
                ["server", "client"].map(|part| format!("kubernetes-{part}={kubernetes}"));
            let prebuilt = match conda::KUBERNETES.contains(&kubernetes)
                || conda::OLD_KUBERNETES.contains(&kubernetes)
            {
                true => conda::install(&mut self.progress, &[&packages[0], &packages[1]])?,
                false => None,
            };
            match prebuilt {
                Some(place) => build::prebuilt_bundle(
                    &mut self.progress,
                    &self.program,
                    kubernetes,
                    &place.join("bin"),
                ),
                None => build::bundle(
                    &mut self.progress,
                    &self.program.with_file_name("quorate"),
                    kubernetes,
                ),
            }?;
            self.bundles.insert(kubernetes.to_owned());
        }
        Ok(build::bundles().join(kubernetes))
    }

    fn until_a_failure(&mut self, chain: &Chain, variables: &Variables) -> Result<Vec<Outcome>> {
        let names: Vec<&str> = chain.scenarios.iter().map(|one| &*one.name).collect();
        let title = match names[0] == chain.name {
            true => format!("Live: {}", chain.name),
            false => format!("Live: {} from {}", chain.name, names[0]),
        };
        for name in names.iter().chain([&&*chain.name]) {
            let earlier = failed_directory().join(name);
            if earlier.exists() {
                fs::remove_dir_all(earlier).context("failed to remove earlier logs")?;
            }
        }
        let mut command = Command::new(&self.program);
        command
            .arg("run")
            .args(&names)
            .current_dir(build::root())
            .env("QUORATE_SEED", self.seed.to_string())
            .env("QUORATE_FAILED", failed_directory())
            .envs(variables.iter().cloned());
        let limit = chain.expected(&self.durations)? * 2 + TIME_LIMIT_EXTRA;
        let command = sudo::as_root_with_toolchains(&mut command);
        if let Err(error) = self.progress.run_within(&title, command, limit) {
            eprintln!("{error:#}");
        }
        sudo::return_files()?;
        let log = log_path(&title)?;
        let text = fs::read_to_string(&log)
            .with_context(|| format!("failed to read {}", log.display()))?;
        let outcomes = live::outcomes(&text, &chain.scenarios);
        for outcome in outcomes.iter().filter(|outcome| outcome.failed > 0) {
            let name = outcome.scenario.as_deref().unwrap_or(&chain.name);
            let kept = failed_directory().join(name);
            fs::create_dir_all(&kept)
                .and_then(|()| fs::write(kept.join("output.log"), &text))
                .with_context(|| format!("failed to write to {}", kept.display()))?;
        }
        Ok(outcomes)
    }

    fn count(&mut self, chain: &Chain, outcome: &Outcome, is_sound: bool) -> Result<()> {
        let scenario = outcome.scenario.as_deref();
        let (key, name) = (chain.key(scenario), scenario.unwrap_or(&chain.name));
        let took = Duration::from_secs(outcome.took_s);
        eprintln!(
            "    {:<28} {:>4} checks ok, {} not, in {}",
            scenario.unwrap_or("(shared cluster, cleanup)"),
            outcome.passed,
            outcome.failed,
            seconds(took)
        );
        self.tally.add(outcome.passed, outcome.failed, 0);
        if outcome.failed > 0 {
            let what = scenario.map_or("the end of the chain", |_| "scenario");
            self.failures.push(format!(
                "{what} `{name}`:\n{}\nlogs: {}\nalone: QUORATE_SEED={} cargo xtask test --only {name}",
                outcome.failures.join("\n"),
                failed_directory().join(name).display(),
                self.seed
            ));
        } else if is_sound {
            durations::record(&key, took)?;
        }
        if scenario.is_some() {
            let failed = outcome.failed + usize::from(!is_sound);
            self.runs.record(&key, (outcome.passed, failed))?;
        }
        Ok(())
    }
}

/// The logs of each failed scenario are in a folder with its name, until it runs again.
fn failed_directory() -> PathBuf {
    build::target_directory().join("xtask/failed")
}
