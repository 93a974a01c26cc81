//! Tests the Terraform modules and examples with the scripts in `terraform/tests`. Some tests need no AWS. The others apply the examples with the
//! real provider against moto, a simulated AWS on the loopback address. moto and checkov are installed below the target directory, and so are
//! Terraform, OpenTofu and the provider where `micromamba` is on the PATH. If they are missing, the scripts print this and exit with 77, and the tests
//! count as skipped.

use std::{
    path::PathBuf,
    process::{Command, ExitCode},
    time::Duration,
};

use anyhow::{Context, Result, bail};

use crate::{
    build, conda, machine, packages,
    progress::{self, Progress},
    pypi::{Python, Tool},
};

const MINUTE: Duration = Duration::from_secs(60);

/// The exit code of a script that could not test anything.
const NOTHING_TESTED: i32 = 77;

/// Tools that the scripts need. Each one has an environment variable for its path, and the path of its program below its directory.
const TOOLS: [(Tool, &str, &str); 2] = [
    (
        Tool {
            folder: "moto",
            packages: "moto[ec2,elbv2,iam,route53,server]==5.2.7",
            python: Python::Current,
        },
        "QUORATE_MOTO_PYTHON",
        "bin/python3",
    ),
    (
        Tool {
            folder: "checkov",
            packages: "checkov==3.4.20",
            python: Python::Current,
        },
        "QUORATE_CHECKOV_BIN",
        "bin/checkov",
    ),
];

/// The AWS provider in conda-forge.
const PROVIDER: &str = "terraform-provider-aws=6.46.0";

/// The last provider of version 5, which many existing configurations still use. It does not honour termination protection.
const OLD_PROVIDER: &str = "terraform-provider-aws=5.100.0";

/// The script that the live scenarios with Terraform need.
const FOR_LIVE: &str = "terraform/tests/live.py";

/// A set of tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// Format and tables. Takes seconds and needs no provider.
    Quick,
    /// All tests. Every example is applied, which takes about half an hour.
    Terraform,
    /// Those tests whose results depend on the program, with OpenTofu.
    OpenTofu,
}

/// A program that reads the modules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Program {
    /// The environment variable for its path.
    variable: &'static str,
    /// Its name on the PATH.
    name: &'static str,
    /// Its package in conda-forge.
    package: &'static str,
}

const TERRAFORM: Program = Program {
    variable: "QUORATE_TERRAFORM_BIN",
    name: "terraform",
    package: "terraform=1.15.5",
};
const OPEN_TOFU: Program = Program {
    variable: "QUORATE_TOFU_BIN",
    name: "tofu",
    package: "opentofu=1.11.5",
};

/// Returns the environment variables that give the scripts the program of a tier and its provider. What the user's variables name comes first, then
/// conda-forge's packages. Otherwise the scripts search this machine.
fn program(progress: &mut Progress, tier: Tier) -> Result<Vec<(&'static str, PathBuf)>> {
    let program = if tier == Tier::OpenTofu {
        OPEN_TOFU
    } else {
        TERRAFORM
    };
    let path = match std::env::var_os(program.variable) {
        Some(named) => Some(named.into()),
        None => conda::install(progress, &[program.package])?
            .map(|place| place.join("bin").join(program.name)),
    };
    // The format may be checked with either program.
    let path = path.or((tier != Tier::Quick).then(|| program.name.into()));
    let mut variables = Vec::from_iter(path.map(|path| (TERRAFORM.variable, path)));
    if tier != Tier::Quick
        && std::env::var_os("TF_PLUGIN_DIR").is_none()
        && let Some(place) = conda::install(progress, &[PROVIDER])?
    {
        variables.push(("TF_PLUGIN_DIR", place.join("plugins")));
    }
    Ok(variables)
}

/// A script with its arguments.
struct Suite {
    title: &'static str,
    script: &'static str,
    arguments: &'static [&'static str],
    /// Time limit.
    within: Duration,
}

/// The results of a script.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of passed checks.
    pub passed: usize,
    /// The number of failed checks.
    pub failed: usize,
    /// The failed checks, one line each.
    pub failures: Vec<String>,
    /// The skipped checks, each with its reason.
    pub skipped: Vec<String>,
}

/// `cargo xtask terraform`: runs all of these tests, and no others.
///
/// # Errors
/// If a script prints no results.
pub fn run() -> Result<ExitCode> {
    let ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    let mut progress = Progress::open();
    // The scripts report what they skip without a package.
    if let Err(error) = packages::ensure(&mut progress, &packages::for_terraform(), true) {
        eprintln!("{error:#}");
    }
    let first = check(&mut progress, Tier::Terraform, ci)?;
    let second = check(&mut progress, Tier::OpenTofu, ci)?;
    let (passed, failed) = (first.passed + second.passed, first.failed + second.failed);
    let failures = [first.failures, second.failures].concat();
    let skipped = [first.skipped, second.skipped].concat();
    for what in &skipped {
        eprintln!("SKIPPED: {what}");
    }
    for what in &failures {
        eprintln!("FAILED: {what}");
    }
    println!(
        "{passed} passed, {failed} failed, {} skipped",
        skipped.len()
    );
    // A run without any passed check is no success, and CI skips nothing.
    Ok(
        match failed == 0 && passed > 0 && (skipped.is_empty() || !ci) {
            true => ExitCode::SUCCESS,
            false => ExitCode::FAILURE,
        },
    )
}

/// Runs the tests of a tier. In CI, a missing Python or PyPI package is an error, because these are available everywhere. The scripts look for all
/// other programs themselves, and skip tests without them, in CI too.
///
/// # Errors
/// If a script prints no results.
pub fn check(progress: &mut Progress, tier: Tier, ci: bool) -> Result<Counts> {
    let mut all = Counts::default();
    let mut variables = program(progress, tier)?;
    if tier != Tier::Quick {
        // The scripts also test `quorate infra`, which runs Terraform.
        let programs = build::workspace(progress, false)?;
        variables.push(("QUORATE_BINARY", programs.join("quorate")));
        variables.extend(tools(progress, &TOOLS, ci)?);
        if std::env::var_os("QUORATE_OLD_PLUGIN_DIR").is_none()
            && let Some(place) = conda::install(progress, &[OLD_PROVIDER])?
        {
            variables.push(("QUORATE_OLD_PLUGIN_DIR", place.join("plugins")));
        }
    }
    for suite in suites(tier) {
        if !machine::on_path("python3") {
            let why = format!("{}: the program `python3` is absent", suite.title);
            if ci {
                bail!("CI runs everything, but {why}");
            }
            progress.skip(suite.title, "skipped");
            all.skipped.push(why);
            continue;
        }
        let mut command = suite.command();
        command.envs(variables.iter().cloned());
        let nothing = Some(NOTHING_TESTED);
        let outcome = progress.run_unless(suite.title, &mut command, suite.within, nothing);
        let failed = match outcome {
            Ok(_) => 0,
            Err(error) => {
                eprintln!("{error:#}");
                all.failures.push(format!("{}: {error:#}", suite.title));
                1
            }
        };
        match suite.counts() {
            Ok(counts) => {
                all.passed += counts.passed;
                all.failed += counts.failed.max(failed);
                all.failures.extend(counts.failures);
                all.skipped.extend(counts.skipped);
            }
            Err(error) if failed == 0 => return Err(error),
            // The reason was printed above.
            Err(_) => all.failed += failed,
        }
    }
    Ok(all)
}

/// The environment variables for the live scenario with Terraform, or the reason why it cannot run here.
///
/// # Errors
/// If a PyPI package cannot be installed in CI.
pub fn for_live(
    progress: &mut Progress,
    ci: bool,
) -> Result<Result<Vec<(&'static str, PathBuf)>, String>> {
    if !machine::on_path("python3") {
        return Ok(Err("the program `python3` is absent".to_owned()));
    }
    let (title, moto) = ("Look for Terraform", &TOOLS[..1]);
    let found = [
        tools(progress, moto, ci)?,
        program(progress, Tier::Terraform)?,
    ]
    .concat();
    let mut look = Command::new("python3");
    look.current_dir(build::root())
        .args([FOR_LIVE, "--look"])
        .envs(found.iter().map(|(variable, place)| (variable, place)));
    progress.run_unless(title, &mut look, MINUTE, Some(NOTHING_TESTED))?;
    let log = progress::log_path(title)?;
    let text = std::fs::read_to_string(&log)
        .with_context(|| format!("failed to read {}", log.display()))?;
    let missing = text.lines().find_map(|line| line.strip_prefix("SKIPPED: "));
    Ok(match missing {
        Some(missing) => Err(missing.to_owned()),
        None => Ok(found),
    })
}

/// Installs moto, and returns the environment variable with its path.
///
/// # Errors
/// If it cannot be installed, and is `required`.
pub fn moto(progress: &mut Progress, required: bool) -> Result<Vec<(&'static str, PathBuf)>> {
    tools(progress, &TOOLS[..1], required)
}

/// Installs these tools, except those whose environment variable is already set. If a tool cannot be installed, the scripts search the PATH, and
/// report what is missing.
fn tools(
    progress: &mut Progress,
    which: &[(Tool, &'static str, &str)],
    ci: bool,
) -> Result<Vec<(&'static str, PathBuf)>> {
    let mut found = Vec::new();
    for (tool, variable, shown) in which {
        if std::env::var_os(variable).is_some() {
            progress.skip(&format!("Install {}", tool.name()), "named already");
            continue;
        }
        match tool.install(progress) {
            Ok(()) => found.push((*variable, tool.place().join(shown))),
            Err(error) if ci => return Err(error),
            Err(error) => eprintln!("{} is not installed: {error:#}", tool.name()),
        }
    }
    Ok(found)
}

/// The scripts of a tier.
fn suites(tier: Tier) -> Vec<Suite> {
    let minutes = |minutes: u32| MINUTE * minutes;
    let suite = |title, script, arguments, within| Suite {
        title,
        script,
        arguments,
        within: minutes(within),
    };
    let modules = "terraform/tests/static.py";
    let applied = "terraform/tests/against_moto.py";
    match tier {
        Tier::Quick => vec![suite(
            "Terraform modules, format and tables",
            modules,
            &["--quick"],
            2,
        )],
        Tier::Terraform => vec![
            suite("Terraform modules", modules, &[], 15),
            suite(
                "Terraform examples, with traffic",
                "terraform/tests/traffic.py",
                &[],
                45,
            ),
            suite("Terraform examples, applied", applied, &[], 60),
        ],
        Tier::OpenTofu => vec![
            suite("Modules with OpenTofu", modules, &["--modules"], 15),
            suite("Examples applied with OpenTofu", applied, &[], 60),
        ],
    }
}

impl Suite {
    fn command(&self) -> Command {
        let mut command = Command::new("python3");
        command
            .current_dir(build::root())
            // Without buffering, the log is complete even if the script is killed.
            .env("PYTHONUNBUFFERED", "1")
            .env("QUORATE_LAST_RELEASE", build::LAST_RELEASE)
            .arg(self.script)
            .args(self.arguments);
        command
    }

    /// The results in the script's log.
    fn counts(&self) -> Result<Counts> {
        let log = progress::log_path(self.title)?;
        let text = std::fs::read_to_string(&log)
            .with_context(|| format!("failed to read {}", log.display()))?;
        counts(&text).with_context(|| {
            format!(
                "{} counted nothing; its whole output is in {}",
                self.script,
                log.display()
            )
        })
    }
}

/// Reads the last line like `3 passed, 0 failed, 1 skipped`, and every line about a failed or skipped check.
fn counts(text: &str) -> Option<Counts> {
    let (passed, failed) = text.lines().rev().find_map(|line| {
        let mut parts = line.split(", ");
        let mut number = |what: &str| parts.next()?.strip_suffix(what)?.parse::<usize>().ok();
        let counted = (number(" passed")?, number(" failed")?);
        number(" skipped").map(|_| counted)
    })?;
    let said = |prefix: &str| -> Vec<String> {
        text.lines()
            .filter_map(|line| line.strip_prefix(prefix))
            .map(str::to_owned)
            .collect()
    };
    Some(Counts {
        passed,
        failed,
        failures: said("FAILED: "),
        skipped: said("SKIPPED: "),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the scripts share.
    const RIG: &str = "terraform/tests/rig.py";

    #[test]
    fn what_the_scripts_say_is_counted() {
        let text = "ok: format\nSKIPPED: checkov: not on the PATH\nok: checkov 3: 5 passed, 0 failed, 2 suppressed\n\
                    FAILED: validate examples/complete\nwhy\n12 passed, 1 failed, 1 skipped\n";
        assert_eq!(
            counts(text),
            Some(Counts {
                passed: 12,
                failed: 1,
                failures: vec!["validate examples/complete".to_owned()],
                skipped: vec!["checkov: not on the PATH".to_owned()],
            })
        );
        assert_eq!(counts("Traceback (most recent call last):\n"), None);
        assert_eq!(counts("3 passed\n"), None);
    }

    #[test]
    fn the_scripts_are_there() {
        for suite in [Tier::Quick, Tier::Terraform, Tier::OpenTofu]
            .into_iter()
            .flat_map(suites)
        {
            let script = build::root().join(suite.script);
            let text = std::fs::read_to_string(&script).expect("a script that can be read");
            assert!(!text.is_empty());
        }
        assert!(build::root().join(FOR_LIVE).is_file());
        // The scripts use the same exit code.
        let script = build::root().join(RIG);
        let text = std::fs::read_to_string(script).expect("a script that can be read");
        assert!(text.contains(&format!("\nSKIPPED = {NOTHING_TESTED}\n")));
    }

    #[test]
    fn what_is_missing_is_named_at_the_version_that_is_installed() {
        for (tool, variable, _) in &TOOLS {
            let scripts = suites(Tier::Terraform)
                .into_iter()
                .map(|suite| suite.script);
            let named = scripts.chain([RIG]).any(|script| {
                let script = build::root().join(script);
                let text = std::fs::read_to_string(script).expect("a script that can be read");
                let named =
                    |quote| text.contains(&format!("pip install {quote}{}{quote}", tool.packages));
                text.contains(variable) && (named("") || named("'"))
            });
            assert!(named, "{}", tool.packages);
        }
    }
}
