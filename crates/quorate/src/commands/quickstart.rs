//! `quorate quickstart`: creates a cluster of local hosts, and tests a failure. It only runs other commands, and prints them.

use std::{
    ffi::OsString,
    future::Future,
    path::{Path, PathBuf},
    pin::Pin,
};

use clap::Args;
use quorate_base::{escape, version::Version};

use super::init::BUNDLED;
use crate::{
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    local_hosts,
    reach::Reach,
    run_in,
    state::Directories,
    sudo::{self, Caller},
};

/// What the hosts fill, and what each of them has to find free.
const HOSTS_BYTES: u64 = 8 << 30;

/// The bundle, and Go's modules and cache beside it, if Kubernetes is compiled too.
const BUILD_BYTES: u64 = 10 << 30;

/// Try Quorate: create a cluster on this machine, and cut the power of a control-plane node.
///
/// Gets Kubernetes' components, writes a cluster file, creates three control-plane nodes with a shared address and a worker as local hosts, and runs a drill. Each
/// command is printed before it runs. Completed steps are skipped, so you can run it again to continue.
///
/// Needs root. Without a bundle it also needs Go: it downloads Kubernetes' official release, and compiles etcd, containerd and the add-ons.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  sudo quorate quickstart
  sudo quorate quickstart --no-drill
  sudo quorate quickstart --build           compile Kubernetes too
  sudo quorate destroy -f demo.yaml         removes everything that it has created")]
pub struct Arguments {
    /// The cluster file. An existing one stays as it is.
    #[arg(short, long, value_name = "FILE", default_value = "demo.yaml")]
    file: PathBuf,
    /// The bundle with Kubernetes' components. Default: the standard location; a missing one is made.
    #[arg(long, value_name = "DIR")]
    bundle: Option<PathBuf>,
    /// The Kubernetes version of a new bundle.
    #[arg(long, value_name = "VERSION", default_value = BUNDLED)]
    kubernetes: Version,
    /// The server with Kubernetes' release. If it cannot be reached, Kubernetes is compiled.
    #[arg(long, value_name = "URL", default_value = "https://dl.k8s.io")]
    mirror: String,
    /// Compile Kubernetes instead of downloading it, which takes about 15 minutes longer on two cores.
    #[arg(long, conflicts_with = "mirror")]
    build: bool,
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
    let kubernetes = arguments.kubernetes.to_string();
    let bundle = match &arguments.bundle {
        Some(path) => path.clone(),
        None => Directories::of_process()?.bundle(&kubernetes),
    };
    let has_bundle = bundle.join("manifest.json").exists();
    check_machine((!has_bundle).then_some(&bundle), !arguments.file.exists())?;
    let (file, bundle) = (words(&arguments.file), words(&bundle));
    if !has_bundle {
        let build = [
            "bundle",
            "build",
            "--kubernetes",
            &kubernetes,
            "--out",
            &bundle,
        ];
        let download = [&build[..], &["--mirror", &arguments.mirror]].concat();
        match run_command(
            if arguments.build {
                &build[..]
            } else {
                &download
            },
            console,
            reach,
        )
        .await
        {
            Err(failure) if failure.exit == Exit::Unknown => {
                console.warn("the download has failed, so Kubernetes is compiled");
                run_command(&build, console, reach).await?;
            }
            result => result?,
        }
    }
    if !arguments.file.exists() {
        let init = ["init", "--name", "demo", "--bundle", &bundle, &file];
        run_command(&init, console, reach).await?;
        if let Some(warning) = sudo::give_to_caller(&arguments.file) {
            console.warn(warning);
        }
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
    let file = escape::shell_word(&file);
    let quorate = own_command();
    console.say(format!(
        "\nNext:\n  {quorate} status -f {file}\n  {quorate} kubeconfig -f {file} --out kubeconfig\n  {quorate} local ssh cp-1 -f {file}\n  \
         {quorate} drill run power-loss --target follower -f {file}\n  {quorate} destroy -f {file}"
    ));
    Ok(())
}

/// What the user types to run this program with the same rights and the same hosts.
fn own_command() -> String {
    let typed = std::env::args_os().next().unwrap_or("quorate".into());
    let settings = ["QUORATE_LOCAL_DIR", "QUORATE_TIMEOUT_SCALE"]
        .into_iter()
        .filter_map(|name| Some((name, std::env::var(name).ok()?)));
    match (Caller::of_process(), std::env::current_exe()) {
        (Some(_), Ok(real)) => with_sudo(Path::new(&typed), &real, &Vec::from_iter(settings)),
        _ => escape::shell_word(&typed.to_string_lossy()),
    }
}

/// sudo drops the user's variables, and searches only the system's directories for a program.
fn with_sudo(typed: &Path, real: &Path, settings: &[(&str, String)]) -> String {
    let is_found = typed.components().count() > 1
        || ["/usr/local/bin", "/usr/bin"]
            .iter()
            .any(|folder| Path::new(folder).join(typed) == real);
    let mut line = String::from(if settings.is_empty() {
        "sudo "
    } else {
        "sudo env "
    });
    for (name, value) in settings {
        line += &format!("{name}={} ", escape::shell_word(value));
    }
    line + &escape::shell_word(&words(if is_found { typed } else { real }))
}

/// Finds what would stop the quickstart, before its first long step. `bundle`: the one that has to be made.
fn check_machine(bundle: Option<&Path>, is_new: bool) -> Result<(), Failure> {
    let local = local_hosts::local()?;
    let hosts = is_new.then_some((local.root(), HOSTS_BYTES));
    let room = Vec::from_iter(
        hosts
            .into_iter()
            .chain(bundle.map(|path| (path, BUILD_BYTES))),
    );
    let checked = local.check_for_kubernetes(&room);
    checked.map_err(|error| Failure::from_error(Exit::Unexpected, &error))?;
    if bundle.is_none() {
        return Ok(());
    }
    // Go 1.21 added this setting, with which it downloads the version that a bundle pins.
    let mut go = std::process::Command::new("go");
    go.args(["env", "GOTOOLCHAIN"]).env("GOTOOLCHAIN", "local");
    check_go(go.output().ok().map(|output| output.stdout).as_deref())
}

/// `toolchain`: what Go prints as its setting `GOTOOLCHAIN`. `None`: there is no Go.
fn check_go(toolchain: Option<&[u8]>) -> Result<(), Failure> {
    let problem = match toolchain.map(<[u8]>::trim_ascii) {
        None => "`go` is not on the PATH",
        Some([]) => "the `go` on the PATH is too old",
        Some(_) => return Ok(()),
    };
    let message = format!("{problem}, and some components are compiled");
    Err(Failure::new(Exit::Unexpected, message).hint(
        "install Go 1.27 or later; if only root lacks it, run `sudo env \"PATH=$PATH\" quorate quickstart`",
    ))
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
    let quoted = Vec::from_iter(arguments.iter().map(|word| escape::shell_word(word)));
    let line = format!("$ quorate {}", quoted.join(" "));
    console.say(console.paint_err().paint(Style::Bold, line).to_string());
    let all = ["quorate"].iter().chain(arguments).map(OsString::from);
    // This command is one of those that `run_in` can run, so that its future needs a place of its own.
    let ended: Pin<Box<dyn Future<Output = Exit> + '_>> = Box::pin(run_in(all, console, reach));
    match ended.await {
        Exit::Done => Ok(()),
        exit => {
            Err(Failure::silent(exit)
                .hint("fix the cause, and run the quickstart again: it continues"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_commands_work_with_the_path_and_environment_of_sudo() {
        let line = |typed, real, settings| with_sudo(Path::new(typed), Path::new(real), settings);
        assert_eq!(
            line("quorate", "/usr/local/bin/quorate", &[]),
            "sudo quorate"
        );
        assert_eq!(
            line("quorate", "/home/u/bin/quorate", &[]),
            "sudo /home/u/bin/quorate"
        );
        let settings = [("QUORATE_LOCAL_DIR", "/my hosts".to_owned())];
        assert_eq!(
            line("./quorate", "/home/u/quorate", &settings),
            "sudo env QUORATE_LOCAL_DIR='/my hosts' ./quorate"
        );
    }

    #[test]
    fn go_has_to_select_toolchains() {
        assert!(check_go(Some(b"local\n")).is_ok());
        assert!(check_go(Some(b"\n")).is_err());
        assert!(check_go(None).is_err());
    }
}
