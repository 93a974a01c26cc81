//! `quorate bundle`: manages the components of a Kubernetes version as a verified folder.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_base::version::Version;
use quorate_bundle::{
    Arch, BuildError, BuildRequest, Bundle, DebianRoot, FetchError, FetchRequest, KUBERNETES,
    NetworkRootError, Prebuilt, Progress, Toolchain, build, fetch, fetch_programs, list, show,
    verify, write_sources,
};
use quorate_plan::{Ensure, HostState, Plan, Step};

use crate::{
    cluster::ClusterFile,
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    show::{DIFFERENCES_MAX, bundle::Parts, counted, duration, size, table::Table},
    state::Directories,
    text_file,
};

/// Manage bundles: directories with the verified components of one Kubernetes version.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate bundle build --kubernetes 1.35.4   from Go modules; minutes the first time
  quorate bundle fetch --mirror https://mirror.example.org
  quorate bundle list
  quorate bundle verify                      every file against its hash")]
pub enum Command {
    /// Build the components from Go modules. Unchanged ones are not built again.
    Build(BuildArguments),
    /// Download and verify the components from a mirror of the official release. Existing correct files are kept.
    Fetch(FetchArguments),
    /// Compare every file with its hash.
    Verify(PathArguments),
    /// List bundles.
    List(ListArguments),
    /// Show what is in a bundle, with versions and sources.
    Show(PathArguments),
}

/// What to build.
#[derive(Debug, Args)]
pub struct BuildArguments {
    /// Kubernetes version.
    #[arg(long, value_name = "VERSION", default_value = "1.35.4")]
    kubernetes: Version,
    /// Download Kubernetes' own programs from this server, such as https://dl.k8s.io, and compile only the other components.
    #[arg(long, value_name = "URL")]
    mirror: Option<String>,
    /// The source directory, with a go.mod and go.sum in a subdirectory for each component. Default: `./bundle` if it has sources, otherwise the
    /// built-in ones.
    #[arg(long, value_name = "DIR")]
    sources: Option<PathBuf>,
    /// The hosts' CPU architecture: amd64 or arm64. Default: this machine's. Another one needs --out.
    #[arg(long, value_name = "ARCH", value_parser = processor)]
    arch: Option<Arch>,
    /// The Debian system from which the images of kube-proxy and Flannel get their tools. Default: Debian 12's packages, downloaded once.
    #[arg(long, value_name = "DIR")]
    debian_root: Option<PathBuf>,
    /// The directory to write. Default: the standard location.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Cache directory for finished components. Default: no cache.
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
    /// Build with the installed Go toolchain instead of the pinned one. The files then have other hashes.
    #[arg(long)]
    installed_toolchain: bool,
}

/// What to fetch.
#[derive(Debug, Args)]
pub struct FetchArguments {
    /// The base URL, which contains /release/vVERSION/bin/….
    #[arg(long, value_name = "URL")]
    mirror: String,
    /// The address of the image registry. Default: the mirror's server.
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// A PEM file with the certificate authorities to trust. Default: the system's.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Kubernetes version.
    #[arg(long, value_name = "VERSION", default_value = "1.35.4")]
    kubernetes: Version,
    /// The hosts' CPU architecture: amd64 or arm64. Default: this machine's.
    #[arg(long, value_name = "ARCH", value_parser = processor)]
    arch: Option<Arch>,
    /// The directory to write. Default: the standard location.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Parses a processor architecture. Accepts the names in Kubernetes releases and those of `uname -m`.
fn processor(name: &str) -> Result<Arch, String> {
    match name {
        "amd64" | "x86_64" => Ok(Arch::Amd64),
        "arm64" | "aarch64" => Ok(Arch::Arm64),
        _ => Err("expected amd64 or arm64".to_owned()),
    }
}

/// Which bundle.
#[derive(Debug, Args)]
pub struct PathArguments {
    /// The bundle's directory. Default: the standard location for --kubernetes.
    path: Option<PathBuf>,
    /// Kubernetes version.
    #[arg(long, value_name = "VERSION", default_value = "1.35.4")]
    kubernetes: Version,
}

/// Where to look.
#[derive(Debug, Args)]
pub struct ListArguments {
    /// The directory that contains bundles. Default: the standard location.
    path: Option<PathBuf>,
}

/// Runs the command.
///
/// # Errors
/// If the bundle cannot be created or read, or is incomplete.
pub async fn run(command: &Command, console: &mut Console) -> Result<(), Failure> {
    match command {
        Command::Build(arguments) => {
            Failure::unless_linux("`quorate bundle build`")?;
            run_build(arguments, console).await
        }
        Command::Fetch(arguments) => run_fetch(arguments, console).await,
        Command::Verify(arguments) => run_verify(&path(arguments)?, console),
        Command::List(arguments) => run_list(arguments, console),
        Command::Show(arguments) => {
            let bundle = open(&path(arguments)?)?;
            console.data(&show(&bundle))
        }
    }
}

fn path(arguments: &PathArguments) -> Result<PathBuf, Failure> {
    match &arguments.path {
        Some(path) => Ok(path.clone()),
        None => {
            let kubernetes = arguments.kubernetes.to_string();
            Ok(Directories::of_process()?.bundle(&kubernetes))
        }
    }
}

fn open(path: &Path) -> Result<Bundle, Failure> {
    Bundle::open(path).map_err(|error| Failure::from_error(Exit::Usage, &error))
}

async fn run_build(arguments: &BuildArguments, console: &mut Console) -> Result<(), Failure> {
    let out = match &arguments.out {
        Some(out) => out.clone(),
        None if arguments.arch.is_some() && arguments.arch != Arch::here() => {
            return Err(Failure::usage(
                "the standard location is for bundles with this machine's processor",
            )
            .hint("name another directory with --out"));
        }
        None => Directories::of_process()?.bundle(&arguments.kubernetes.to_string()),
    };
    let here = Path::new("bundle");
    let own;
    let sources = match &arguments.sources {
        Some(folder) => folder.as_path(),
        None if here.join("toolchain").exists() => here,
        None => {
            let doing = "could not write the components' sources to a temporary folder";
            let failed = |error| Failure::doing(Exit::Unexpected, doing, &error);
            own = tempfile::tempdir().map_err(failed)?;
            write_sources(own.path()).map_err(failed)?;
            own.path()
        }
    };
    let downloads = match &arguments.mirror {
        Some(mirror) => Some((mirror, download(mirror, arguments, console).await?)),
        None => None,
    };
    let tag = arguments.kubernetes.tag();
    let prebuilt = downloads.as_ref().map(|(origin, programs)| Prebuilt {
        component: KUBERNETES,
        version: &tag,
        origin,
        programs,
    });
    let downloads_folder;
    let root = match (&arguments.debian_root, &arguments.cache) {
        (Some(root), _) => DebianRoot::Given(root),
        (None, Some(cache)) => DebianRoot::DownloadedTo(cache),
        (None, None) => {
            downloads_folder = Directories::of_process()?.downloads();
            DebianRoot::DownloadedTo(&downloads_folder)
        }
    };
    let request = BuildRequest {
        kubernetes: arguments.kubernetes,
        arch: arguments.arch,
        sources,
        out: &out,
        cache: arguments.cache.as_deref(),
        root,
        toolchain: if arguments.installed_toolchain {
            Toolchain::Installed
        } else {
            Toolchain::Pinned
        },
        prebuilt: prebuilt.as_slice(),
    };
    let mut parts = Parts::new(console);
    let built = build(&request, &mut |progress: Progress| parts.show(&progress));
    parts.end();
    let report = built.map_err(|error| {
        let exit = match &error {
            BuildError::Minor(_)
            | BuildError::NoSources { .. }
            | BuildError::NoVersion { .. }
            | BuildError::OtherVersion { .. }
            | BuildError::Network(NetworkRootError::OtherArch { .. }) => Exit::Usage,
            _ => Exit::StepFailed,
        };
        Failure::from_error(exit, &error)
    })?;
    if let Some((_, programs)) = &downloads
        && let Err(error) = std::fs::remove_dir_all(programs)
    {
        console.warn(format!(
            "could not remove `{}`: {error}",
            programs.display()
        ));
    }
    console.say(format!(
        "{}: {}, {} in {}",
        console.paint_err().paint(Style::Bold, out.display()),
        counted(report.components.len(), "component"),
        size(report.size),
        duration(report.elapsed)
    ));
    console.line(report.id)
}

/// Returns the folder with Kubernetes' programs. A server that cannot be reached has its own exit code, after which `quickstart` compiles them.
async fn download(
    mirror: &str,
    arguments: &BuildArguments,
    console: &Console,
) -> Result<PathBuf, Failure> {
    let (kubernetes, arch) = (arguments.kubernetes, hosts_processor(arguments.arch)?);
    let folder = Directories::of_process()?
        .downloads()
        .join(format!("{kubernetes}-{arch}"));
    let mut parts = Parts::new(console);
    let fetched = fetch_programs(mirror, kubernetes, arch, &folder, &mut |progress| {
        parts.show(&progress)
    })
    .await;
    parts.end();
    fetched.map(|()| folder).map_err(|error| {
        let exit = match &error {
            FetchError::Url(_) | FetchError::Minor(_) => Exit::Usage,
            _ if error.is_unreachable() => Exit::Unknown,
            _ => Exit::StepFailed,
        };
        Failure::from_error(exit, &error)
    })
}

fn hosts_processor(named: Option<Arch>) -> Result<Arch, Failure> {
    named.or_else(Arch::here).ok_or_else(|| {
        Failure::usage("there are no components for this machine's processor")
            .hint("use --arch to set the processor of the hosts")
    })
}

async fn run_fetch(arguments: &FetchArguments, console: &mut Console) -> Result<(), Failure> {
    let out = match &arguments.out {
        Some(out) => out.clone(),
        None => Directories::of_process()?.bundle(&arguments.kubernetes.to_string()),
    };
    let arch = hosts_processor(arguments.arch)?;
    let ca = arguments.ca.as_deref();
    let text = ca.map(|path| text_file::read("the certificate authorities", path));
    let text = text.transpose()?;
    let request = FetchRequest {
        kubernetes: arguments.kubernetes,
        arch,
        mirror: &arguments.mirror,
        registry: arguments.registry.as_deref(),
        ca: ca.zip(text.as_deref()),
        out: &out,
    };
    let mut parts = Parts::new(console);
    let fetched = fetch(&request, &mut |progress: Progress| parts.show(&progress)).await;
    parts.end();
    let report =
        fetched.map_err(|error: FetchError| Failure::from_error(Exit::StepFailed, &error))?;
    console.say(format!(
        "{}: {}, {} in {}",
        console.paint_err().paint(Style::Bold, out.display()),
        counted(report.files.len(), "file"),
        size(report.size),
        duration(report.elapsed)
    ));
    console.line(report.id)
}

fn run_verify(path: &Path, console: &mut Console) -> Result<(), Failure> {
    let mut parts = Parts::new(console);
    let compared = verify(path, &mut |progress: Progress| parts.count(&progress));
    parts.end();
    let differences = compared.map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    for difference in &differences {
        console.line(difference)?;
    }
    let id = open(path)?.id();
    if differences.is_empty() {
        console.say(format!("`{}` is complete and unchanged", path.display()));
        return console.line(id);
    }
    Err(Failure::new(
        Exit::StepFailed,
        format!(
            "`{}` does not match its manifest: {}",
            path.display(),
            counted(differences.len(), "difference")
        ),
    )
    .hint("build or fetch it again: correct files are kept"))
}

fn run_list(arguments: &ListArguments, console: &mut Console) -> Result<(), Failure> {
    let parent = match &arguments.path {
        Some(path) => path.clone(),
        None => Directories::of_process()?.bundles(),
    };
    let found = match list(&parent) {
        Ok(found) => found,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Default::default(),
        Err(error) => {
            let doing = format!("could not list `{}`", parent.display());
            return Err(Failure::doing(Exit::Usage, doing, &error));
        }
    };
    if found.is_empty() {
        console.say(format!("There is no bundle in `{}`.", parent.display()));
        return Ok(());
    }
    let mut table = Table::new(["DIRECTORY", "KUBERNETES", "ORIGIN", "SIZE", "ID"]);
    for (dir, bundle) in found {
        let dir = dir.display().to_string();
        match bundle {
            Ok(summary) => table.row([
                dir,
                summary.kubernetes.to_string(),
                if summary.built {
                    "built by you"
                } else {
                    "fetched"
                }
                .to_owned(),
                size(summary.size),
                summary.id.to_string().chars().take(12).collect(),
            ]),
            Err(error) => {
                let first = error
                    .to_string()
                    .lines()
                    .next()
                    .unwrap_or_default()
                    .to_owned();
                table.row([dir, "-".into(), first, "-".into(), "-".into()]);
            }
        }
    }
    console.data(&table.text(console.columns()))
}

/// Compares the components with their manifest if the plan copies them to hosts. Each host would find a difference only after it was changed.
///
/// # Errors
/// When they differ.
pub(super) fn check_components(
    cluster: &ClusterFile,
    plan: &Plan,
    console: &Console,
) -> Result<(), Failure> {
    let is_copy = |step: &Step| matches!(step.ensure, Ensure::Host(HostState::Bundle(_)));
    if !plan.steps().any(is_copy) {
        return Ok(());
    }
    let path = cluster.bundle_path();
    let mut parts = Parts::new(console);
    let compared = verify(&path, &mut |progress| parts.count(&progress));
    parts.end();
    let differences = compared.map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    if differences.is_empty() {
        return Ok(());
    }
    let mut failure = Failure::usage(format!(
        "the components in `{}` do not match their manifest: nothing was changed",
        path.display()
    ));
    failure.causes = differences
        .iter()
        .take(DIFFERENCES_MAX)
        .map(ToString::to_string)
        .collect();
    Err(failure.hint(format!(
        "`quorate bundle verify {}` lists all differences; build or fetch the bundle again: correct files are kept",
        crate::show::path_word(&path)
    )))
}
