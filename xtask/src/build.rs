//! Builds what tests and the quickstart need: the static `quorate` binary, and bundles.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, bail};

use crate::{conda, progress::Progress};

/// The Kubernetes version that quickstart and the benchmarks use.
pub const KUBERNETES: &str = "1.35.4";

/// The repository's root. `cargo run` names it, also for a program that was built in another place.
pub fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR");
    let package = PathBuf::from(package.unwrap_or(env!("CARGO_MANIFEST_DIR").into()));
    let root = package.parent().expect("xtask is in the repository");
    root.to_path_buf()
}

/// Cargo's target directory.
pub fn target_directory() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// A cargo command in the repository.
pub fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root()).args(arguments);
    without_package(command)
}

/// `cargo run` sets variables that describe this package. Some build scripts, such as ring's, watch them. They would run again, with everything that
/// depends on them, after each direct call of cargo.
fn without_package(mut command: Command) -> Command {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text == PINS || text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// The target triple of this machine's toolchain.
fn host_triple() -> Result<String> {
    let output = Command::new("rustc")
        .arg("-vV")
        .output()
        .context("failed to run `rustc -vV`")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("host: "))
        .context("`rustc -vV` names no host")?;
    Ok(line.to_owned())
}

/// Builds `quorate`, optimised and statically linked, so that the same file runs on every host, whatever its C library.
///
/// # Errors
/// If the build fails.
pub fn quorate(progress: &mut Progress) -> Result<PathBuf> {
    static_quorate(progress, "Build quorate", &root(), &target_directory())
}

/// The build of [`quorate`] at the lowest priority, until this is dropped. It uses the processors while other steps download or wait.
///
/// It reports nothing: [`quorate`] later waits for cargo's lock, and shows what is left to do or has failed.
pub struct Ahead(Child);

impl Ahead {
    /// Starts the build.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start() -> Result<Self> {
        let cargo = static_cargo(&["build", "--release"])?;
        let mut nice = without_package(Command::new("nice"));
        nice.args(["-n", "19"])
            .arg(cargo.get_program())
            .args(cargo.get_args())
            .current_dir(root())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ok(Self(nice.spawn().context("failed to start `nice`")?))
    }
}

impl Drop for Ahead {
    fn drop(&mut self) {
        let _it_has_ended_already = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The variable from which the program takes the hashes of its programs for hosts, when it is compiled.
pub const PINS: &str = "QUORATE_HOST_PROGRAMS";

/// Builds `quorate` like [`quorate`], for a processor as `uname -m` names it. Another one than this machine's needs Debian's cross compiler.
///
/// # Errors
/// If the build fails.
pub fn quorate_for(progress: &mut Progress, machine: &str, pins: Option<&str>) -> Result<PathBuf> {
    let triple = format!("{machine}-unknown-linux-gnu");
    let mut build = static_cargo_on(&triple, "quorate", &["build", "--release"]);
    if machine != std::env::consts::ARCH {
        build.arg(format!(
            "--config=target.{triple}.linker=\"{machine}-linux-gnu-gcc\""
        ));
        build.env("RUSTC", compiler_for(progress, &triple)?);
        build.arg("--ignore-rust-version");
    }
    build.envs(pins.map(|pins| (PINS, pins)));
    progress.build(&format!("Build quorate for {machine}"), &mut build)?;
    Ok(target_directory().join(triple).join("release/quorate"))
}

/// A compiler with the standard library of a target: the installed one, or else conda-forge's.
///
/// # Errors
/// If there is none.
pub fn compiler_for(progress: &mut Progress, triple: &str) -> Result<PathBuf> {
    let print = ["--print", "target-libdir", "--target", triple];
    let libraries = Command::new("rustc")
        .args(print)
        .output()
        .context("failed to run rustc")?;
    if Path::new(String::from_utf8_lossy(&libraries.stdout).trim()).is_dir() {
        return Ok("rustc".into());
    }
    let packages = ["rust".to_owned(), format!("rust-std-{triple}")]
        .map(|name| format!("{name}={}", conda::RUST));
    let place = conda::install(progress, &[&packages[0], &packages[1]])?;
    let place = place
        .with_context(|| format!("Rust's target is missing; run: rustup target add {triple}"))?;
    Ok(place.join("bin/rustc"))
}

/// The first release: what users have from it works with this one.
pub const FIRST_RELEASE: &str = "2c4b1ec5bb26a7b5ad9de1e34fb366658bf98bf4";

/// The second release, with the same promise.
pub const SECOND_RELEASE: &str = "aa65273fd063c3bcf499117923f3caef04023ef3";

/// The last release, with the same promise.
pub const LAST_RELEASE: &str = "f72e953ca0218fbbb4d9d552025f7bcf87a43752";

/// Builds an earlier release like [`quorate`], from its commit in this repository.
///
/// # Errors
/// When the commit is not there, or the build fails.
pub fn earlier_release(progress: &mut Progress, commit: &str) -> Result<PathBuf> {
    let name = format!("release {commit:.8}");
    let target = target_directory().join("releases").join(commit);
    let source = target.join("source");
    if !source.exists() {
        let mut git = Command::new("git");
        git.current_dir(root())
            .args(["worktree", "add", "--force", "--detach"])
            .args([source.as_os_str(), commit.as_ref()]);
        let output = git.output().context("failed to run git")?;
        if !output.status.success() {
            bail!(
                "{name} cannot be checked out:\n{}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
    }
    static_quorate(progress, &format!("Build {name}"), &source, &target)
}

/// A cargo command for the statically linked `quorate` package. All such commands share their compiled dependencies.
///
/// # Errors
/// If there is no Rust compiler.
pub fn static_cargo(arguments: &[&str]) -> Result<Command> {
    static_cargo_for("quorate", arguments)
}

fn static_cargo_for(package: &str, arguments: &[&str]) -> Result<Command> {
    Ok(static_cargo_on(&host_triple()?, package, arguments))
}

fn static_cargo_on(triple: &str, package: &str, arguments: &[&str]) -> Command {
    // The flag is only set for the target, because procedural macros cannot be built with it.
    let flags = format!("target.{triple}.rustflags=[\"-C\",\"target-feature=+crt-static\"]");
    let mut command = cargo(arguments);
    command.args([
        "--locked",
        "--package",
        package,
        "--target",
        triple,
        "--config",
        &flags,
    ]);
    command
}

fn static_quorate(
    progress: &mut Progress,
    title: &str,
    source: &Path,
    target: &Path,
) -> Result<PathBuf> {
    let triple = host_triple()?;
    let mut build = static_cargo(&["build", "--release"])?;
    build.current_dir(source).env("CARGO_TARGET_DIR", target);
    progress.build(title, &mut build)?;
    Ok(target.join(&triple).join("release/quorate"))
}

/// The crate of the simulated cluster.
pub const MODEL: &str = "quorate-testkit";

/// Builds all programs with the profile of the tests, and returns their directory. `with_tests`: also the tests of the crates.
///
/// That `quorate` is good enough to build a bundle, and its build takes many minutes less.
///
/// # Errors
/// If the build fails.
pub fn workspace(progress: &mut Progress, with_tests: bool) -> Result<PathBuf> {
    let mut all = cargo(&["build", "--workspace", "--exclude", MODEL, "--locked"]);
    // There are no examples. Asking for them gives the libraries the features that the tests need, so that they are compiled only once.
    all.args(["--bins", if with_tests { "--tests" } else { "--examples" }]);
    progress.build("Build the workspace", &mut all)?;
    Ok(target_directory().join("debug"))
}

/// The directory of the bundles.
pub fn bundles() -> PathBuf {
    target_directory().join("bundles")
}

fn bundle_cache() -> PathBuf {
    target_directory().join("bundle-cache")
}

/// Go's compiler is faster if it only collects garbage near a limit.
const FAST_GO: [(&str, &str); 2] = [("GOGC", "off"), ("GOMEMLIMIT", "1500MiB")];

/// Builds a bundle, unless nothing has changed.
///
/// # Errors
/// If the build fails.
pub fn bundle(progress: &mut Progress, quorate: &Path, kubernetes: &str) -> Result<PathBuf> {
    let mut command = match kubernetes {
        NEXT => command_with_sources(quorate, kubernetes, &next_sources()?),
        _ => bundle_command(quorate, kubernetes),
    };
    let title = format!("Build the components of Kubernetes {kubernetes}");
    progress.build_open(&title, &mut command)?;
    Ok(bundles().join(kubernetes))
}

/// The version that only tests build, from its release candidate.
const NEXT: &str = "1.38.0";

/// Links the sources in `bundle/` and those of [`NEXT`] into one folder.
fn next_sources() -> Result<PathBuf> {
    let sources = target_directory().join("next-sources");
    if sources.exists() {
        fs::remove_dir_all(&sources)?;
    }
    fs::create_dir_all(&sources)?;
    for entry in fs::read_dir(root().join("bundle"))? {
        let entry = entry?;
        symlink(entry.path(), sources.join(entry.file_name()))?;
    }
    let next = root().join("tests/live/kubernetes-next");
    symlink(next, sources.join(format!("kubernetes-{NEXT}")))?;
    Ok(sources)
}

/// The command of [`bundle`].
pub fn bundle_command(quorate: &Path, kubernetes: &str) -> Command {
    command_with_sources(quorate, kubernetes, &root().join("bundle"))
}

fn command_with_sources(quorate: &Path, kubernetes: &str, sources: &Path) -> Command {
    let mut command = Command::new(quorate);
    command
        .current_dir(root())
        .args(["bundle", "build", "--kubernetes", kubernetes, "--sources"])
        .arg(sources)
        .arg("--out")
        .arg(bundles().join(kubernetes))
        .arg("--cache")
        .arg(bundle_cache())
        .envs(FAST_GO);
    command
}

/// Like [`bundle`], with Kubernetes' programs from a directory. `live` is the program of the live tests, which alone can do that.
///
/// # Errors
/// If the build fails.
pub fn prebuilt_bundle(
    progress: &mut Progress,
    live: &Path,
    kubernetes: &str,
    programs: &Path,
) -> Result<PathBuf> {
    let out = bundles().join(kubernetes);
    let mut command = Command::new(live);
    command
        .args(["bundle", kubernetes])
        .args([programs, &out, &bundle_cache()])
        .envs(FAST_GO);
    let title = format!("Build the other components of Kubernetes {kubernetes}");
    progress.build(&title, &mut command)?;
    Ok(out)
}

/// Builds the live tests, and returns the path of their program.
///
/// # Errors
/// If the build fails.
pub fn live_tests(progress: &mut Progress) -> Result<PathBuf> {
    progress.build(
        "Build the live tests",
        &mut cargo(&["build", "--locked", "--package", "quorate-live"]),
    )?;
    Ok(target_directory().join("debug/quorate-live"))
}

/// Like [`live_tests`], but optimised. Otherwise their clients take a tenth of two cores from the cluster that they measure.
///
/// # Errors
/// If the build fails.
pub fn optimised_live_tests(progress: &mut Progress) -> Result<PathBuf> {
    let mut build = static_cargo_for("quorate-live", &["build", "--release"])?;
    progress.build("Build the live tests", &mut build)?;
    let built = target_directory().join(host_triple()?);
    Ok(built.join("release/quorate-live"))
}
