//! `cargo xtask quickstart`: bootstraps a real cluster on this machine, then cuts the power of a control-plane node and shows how the cluster
//! recovers. A second run keeps a running demo, and starts a stopped one again.

use std::{
    path::Path,
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, bail, ensure};

use crate::{
    build,
    machine::{self, Machine},
    progress::{Progress, seconds, wrapped},
};

/// Options of the quickstart.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Do not install missing Debian packages: list them and stop.
    #[arg(long)]
    no_install: bool,
    /// Only bootstrap the cluster, without cutting the power of a control-plane node.
    #[arg(long)]
    no_drill: bool,
    /// Download Kubernetes' programs instead of compiling them: the official release, or that of this server.
    #[arg(long, value_name = "URL", num_args = 0..=1, default_missing_value = "https://dl.k8s.io")]
    download: Option<String>,
}

/// The demo's cluster file, in the root of the repository.
const FILE: &str = "demo.yaml";

/// Room for the first builds of Rust and Go, and for the hosts.
const FIRST_RUN_GIB: u64 = 22;

/// Runs the quickstart.
///
/// # Errors
/// If a step fails. Another run continues from there.
pub fn run(options: &Options) -> Result<ExitCode> {
    announce(options.download.is_some());
    let mut progress = Progress::new(4);
    machine::ensure_packages(&mut progress, !options.no_install)?;
    let machine = Machine::look();
    if let Some(obstacle) = machine.obstacle() {
        bail!("{obstacle}; local hosts cannot run without it");
    }
    let bundle = build::bundles().join(build::KUBERNETES);
    check_machine(!bundle.exists())?;
    let quorate = build::quorate(&mut progress)?;
    if options.download.is_none() {
        build::bundle(&mut progress, &quorate, build::KUBERNETES)?;
    }

    let mut quickstart = quorate_command(&quorate);
    quickstart
        .args(["quickstart", "-f", FILE, "--bundle"])
        .arg(&bundle);
    match &options.download {
        Some(mirror) => quickstart.args(["--mirror", mirror]),
        None => quickstart.arg("--build"),
    };
    if options.no_drill {
        quickstart.arg("--no-drill");
    }
    progress.run_open("quorate quickstart", &mut quickstart)?;
    let kubeconfig = build::target_directory().join("demo.kubeconfig");
    // Its output is not shown, because the next commands are printed below.
    let written = quorate_command(&quorate)
        .args(["kubeconfig", "-f", FILE, "--force", "--out"])
        .arg(&kubeconfig)
        .output()
        .context("failed to start quorate")?;
    if !written.status.success() {
        bail!(
            "`quorate kubeconfig` failed ({}): {}",
            written.status,
            String::from_utf8_lossy(&written.stderr)
        );
    }
    let program = link("quorate", &quorate)?;
    println!(
        "\nThe cluster is up; all of it took {}. What to do next:\n\
         \n  {program} status -f {FILE}\
         \n  {} --kubeconfig {} get nodes\
         \n  {program} local ssh cp-1 -f {FILE}\
         \n  {program} drill run power-loss --target follower -f {FILE}\
         \n  {program} destroy -f {FILE}\n",
        seconds(progress.elapsed()),
        link("kubectl", &bundle.join("bin/kubectl"))?,
        shown(&kubeconfig),
    );
    Ok(ExitCode::SUCCESS)
}

/// Checks kernel and disk, which the program itself can only do after its build.
fn check_machine(is_first_run: bool) -> Result<()> {
    let sh = |script: &str| {
        let output = Command::new("sh")
            .args(["-c", script])
            .current_dir(build::root())
            .output();
        anyhow::Ok(String::from_utf8_lossy(&output?.stdout).trim().to_owned())
    };
    let lacks = sh(include_str!("../../crates/quorate-local/src/kernel.sh"))?;
    ensure!(
        lacks.is_empty(),
        "the running kernel lacks {}; local hosts cannot run without that",
        lacks.replace('\n', ", ")
    );
    let free_gib: u64 = sh("df --block-size=1G --output=avail . | tail -n 1")?
        .parse()
        .context("`df` printed no size")?;
    ensure!(
        !is_first_run || free_gib >= FIRST_RUN_GIB,
        "{free_gib} GiB are free here, and builds and hosts need {FIRST_RUN_GIB}"
    );
    Ok(())
}

/// Lists the steps, and how long they take on a machine with two cores.
fn announce(downloads: bool) {
    eprintln!(
        "{}\n",
        wrapped(
            "This brings up a real highly available Kubernetes cluster on this machine, as local hosts: real Debian systems in \
             namespaces, with systemd, sshd, containerd and kubeadm. It will",
            0
        )
    );
    let version = build::KUBERNETES;
    let components = match downloads {
        true => format!(
            "download Kubernetes {version}, and build etcd and the other components from source"
        ),
        false => format!(
            "build Kubernetes {version} and etcd from source (about 14 minutes the first time; see --download)"
        ),
    };
    let steps = [
        "install missing Debian packages (named first; --no-install stops there)",
        "build quorate (about 5 minutes the first time)",
        &components,
        &format!("write {FILE}, unless there is one"),
        "quorate apply: three control-plane nodes with a shared address, and a worker (3 minutes, 2 of them for the first base system)",
        "power off the etcd leader's host under load, and measure the outage",
    ];
    for (number, step) in (1..).zip(steps) {
        eprintln!("{}", wrapped(&format!("  {number}. {step}"), 5));
    }
    eprintln!();
}

fn quorate_command(quorate: &Path) -> Command {
    let mut command = Command::new(quorate);
    command.current_dir(build::root());
    command
}

/// Creates a link to a program in the target directory, so that its path is short enough to type.
fn link(name: &str, program: &Path) -> Result<String> {
    let link = build::target_directory().join(name);
    let failed = || format!("failed to link {}", link.display());
    match std::fs::remove_file(&link) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(failed);
        }
        Err(_) | Ok(()) => {}
    }
    std::os::unix::fs::symlink(program, &link).with_context(failed)?;
    Ok(shown(&link))
}

/// A path relative to the root of the repository, if it is in there.
fn shown(path: &Path) -> String {
    path.strip_prefix(build::root())
        .unwrap_or(path)
        .display()
        .to_string()
}
