//! `cargo xtask test`: runs the jobs of a tier. What cannot run here is reported and counted as skipped; in CI that is an error. Start at [`run`].

mod cargo;
mod chains;
mod checks;
mod scripts;

use std::{collections::BTreeSet, path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, ensure};

use crate::{
    build,
    durations::{self, Durations},
    live::{self, Need},
    machine::{self, Machine},
    operator,
    progress::{Progress, seconds},
    runs::Runs,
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
}

impl Options {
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
    /// Why local hosts cannot run here.
    obstacle: Option<String>,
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
    let mut progress = Progress::open();
    let runs = Runs::open()?;
    let seed = match std::env::var("QUORATE_SEED") {
        Ok(text) => text.parse().context("QUORATE_SEED is not a number")?,
        Err(_) => runs.seed(),
    };
    let only = &options.only;
    let with_tests =
        !options.release && (only.is_empty() || only.iter().any(|it| it == suite::UNIT));
    let program = build::workspace(&mut progress, with_tests)?.join("quorate-live");
    let durations = Durations::committed()?;
    let all = suite::jobs(live::chains(&program)?, &durations)?;
    if *only == ["list"] {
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
        obstacle: None,
        program,
        release: None,
        bundles: BTreeSet::new(),
    };
    test.announce(&jobs);
    test.prepare_machine(&jobs)?;
    let needs_release = test.obstacle.is_none() && jobs.iter().any(|job| job.chain().is_some());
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

impl Test<'_> {
    fn announce(&self, jobs: &[Job]) {
        eprintln!(
            "Expected without builds: {}",
            seconds(suite::expected(jobs))
        );
        for job in jobs {
            eprintln!("    {:<28} {:>12}", job.name, seconds(job.expected));
        }
        if self.ci {
            eprintln!("This is CI: a chain that cannot run is an error.");
        }
        if self.runs.commit().is_none() {
            eprintln!("Files differ from the last commit: `--resume` will not know these results.");
        }
    }

    /// Installs Debian packages. In CI it fails now, and not after the other checks, if chains cannot run.
    fn prepare_machine(&mut self, jobs: &[Job]) -> Result<()> {
        let mut chains = jobs.iter().filter_map(Job::chain);
        let mut more = Vec::new();
        if jobs
            .iter()
            .any(|job| matches!(job.work, Work::Check(Check::Lints, _)))
        {
            more.push(&machine::SHELLCHECK);
        }
        if chains.clone().any(|it| it.needs.contains(&Need::Packaging)) {
            more.extend(machine::FOR_REPOSITORIES);
        }
        if chains.clone().any(|it| it.needs.contains(&Need::Guest)) {
            more.push(&machine::QEMU);
        }
        let install = !self.options.no_install;
        match machine::ensure_packages_with(&mut self.progress, install, &more) {
            Err(error) if self.ci || !install => return Err(error),
            // The checks that need a package report why they cannot run.
            Err(error) => eprintln!("{error:#}"),
            Ok(()) => {}
        }
        self.obstacle = Machine::look().obstacle();
        match (self.obstacle.clone(), chains.next()) {
            (Some(obstacle), Some(chain)) if self.ci => self.cannot_run(chain, &obstacle),
            _ => Ok(()),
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

    fn end(self) -> ExitCode {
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
        // A run without any passed check is no success, but those that passed on this commit before count.
        if failed == 0 && passed + self.green_before > 0 {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }
}
