//! `cargo xtask test`: runs all checks of the project, in two tiers. Checks that cannot run here are reported and counted as skipped. In CI they are
//! errors. Start at [`run`].

mod cargo;
mod checks;
mod scripts;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, Result, bail};

use crate::{
    build,
    live::{self, Case, Shard},
    machine::{self, Machine},
    progress::{Progress, seconds},
    runs::Runs,
    terraform,
};

/// Time limit of the main tier on a machine with two cores, without builds.
const MAIN_MAX: Duration = Duration::from_secs(36 * 60);

/// Time limit of the main tier including builds from scratch.
const COLD_MAX: Duration = Duration::from_secs(75 * 60);

/// The live cases that need Ansible.
const PLAYS: [&str; 6] = [
    "ansible",
    "ansible-convert",
    "ansible-day2",
    "ansible-packages",
    "cni-manifest",
    "convert-large",
];

/// The live cases that make packages or their repositories.
const PACKAGING: [&str; 6] = [
    "ansible-packages",
    "arm64",
    "dnf",
    "newcomer",
    "upgrade-packages",
    "upgrade-repository",
];

/// The live case that needs Terraform.
const TERRAFORM: &str = "convert-terraform";

/// The live case that needs a stand-in for S3.
const S3: &str = "offsite";

/// Options of the tests.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Run every live case, including slow variants, which takes hours. The default is the main path of every command, which takes at most 36 minutes
    /// without builds.
    #[arg(long)]
    full: bool,
    /// With `--full`: only run one of several parts that take about equally long, such as `2/4`. The first part also has all tests that are no live
    /// cases.
    #[arg(long, value_name = "K/N", requires = "full")]
    shard: Option<Shard>,
    /// Skip live cases that already passed on this commit. They are listed and counted as skipped.
    #[arg(long)]
    resume: bool,
    /// Only run the live case with this name. `list` shows the names.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["full", "resume"])]
    only: Option<String>,
    /// Do not install missing Debian packages: list them and stop.
    #[arg(long)]
    no_install: bool,
}

/// The total results.
#[derive(Debug, Default)]
pub struct Tally {
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Tally {
    /// Adds counts.
    pub fn add(&mut self, passed: usize, failed: usize, skipped: usize) {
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
    tally: Tally,
    /// Skipped checks with their reasons. The run repeats them at its end.
    skipped: Vec<String>,
    /// Failed checks with their output. The run repeats them at its end, because often only the end of a long log is kept.
    failures: Vec<String>,
    /// The number of skipped cases that passed on this commit before.
    green_before: usize,
    /// Environment variables for live cases, with the path of each Ansible version. Empty: Ansible was not searched for, or is not available.
    plays: Vec<(&'static str, PathBuf)>,
    /// The same for moto, which simulates AWS for Terraform; or the reason why Terraform cannot run here.
    terraform: Result<Vec<(&'static str, PathBuf)>, String>,
    /// The release build of `quorate`, once a live case has needed it.
    release: Option<PathBuf>,
    /// How long the model took to build. The release takes half as long again.
    model_build: Duration,
}

/// The bundles that tests and live cases need.
struct Ready {
    /// The program that builds them.
    quorate: PathBuf,
    /// The bundles that are built, by Kubernetes version.
    bundles: BTreeMap<String, PathBuf>,
    /// How long the first one took to build.
    first_build: Duration,
}

impl Ready {
    /// Builds the bundle of this Kubernetes version, once.
    fn build(&mut self, progress: &mut Progress, kubernetes: &str) -> Result<()> {
        if self.bundles.contains_key(kubernetes) {
            return Ok(());
        }
        let before = progress.built();
        let bundle = build::bundle(progress, &self.quorate, kubernetes)?;
        if self.bundles.is_empty() {
            self.first_build = progress.built() - before;
        }
        self.bundles.insert(kubernetes.to_owned(), bundle);
        Ok(())
    }

    /// The expected time to build the missing bundles of these versions. Each shares all but Kubernetes with the first, and takes half as long.
    fn to_build(&self, versions: &str) -> Duration {
        versions
            .split(' ')
            .filter(|version| !self.bundles.contains_key(*version))
            .map(|_| self.first_build / 2)
            .sum()
    }

    fn bundle(&self, kubernetes: &str) -> Result<&Path> {
        let bundle = self.bundles.get(kubernetes);
        Ok(bundle.with_context(|| format!("no bundle of {kubernetes} was built"))?)
    }
}

/// Runs the tests.
///
/// # Errors
/// If something fails that is no test, such as a build or the installation of a package.
pub fn run(options: &Options) -> Result<ExitCode> {
    let mut progress = Progress::open();
    let shard = options.shard.unwrap_or(Shard::WHOLE);
    let rest = options.only.is_none() && shard.number == 1;
    let program = if rest {
        cargo::build_all(&mut progress)?
    } else {
        build::live_cases(&mut progress)?
    };
    let all = live::cases(&program)?;
    if options.only.as_deref() == Some("list") {
        list(&all);
        return Ok(ExitCode::SUCCESS);
    }
    let cases = shard.of(&live::choose(&all, options.full, options.only.as_deref())?);
    let mut test = Test {
        options,
        ci: std::env::var_os("CI").is_some_and(|value| value == "true"),
        progress,
        tally: Tally::default(),
        skipped: Vec::new(),
        failures: Vec::new(),
        green_before: 0,
        plays: Vec::new(),
        terraform: Err("it was not looked for".to_owned()),
        release: None,
        model_build: Duration::ZERO,
    };
    test.announce(&cases);
    // The steps are: packages, quorate and the bundle; format, lints, licences and their tool, scripts and their tools, the collection and Ansible, building and running tests
    // and model; and those of Terraform.
    let plays = cases.iter().any(|case| PLAYS.contains(&case.name.as_str()));
    let modules = cases.iter().any(|case| case.name == TERRAFORM);
    let tier = if options.full {
        terraform::Tier::Whole
    } else {
        terraform::Tier::Quick
    };
    // The other tests need one bundle, too.
    let versions: BTreeSet<&str> = cases
        .iter()
        .flat_map(|case| case.kubernetes.split(' '))
        .chain(rest.then_some(build::KUBERNETES))
        .collect();
    let steps = 18 + usize::from(options.full) + terraform::steps(tier);
    test.progress.expect(
        2 + versions.len()
            + if rest { steps } else { 2 * usize::from(plays) }
            + terraform::STEPS_FOR_LIVE * usize::from(modules)
            + cases.iter().filter(|case| case.name == S3).count()
            + live::steps(&cases),
    );
    test.packages(&cases, rest)?;
    if rest {
        test.checks()?;
    } else if plays {
        test.ansible()?;
    }
    if modules {
        test.terraform = terraform::for_live(&mut test.progress, test.ci)?;
    }
    let mut ready = test.ready(&cases, rest)?;
    if rest {
        test.workspace(ready.as_ref())?;
        let before = test.progress.built();
        test.model()?;
        test.model_build = test.progress.built() - before;
        test.terraform(tier)?;
    }
    if let Some(ready) = &mut ready {
        test.live(&program, &cases, ready)?;
    }
    Ok(test.end())
}

fn list(cases: &[Case]) {
    for case in cases {
        let tier = if case.full { "full" } else { "main" };
        println!(
            "{:<16} {tier} {:>5} s  {}  {}",
            case.name,
            case.budget.as_secs(),
            case.kubernetes,
            case.about
        );
    }
}

impl Test<'_> {
    fn announce(&self, cases: &[Case]) {
        let sum: Duration = cases.iter().map(|case| case.budget).sum();
        eprintln!(
            "{} live cases, expected within {} together, after the builds:",
            cases.len(),
            seconds(sum)
        );
        for case in cases {
            eprintln!(
                "    {:<16} {:>12}  {}",
                case.name,
                seconds(case.budget),
                case.about
            );
        }
        if self.main() {
            eprintln!(
                "All of it within {} and the builds, or {} with them: a live case that would not fit is cut, and said.",
                seconds(MAIN_MAX),
                seconds(COLD_MAX)
            );
        }
        eprintln!(
            "CI is {}.",
            if self.ci {
                "on: what is missing on the machine is a failure"
            } else {
                "off"
            }
        );
    }

    /// Whether this is the main tier, which has a time limit.
    fn main(&self) -> bool {
        !self.options.full && self.options.only.is_none()
    }

    fn skip(&mut self, what: String) {
        eprintln!("SKIPPED: {what}");
        self.skipped.push(what);
        self.tally.add(0, 0, 1);
    }

    /// Installs the Debian packages for these cases, and with `rest` for the other checks.
    fn packages(&mut self, cases: &[Case], rest: bool) -> Result<()> {
        let mut more = Vec::from_iter(rest.then_some(&machine::SHELLCHECK));
        if cases
            .iter()
            .any(|case| PACKAGING.contains(&case.name.as_str()))
        {
            more.extend(machine::FOR_REPOSITORIES);
        }
        let install = !self.options.no_install;
        let installed = machine::ensure_packages_with(&mut self.progress, install, &more);
        match installed {
            Err(error) if self.ci || self.options.no_install => Err(error),
            // The checks that need a package report below why they cannot run.
            Err(error) => {
                eprintln!("{error:#}");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Builds the release, which only live cases need. On a slow machine none of them fits, and the build would exceed the time of CI.
    fn release(&mut self) -> Result<PathBuf> {
        let release = match self.release.take() {
            Some(release) => release,
            None => build::quorate(&mut self.progress)?,
        };
        Ok(self.release.insert(release).clone())
    }

    /// Prepares the builds of bundles; a live case that is cut needs none. `rest`: [`cargo::build_all`] has built `quorate`, and its tests need a
    /// bundle now. `None`: live cases cannot run here.
    fn ready(&mut self, cases: &[Case], rest: bool) -> Result<Option<Ready>> {
        match Machine::look().obstacle() {
            None => {
                let quorate = if rest {
                    build::target_directory().join("debug/quorate")
                } else {
                    self.release()?
                };
                let mut ready = Ready {
                    quorate,
                    bundles: BTreeMap::new(),
                    first_build: Duration::ZERO,
                };
                if rest {
                    ready.build(&mut self.progress, build::KUBERNETES)?;
                }
                Ok(Some(ready))
            }
            Some(obstacle) if self.ci => bail!("CI runs everything, but {obstacle}"),
            Some(obstacle) => {
                eprintln!("Nothing that needs real hosts can run here: {obstacle}");
                for case in cases {
                    self.skip(format!("live case {}: {obstacle}", case.name));
                }
                Ok(None)
            }
        }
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

    fn live(&mut self, program: &Path, cases: &[Case], ready: &mut Ready) -> Result<()> {
        let mut runs = Runs::open()?;
        if runs.commit().is_none() {
            eprintln!(
                "Files differ from the last commit: `--resume` will not know what is green now."
            );
        }
        for case in cases {
            if let Some(run) = runs.passed(&case.name).filter(|_| self.options.resume) {
                let why = format!(
                    "live case {} was green on this commit on {}, with {} checks",
                    case.name, run.date, run.checks
                );
                self.leave_out(case, "green already", why);
                self.green_before += 1;
                continue;
            }
            if PLAYS.contains(&case.name.as_str()) && self.plays.is_empty() {
                let why = format!("live case {}: there is no Ansible here", case.name);
                self.leave_out(case, "skipped", why);
                continue;
            }
            let terraform = match &self.terraform {
                Err(why) if case.name == TERRAFORM => {
                    let why = format!("live case {}: {why}", case.name);
                    self.leave_out(case, "skipped", why);
                    continue;
                }
                Err(_) => &[][..],
                Ok(terraform) => terraform,
            };
            let mut tools = [&self.plays, terraform].concat();
            if case.name == S3 {
                tools.extend(terraform::moto(&mut self.progress)?);
            }
            if self.does_not_fit(case, ready).is_none() {
                self.release()?;
                for version in case.kubernetes.split(' ') {
                    ready.build(&mut self.progress, version)?;
                }
            }
            // The builds may have taken longer than expected.
            if let Some(why) = self.does_not_fit(case, ready) {
                self.leave_out(case, "cut", why);
                continue;
            }
            let quorate = self.release()?;
            let began = self.progress.elapsed();
            let live::Outcome { counts, failures } = live::run(
                &mut self.progress,
                program,
                case,
                &quorate,
                ready.bundle(case.kubernetes.split(' ').next().unwrap_or_default())?,
                &tools,
            )?;
            self.failures.extend(failures);
            let took = self.progress.elapsed() - began;
            eprintln!(
                "    {} passed, {} failed; {} of {} expected",
                counts.0,
                counts.1,
                seconds(took),
                seconds(case.budget)
            );
            self.tally.add(counts.0, counts.1, 0);
            runs.record(&case.name, counts)?;
        }
        Ok(())
    }

    fn leave_out(&mut self, case: &Case, short: &str, why: String) {
        self.progress.skip(&format!("Live: {}", case.name), short);
        self.skip(why);
    }

    /// Why a case of the main tier does not fit into the remaining time.
    fn does_not_fit(&self, case: &Case, ready: &Ready) -> Option<String> {
        if !self.main() {
            return None;
        }
        let (all, built) = (self.progress.elapsed(), self.progress.built());
        let release = match self.release {
            Some(_) => Duration::ZERO,
            None => self.model_build * 3 / 2,
        };
        let to_build = release + ready.to_build(&case.kubernetes);
        does_not_fit(all + to_build, built + to_build, case.budget).map(|why| {
            format!(
                "live case {} is cut: {why}; run `cargo xtask test --only {}`",
                case.name, case.name
            )
        })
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
        // A run without any passed check is no success, but cases that passed on this commit before count.
        if failed == 0 && passed + self.green_before > 0 {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }
}

fn does_not_fit(all: Duration, built: Duration, budget: Duration) -> Option<String> {
    let tested = all.saturating_sub(built);
    // Only a slow machine gets near the limit with builds, and there a case takes up to half as long again.
    let limits = [
        ("tests", tested, budget, MAIN_MAX),
        ("all", all, budget * 3 / 2, COLD_MAX),
    ];
    for (what, gone, budget, max) in limits {
        if gone + budget > max {
            return Some(format!(
                "{what} may take {}, {} would be gone at its start, and it is expected to take {}",
                seconds(max),
                seconds(gone),
                seconds(budget)
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_bundles_add_to_the_time_of_a_case() {
        let ready = Ready {
            quorate: PathBuf::new(),
            bundles: [("1.35.4".to_owned(), PathBuf::new())].into(),
            first_build: Duration::from_secs(20),
        };
        assert_eq!(ready.to_build("1.35.4"), Duration::ZERO);
        assert_eq!(ready.to_build("1.35.4 1.35.12"), Duration::from_secs(10));
    }

    #[test]
    fn a_case_is_cut_when_the_time_is_over() {
        let minutes = |n: u64| Duration::from_secs(60 * n);
        let fits = |all, built, budget| {
            does_not_fit(minutes(all), minutes(built), minutes(budget)).is_none()
        };
        assert!(fits(26, 0, 10));
        assert!(!fits(27, 0, 10), "36 minutes of tests");
        assert!(fits(56, 30, 10), "builds count apart");
        assert!(fits(60, 40, 10));
        assert!(!fits(61, 40, 10), "75 minutes of everything, if it is slow");
    }
}
