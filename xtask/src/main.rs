//! All automation: `cargo xtask test`, `cargo xtask quickstart`, `cargo xtask bench`, `cargo xtask terraform`, `cargo xtask tidy`.
//!
//! Start at [`Task`]; each task has a file. [`machine`] checks and prepares the machine, [`sudo`] gives commands root, and [`progress`] runs and
//! shows them.

mod bench;
mod bench_lb;
mod build;
mod chart;
mod claims;
mod conda;
mod dependencies;
mod durations;
mod fences;
mod identifiers;
mod interrupt;
mod live;
mod machine;
mod manual;
mod operator;
mod package;
mod packages;
mod progress;
mod pypi;
mod quickstart;
mod runs;
mod scale;
mod sudo;
mod suite;
mod terraform;
mod test;
mod tidy;
mod wording;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Quorate's own chores.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    /// The process that has started this one through sudo.
    #[arg(long, hide = true)]
    caller: Option<i32>,
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Bring up a real highly available cluster on this machine, take a control-plane node's power away, and print what that cost.
    Quickstart(quickstart::Options),
    /// Everything that checks the project: format, lints, unit, snapshot, simulation and live tests.
    Test(test::Options),
    /// Look the dependencies up in RustSec's database of advisories, which this downloads.
    Advisories,
    /// Copy the durations of the tests that passed here into tests/durations.tsv, by which shards are balanced.
    Durations,
    /// Draw the chart of docs/performance.md from its table.
    Chart,
    /// Measure something, most of it side by side with what others do on real hosts, and print ratios.
    Bench(bench::Options),
    /// The Terraform modules and examples, applied against a stand-in for AWS, with Terraform and OpenTofu.
    Terraform,
    /// Rules of this repository that a program can check.
    Tidy,
    /// Build the statically linked `quorate` that nodes run, and print where it is.
    Build,
    /// Build a Debian package, an RPM and a tarball of it, with checksums, and print their folder.
    Package(package::Options),
    /// Build the bundle of components for one Kubernetes version, and print where it is.
    Bundle {
        /// Kubernetes version.
        #[arg(default_value = build::KUBERNETES)]
        kubernetes: String,
    },
}

fn main() -> ExitCode {
    let outcome = run(Arguments::parse());
    let returned = sudo::return_files();
    let outcome = outcome.and_then(|code| returned.map(|()| code));
    outcome.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    if let Some(caller) = arguments.caller {
        // SAFETY: no thread has been started.
        unsafe { sudo::continue_for(caller) }?;
    }
    interrupt::listen()?;
    match arguments.task {
        Task::Quickstart(options) => quickstart::run(&options),
        Task::Test(options) => test::run(&options),
        Task::Advisories => dependencies::advisories(),
        Task::Durations => durations::run(),
        Task::Chart => chart::run(),
        Task::Bench(options) => bench::run(&options),
        Task::Terraform => terraform::run(),
        Task::Package(options) => package::run(&options),
        Task::Tidy => tidy::run(),
        Task::Build => build::quorate(&mut progress::Progress::new(1)).map(|path| {
            println!("{}", path.display());
            ExitCode::SUCCESS
        }),
        Task::Bundle { kubernetes } => build_bundle(&kubernetes),
    }
}

fn build_bundle(kubernetes: &str) -> anyhow::Result<ExitCode> {
    let mut progress = progress::Progress::new(3);
    packages::ensure(&mut progress, &packages::for_bundles(), true)?;
    let quorate = build::quorate(&mut progress)?;
    let bundle = build::bundle(&mut progress, &quorate, kubernetes)?;
    println!("{}", bundle.display());
    Ok(ExitCode::SUCCESS)
}
