//! `cargo xtask test`: runs the jobs of a tier. A machine that cannot run local hosts is refused first. Other tests that cannot run here are
//! reported and counted as skipped; in CI that is an error. Start at [`run`].

mod cargo;
mod chains;
mod checks;
mod scripts;

use std::{collections::BTreeSet, path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, anyhow, ensure};

use crate::{
    build,
    durations::{self, Durations},
    live::{self, Need},
    machine::{self, Demand},
    operator, packages,
    progress::{Progress, seconds},
    runs::Runs,
    sudo,
    suite::{self, Check, Job, SHARD_MAX, Shard, Tier, Work},
    terraform,
};

/// Options of the tests.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Run the full suite, which takes hours. The default is the main tier, which CI runs.
    #[arg(long, group = "tier")]
    full: bool,
    /// Run what is checked before a release, in addition to the full suite: conformance, installation, arm64.
    #[arg(long, group = "tier")]
    release: bool,
    /// With `--full` or `--release`: only run one of several parts that take about equally long, such as `2/4`.
    #[arg(long, value_name = "K/N", requires = "tier")]
    shard: Option<Shard>,
    /// Skip checks and scenarios that already passed on this commit. They are listed and counted as skipped.
    #[arg(long)]
    resume: bool,
    /// Only run the checks, chains or scenarios with these names. Scenarios of one chain share their cluster. `list` shows the names.
    #[arg(
        long,
        value_name = "NAME,...",
        value_delimiter = ',',
        conflicts_with = "tier"
    )]
    only: Vec<String>,
    /// Do not install missing Debian packages: list them and stop.
    #[arg(long)]
    no_install: bool,
    /// Do not use sudo, and skip the tests that need local hosts or root.
    #[arg(long)]
    no_hosts: bool,
}

impl Options {
    /// Whether this check runs. The jobs themselves are only known after the first build.
    fn may_run(&self, check: &str) -> bool {
        (self.only.is_empty() && !self.release) || self.only.iter().any(|name| name == check)
    }

    fn needs_hosts(&self) -> bool {
        let needs_root = |name: &String| name != "list" && suite::needs_root(name);
        !self.no_hosts && (self.only.is_empty() || self.only.iter().any(needs_root))
    }

    fn choose(&self, all: &[Job], durations: &Durations) -> Result<Vec<Job>> {
        if !self.only.is_empty() {
            return suite::named(all, &self.only, durations);
        }
        let tier = match (self.full, self.release) {
            (true, _) => Tier::Full,
            (_, true) => Tier::Release,
            _ => Tier::Main,
        };
        let jobs = suite::of_tier(all, tier);
        Ok(self.shard.map_or(jobs.clone(), |shard| shard.of(&jobs)))
    }
}

/// The total results.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Tally {
    fn add(&mut self, passed: usize, failed: usize, skipped: usize) {
        self.passed += passed;
        self.failed += failed;
        self.skipped += skipped;
    }

    /// A run without any passed check is no success, but those that passed on this commit before count.
    fn is_success(self, ci: bool, green_before: usize) -> bool {
        self.failed == 0 && self.passed + green_before > 0 && !(ci && self.skipped > 0)
    }
}

/// A run of the tests.
struct Test<'a> {
    options: &'a Options,
    /// Whether this runs in CI, where nothing may be missing.
    ci: bool,
    progress: Progress,
    durations: Durations,
    runs: Runs,
    /// Selects the steps at which scenarios kill a command.
    seed: u64,
    tally: Tally,
    /// Skipped checks with their reasons. The run repeats them at its end.
    skipped: Vec<String>,
    /// Failed checks with their output. The run repeats them at its end, because often only the end of a long log is kept.
    failures: Vec<String>,
    /// The number of skipped checks and scenarios that passed on this commit before.
    green_before: usize,
    /// This program. Its path is unknown once a build has replaced the file.
    xtask: PathBuf,
    /// The program of the live tests. The unoptimised `quorate` is beside it.
    program: PathBuf,
    /// The release build of `quorate`, once a chain has needed it.
    release: Option<PathBuf>,
    /// The Kubernetes versions whose bundles are built.
    bundles: BTreeSet<String>,
}

/// Runs the tests.
///
/// # Errors
/// If something fails that is no test, such as a build or the installation of a package.
pub fn run(options: &Options) -> Result<ExitCode> {
    let ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    ensure!(
        !(ci && options.resume),
        "CI skips nothing: leave out --resume"
    );
    ensure!(
        !(ci && options.no_hosts),
        "CI skips nothing: leave out --no-hosts"
    );
    let xtask = std::env::current_exe().context("failed to find this program")?;
    let mut progress = Progress::open();
    let runs = Runs::open()?;
    let seed = match std::env::var("QUORATE_SEED") {
        Ok(text) => text.parse().context("QUORATE_SEED is not a number")?,
        Err(_) => runs.seed(),
    };
    if options.may_run(suite::LINTS) {
        check_linters(|name| {
            let version = build::cargo(&[name, "--version"]).output();
            version.is_ok_and(|output| output.status.success())
        })?;
    }
    if options.needs_hosts() {
        machine::prepare(&mut progress, Demand::ALL, !options.no_install).map_err(|error| {
            anyhow!(
                "{error:#}
`cargo xtask test --no-hosts` runs the tests that need neither local hosts nor root"
            )
        })?;
        // A run that was killed may have left files of root.
        sudo::return_files()?;
    }
    let with_tests = options.may_run(suite::UNIT);
    let program = build::workspace(&mut progress, with_tests)?.join("quorate-live");
    let durations = Durations::committed()?;
    let all = suite::jobs(live::chains(&program)?, &durations)?;
    if options.only == ["list"] {
        list(&all);
        return Ok(ExitCode::SUCCESS);
    }
    let jobs = options.choose(&all, &durations)?;
    let mut test = Test {
        options,
        ci,
        progress,
        durations,
        runs,
        seed,
        tally: Tally::default(),
        skipped: Vec::new(),
        failures: Vec::new(),
        green_before: 0,
        xtask,
        program,
        release: None,
        bundles: BTreeSet::new(),
    };
    test.announce(&jobs);
    test.install_tools(&jobs)?;
    let needs_release = !options.no_hosts && jobs.iter().any(|job| job.chain().is_some());
    let _ahead = needs_release.then(build::Ahead::start).transpose()?;
    for (number, job) in (1..).zip(&jobs) {
        eprintln!("\n== {} ({number} of {})", job.name, jobs.len());
        match &job.work {
            Work::Check(check, _) => test.check(*check, &job.name)?,
            Work::Live(chain) => test.chain(chain)?,
        }
    }
    Ok(test.end())
}

/// Checks for the parts of Rust that a minimal installation lacks. Cargo itself refuses a compiler that is too old.
fn check_linters(has_subcommand: impl Fn(&str) -> bool) -> Result<()> {
    ensure!(
        ["fmt", "clippy"].into_iter().all(has_subcommand),
        "rustfmt or clippy is missing; run: rustup component add rustfmt clippy"
    );
    Ok(())
}

fn list(all: &[Job]) {
    for (tier, title) in [
        (Tier::Main, "without options"),
        (Tier::Full, "--full adds"),
        (Tier::Release, "--release"),
    ] {
        let jobs = suite::of_tier(all, tier);
        println!(
            "{title}: {} in all; shards of at most {} minutes: {}",
            seconds(suite::expected(&jobs)),
            SHARD_MAX.as_secs() / 60,
            Shard::needed(&jobs)
        );
        for job in jobs.iter().filter(|job| job.tier == tier) {
            let about = match &job.work {
                Work::Check(_, about) => (*about).to_owned(),
                Work::Live(chain) => format!("Kubernetes {}", chain.kubernetes.join(", ")),
            };
            println!("  {:<26} {:>12}  {about}", job.name, seconds(job.expected));
            for scenario in job.chain().into_iter().flat_map(|chain| &chain.scenarios) {
                println!("    {:<38} {}", scenario.name, scenario.about);
            }
        }
    }
}

fn packages_of(need: &Need) -> &'static [packages::Package] {
    match need {
        Need::Packaging => packages::FOR_REPOSITORIES,
        Need::Guest => &[packages::QEMU],
        Need::Kernel => packages::FOR_KERNEL,
        Need::Ansible | Need::Terraform | Need::S3 => &[packages::PYTHON],
        _ => &[],
    }
}

impl Test<'_> {
    fn announce(&self, jobs: &[Job]) {
        let runs = |job: &&Job| !self.options.no_hosts || job.chain().is_none();
        let jobs = Vec::from_iter(jobs.iter().filter(runs).cloned());
        eprintln!(
            "Expected without builds: {}",
            seconds(suite::expected(&jobs))
        );
        for job in &jobs {
            eprintln!("    {:<28} {:>12}", job.name, seconds(job.expected));
        }
        if self.ci {
            eprintln!("This is CI: a test that cannot run is an error.");
        }
        if self.runs.commit().is_none() {
            eprintln!("Files differ from the last commit: `--resume` will not know these results.");
        }
    }

    /// Installs the Debian packages that only some jobs need.
    fn install_tools(&mut self, jobs: &[Job]) -> Result<()> {
        let mut needed = Vec::new();
        for job in jobs {
            match &job.work {
                Work::Check(Check::Lints, _) => {
                    needed.extend([packages::SHELLCHECK, packages::PYTHON]);
                }
                Work::Check(Check::Unit, _) => {
                    needed.extend([packages::IPTABLES, packages::PYTHON])
                }
                Work::Check(Check::Simulated | Check::Model | Check::MacOs, _) => {}
                Work::Check(Check::Terraform, _) => needed.extend(packages::for_terraform()),
                Work::Check(..) => needed.push(packages::PYTHON),
                Work::Live(_) if self.options.no_hosts => {}
                Work::Live(chain) => needed.extend(chain.needs.iter().flat_map(packages_of)),
            }
        }
        let install = !self.options.no_install;
        match packages::ensure(&mut self.progress, &needed, install) {
            // The checks that need a package report why they cannot run.
            Err(error) if install && !self.ci && !self.options.needs_hosts() => {
                eprintln!("{error:#}");
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn check(&mut self, check: Check, name: &str) -> Result<()> {
        if self.passed_before(name) {
            return Ok(());
        }
        let tested = |progress: &Progress| progress.elapsed().saturating_sub(progress.built());
        let (before, began) = (self.tally, tested(&self.progress));
        match check {
            Check::Lints => self.lints(),
            Check::Unit => self.workspace(),
            Check::Simulated => self.simulated(),
            Check::Model => self.model(),
            Check::Collection => self.whole_collection(),
            Check::Terraform => self.terraform(terraform::Tier::Terraform),
            Check::OpenTofu => self.terraform(terraform::Tier::OpenTofu),
            Check::MacOs => {
                operator::for_macos(&mut self.progress).map(|()| self.tally.add(1, 0, 0))
            }
        }?;
        let passed = self.tally.passed - before.passed;
        let not_passed = self.tally.failed - before.failed + self.tally.skipped - before.skipped;
        if not_passed == 0 {
            durations::record(name, tested(&self.progress).saturating_sub(began))?;
        }
        self.runs.record(name, (passed, not_passed))
    }

    /// Whether `--resume` skips this check or scenario.
    fn passed_before(&mut self, name: &str) -> bool {
        let Some(run) = self.runs.passed(name).filter(|_| self.options.resume) else {
            return false;
        };
        let (date, checks) = (&run.date, run.checks);
        self.skip(format!(
            "{name} passed on this commit on {date}, with {checks} checks"
        ));
        self.green_before += 1;
        true
    }

    fn skip(&mut self, what: String) {
        eprintln!("SKIPPED: {what}");
        self.skipped.push(what);
        self.tally.add(0, 0, 1);
    }

    fn terraform(&mut self, tier: terraform::Tier) -> Result<()> {
        let counts = terraform::check(&mut self.progress, tier, self.ci)?;
        self.tally.add(counts.passed, counts.failed, 0);
        self.failures.extend(counts.failures);
        for what in counts.skipped {
            self.skip(what);
        }
        Ok(())
    }

    fn end(mut self) -> ExitCode {
        if self.ci && self.tally.skipped > 0 {
            self.failures
                .push("CI skips nothing: see the list above".to_owned());
        }
        if !self.skipped.is_empty() {
            eprintln!("\nSkipped:");
            for what in &self.skipped {
                eprintln!("    {what}");
            }
        }
        if !self.failures.is_empty() {
            eprintln!("\nFailed:");
            for what in &self.failures {
                eprintln!("    {}", what.replace('\n', "\n        "));
            }
        }
        eprintln!(
            "all of it took {}, {} of it builds",
            seconds(self.progress.elapsed()),
            seconds(self.progress.built())
        );
        let Tally {
            passed,
            failed,
            skipped,
        } = self.tally;
        println!("{passed} passed, {failed} failed, {skipped} skipped");
        if self.tally.is_success(self.ci, self.green_before) {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    #[test]
    fn root_is_asked_for_unless_no_job_needs_it() {
        let needs_hosts = |line: &str| Line::parse_from(line.split(' ')).options.needs_hosts();
        for line in [
            "test",
            "test --release",
            "test --only unit",
            "test --only lints,backup",
        ] {
            assert!(needs_hosts(line), "{line}");
        }
        for line in [
            "test --no-hosts",
            "test --only list",
            "test --only lints,model",
        ] {
            assert!(!needs_hosts(line), "{line}");
        }
    }

    #[test]
    fn a_skipped_test_fails_only_in_ci() {
        let tally = |skipped| Tally {
            passed: 5,
            failed: 0,
            skipped,
        };
        assert!(tally(0).is_success(true, 0));
        assert!(tally(1).is_success(false, 0));
        assert!(!tally(1).is_success(true, 0));
    }

    #[test]
    fn a_minimal_rust_is_refused() {
        check_linters(|_| true).unwrap();
        assert!(check_linters(|name| name != "clippy").is_err());
        assert!(check_linters(|name| name != "fmt").is_err());
    }
}
