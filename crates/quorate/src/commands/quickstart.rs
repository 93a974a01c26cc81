//! `quorate quickstart`: creates a cluster of local hosts, and tests a failure. It only runs other commands, and prints them.

use std::{
    ffi::OsString,
    future::Future,
    path::{Path, PathBuf},
    pin::Pin,
};

use clap::Args;

use super::init::BUNDLED;
use crate::{
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    reach::Reach,
    run_in,
    state::Directories,
};

/// Try Quorate: create a cluster on this machine, and cut the power of a control-plane node.
///
/// Builds Kubernetes' components, writes a cluster file, creates three control-plane nodes with a shared address and a worker as local hosts, and runs a drill. Each
/// command is printed before it runs. Completed steps are skipped, so you can run it again to continue. Needs root, Go, and about 25 minutes the
/// first time.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  sudo quorate quickstart
  sudo quorate quickstart --no-drill
  sudo quorate destroy -f demo.yaml         removes everything that it has created")]
pub struct Arguments {
    /// The cluster file. An existing one stays as it is.
    #[arg(short, long, value_name = "FILE", default_value = "demo.yaml")]
    file: PathBuf,
    /// The bundle with Kubernetes' components. Default: the standard location; a missing one is built.
    #[arg(long, value_name = "DIR")]
    bundle: Option<PathBuf>,
    /// Do not test a failure.
    #[arg(long)]
    no_drill: bool,
}

/// Runs the command.
///
/// # Errors
/// If one of the commands fails. Its own error was printed.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let bundle = match &arguments.bundle {
        Some(path) => path.clone(),
        None => Directories::of_process()?.bundle(BUNDLED),
    };
    let (file, bundle) = (words(&arguments.file), words(&bundle));
    if !Path::new(&bundle).join("manifest.json").exists() {
        let build = ["bundle", "build", "--kubernetes", BUNDLED, "--out", &bundle];
        run_command(&build, console, reach).await?;
    }
    if !arguments.file.exists() {
        let init = ["init", "--name", "demo", "--bundle", &bundle, &file];
        run_command(&init, console, reach).await?;
    }
    run_command(&["apply", "--yes", "-f", &file], console, reach).await?;
    if !arguments.no_drill {
        let drill = [
            "drill",
            "run",
            "power-loss",
            "--target",
            "leader",
            "-f",
            &file,
        ];
        run_command(&drill, console, reach).await?;
    }
    console.say(format!(
        "\nNext:\n  quorate status -f {file}\n  quorate kubeconfig -f {file} --out kubeconfig\n  quorate local ssh cp-1 -f {file}\n  quorate destroy -f {file}"
    ));
    Ok(())
}

fn words(path: &Path) -> String {
    path.display().to_string()
}

/// Prints a command of this program and runs it.
async fn run_command(
    arguments: &[&str],
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let line = format!("$ quorate {}", arguments.join(" "));
    console.say(console.paint_err().paint(Style::Bold, line).to_string());
    let all = ["quorate"].iter().chain(arguments).map(OsString::from);
    // This command is one of those that `run_in` can run, so that its future needs a place of its own.
    let ended: Pin<Box<dyn Future<Output = Exit> + '_>> = Box::pin(run_in(all, console, reach));
    match ended.await {
        Exit::Done => Ok(()),
        exit => {
            Err(Failure::silent(exit)
                .hint("`quorate quickstart` continues after you fix the cause"))
        }
    }
}
