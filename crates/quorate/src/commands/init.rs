//! `quorate init`: writes a new cluster file with comments, and changes no existing file.

mod hosts;
mod terraform;

use std::{
    fs::OpenOptions,
    io::Write as _,
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use quorate_bundle::Bundle;
use quorate_plan::{ClusterName, Diagnostic, derived::unknown_version, spec};

use crate::{
    console::Console,
    exit::Exit,
    failure::Failure,
    show::{counted, path_word},
};

/// The Kubernetes version of a cluster with a bundle: the one that `quorate bundle` makes by default.
pub(super) const BUNDLED: &str = "1.35.4";

/// The Kubernetes version of a cluster with official components.
const OFFICIAL: &str = "1.36.8";

const NAME: &str = "demo";
const CONTROL_PLANE_NODES: u8 = 3;
const WORKERS: u8 = 1;

const NETWORK: &str = "\
network:
  cni: flannel               # or none, or { manifest: FILE }
  pods: 10.244.0.0/16
  services: 10.96.0.0/12
";

/// Write a commented cluster file to start from.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate init                                     three control-plane nodes on local hosts
  quorate init --name prod --provider ssh prod.yaml
  quorate init --name prod --endpoint api.example.org --shared-address 10.0.0.9 \\
    --control-plane-node 10.0.0.11,10.0.0.12,10.0.0.13 --worker 10.0.0.21 prod.yaml
  quorate init --name prod --provider terraform prod.yaml
  quorate init prod.yaml --from-terraform . --endpoint public --allow 203.0.113.7 --nodes nodes.json
  quorate init --control-plane-nodes 5 --workers 3 lab.yaml")]
pub struct Arguments {
    /// The file to write, or `-` for standard output.
    #[arg(value_name = "FILE", default_value = "cluster.yaml")]
    file: PathBuf,
    /// The cluster's name. Default: demo, or with --from-terraform the file's name.
    #[arg(long)]
    name: Option<ClusterName>,
    /// Number of control-plane nodes: 1, 3, 5 or 7.
    #[arg(
        id = "masters",
        long = "control-plane-nodes",
        alias = "masters",
        value_name = "N",
        default_value_t = CONTROL_PLANE_NODES
    )]
    control_plane_nodes: u8,
    /// Number of workers.
    #[arg(long, value_name = "N", default_value_t = WORKERS)]
    workers: u8,
    /// Where the hosts come from. Default: ssh with --control-plane-node, otherwise local.
    #[arg(long, value_enum)]
    provider: Option<ProviderChoice>,
    #[command(flatten)]
    hosts: hosts::HostArguments,
    /// Kubernetes version. Default: 1.36.8 with official components, that of `--bundle`, otherwise 1.35.4.
    #[arg(long, value_name = "VERSION")]
    kubernetes: Option<String>,
    /// The bundle with Kubernetes' components. Default: the standard location for local hosts, official components for others.
    #[arg(long, value_name = "DIR")]
    bundle: Option<PathBuf>,
    /// Overwrite an existing file.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    terraform: terraform::TerraformArguments,
}

/// Where the hosts come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ProviderChoice {
    /// Local hosts, created on this machine.
    Local,
    /// Existing hosts.
    Ssh,
    /// Machines that Quorate's Terraform modules create.
    Terraform,
}

/// Runs the command.
///
/// # Errors
/// If the arguments result in an invalid cluster file, or the file already exists.
pub fn run(arguments: &Arguments, console: &mut Console) -> Result<(), Failure> {
    if let Some(directory) = &arguments.terraform.from_terraform {
        return terraform::run(arguments, directory, console);
    }
    let shown = arguments.file.display();
    let counts = (arguments.control_plane_nodes, arguments.workers);
    let has_addresses = arguments.hosts.are_given();
    let provider = match (arguments.provider, has_addresses) {
        (None | Some(ProviderChoice::Ssh), true) => ProviderChoice::Ssh,
        (Some(_), true) => {
            return Err(
                Failure::usage("only existing hosts have addresses").hint("leave out --provider")
            );
        }
        (chosen, false) => chosen.unwrap_or(ProviderChoice::Local),
    };
    let checked = match provider {
        ProviderChoice::Terraform if counts != (CONTROL_PLANE_NODES, WORKERS) => {
            return Err(Failure::usage("with Terraform, the cluster file has no number of nodes")
                .hint("leave out --control-plane-nodes and --workers, and set the numbers in the Terraform configuration"));
        }
        // That file can only be parsed with Terraform's output. Its name and version are valid if they are for other hosts.
        ProviderChoice::Terraform => ProviderChoice::Ssh,
        other @ (ProviderChoice::Local | ProviderChoice::Ssh) => other,
    };
    let (spec, _) = spec::parse(&text(arguments, checked)?, &shown.to_string())
        .map_err(|found| invalid(&found))?;
    if let Some(version) = unknown_version::in_file(&spec) {
        return Err(Failure::usage(format!(
            "these options give no valid cluster file: Kubernetes {version} is not supported"
        )));
    }
    let text = text(arguments, provider)?;
    if arguments.file == Path::new("-") {
        return console.data(&text);
    }
    write(&arguments.file, &text, arguments.force)?;
    console.say(match provider {
        ProviderChoice::Local | ProviderChoice::Ssh => format!(
            "Wrote `{shown}`: {} and {}.",
            counted(spec.control_plane.len(), "control-plane node"),
            counted(spec.workers.len(), "worker")
        ),
        ProviderChoice::Terraform => format!(
            "Wrote `{shown}`. Hosts and endpoint come from the Terraform configuration in the same folder."
        ),
    });
    if provider == ProviderChoice::Ssh && !has_addresses {
        console.say("Replace the example addresses with those of your hosts.");
    }
    let next = match provider {
        ProviderChoice::Local => "plan",
        ProviderChoice::Ssh => "trust",
        ProviderChoice::Terraform => "infra plan",
    };
    console.say(format!(
        "Next: `quorate {next} -f {}`",
        path_word(&arguments.file)
    ));
    Ok(())
}

fn invalid(found: &[Diagnostic]) -> Failure {
    let first = found.first().map_or("", |one| one.message.as_str());
    Failure::usage(format!("these options give no valid cluster file: {first}"))
}

fn write(file: &Path, text: &str, force: bool) -> Result<(), Failure> {
    let mut options = OpenOptions::new();
    options.write(true);
    if force {
        options.create(true).truncate(true);
    } else {
        options.create_new(true);
    }
    let written = options
        .open(file)
        .and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| {
        let doing = format!("could not write `{}`", file.display());
        if error.kind() == std::io::ErrorKind::AlreadyExists {
            Failure::new(Exit::Usage, format!("`{}` exists already", file.display()))
                .hint("use another name, or --force to overwrite it")
        } else {
            Failure::doing(Exit::Usage, doing, &error)
        }
    })
}

fn text(arguments: &Arguments, provider: ProviderChoice) -> Result<String, Failure> {
    let Arguments {
        control_plane_nodes,
        workers,
        ..
    } = arguments;
    let name = arguments.name.as_ref().map_or(NAME, ClusterName::as_str);
    let is_official = provider != ProviderChoice::Local && arguments.bundle.is_none();
    let default = if is_official { OFFICIAL } else { BUNDLED };
    // The bundle may not be built yet. `plan` reports one that is missing or damaged.
    let of_bundle = || {
        let bundle = Bundle::open(arguments.bundle.as_ref()?).ok()?;
        Some(bundle.manifest().kubernetes.to_string())
    };
    let kubernetes = (arguments.kubernetes.clone())
        .or_else(of_bundle)
        .unwrap_or_else(|| default.to_owned());
    let mut out = format!(
        "\
# A Quorate cluster file. `quorate plan -f FILE` shows the changes; only `quorate apply` makes them.
# Every key: docs/reference/cluster-file.md, or `quorate schema` for your editor.
apiVersion: quorate/v1
name: {name}
kubernetes: {kubernetes}          # exact; docs/platforms.md has the supported versions

"
    );
    let schedulable = if *workers == 0 {
        ", schedulable: true"
    } else {
        ""
    };
    out += &match provider {
        ProviderChoice::Local => format!(
            "\
# The name of the API, in every certificate and kubeconfig. Local hosts find it in /etc/hosts.
endpoint:
  host: api.{name}.internal
  port: 6443
  balancer: {{ \"on\": controlPlane }}   # the control-plane nodes share an address, which survives the loss of any one

controlPlane: {{ count: {control_plane_nodes}{schedulable} }}     # 3 survive the loss of one, 5 of two
workers: {{ count: {workers} }}

{NETWORK}
# Real Debian hosts in namespaces on this machine, in a network of their own.
provider: {{ kind: local, subnet: 10.177.64.0/24 }}
"
        ),
        ProviderChoice::Ssh => arguments.hosts.text(name, *control_plane_nodes, *workers, NETWORK),
        ProviderChoice::Terraform => format!(
            "\
{NETWORK}
# Hosts and endpoint come from the output `quorate_cluster` of the Terraform configuration in `directory`.
# `user` logs in to the machines over SSH, and becomes root with sudo.
provider: {{ kind: terraform, directory: ., user: admin }}
"
        ),
    };
    if is_official {
        out += "
# Hosts install Kubernetes' own packages, and pull its images. Proxies, mirrors and air gaps: docs/offline.md.
components: { source: official }
";
    }
    out += "
# Each control-plane node keeps verified, encrypted backups. Add `s3: s3://BUCKET/PREFIX` for copies that outlive the nodes.
backups: { everyHours: 12, keep: 5 }

# Secrets are encrypted in etcd. `hardening: true` adds an audit log and other controls of the CIS benchmark.
encryption: true

# The nodes judge the control plane every minute. To hear from them, name files that contain URLs.
# monitoring: { heartbeatUrlFile: heartbeat.url, webhookUrlFile: webhook.url }
";
    if let Some(bundle) = &arguments.bundle {
        out += &format!("\ncomponents: {}\n", bundle_components(bundle)?);
    }
    Ok(out)
}

/// The value of `components` for a bundle.
fn bundle_components(bundle: &Path) -> Result<String, Failure> {
    // Paths in the cluster file are relative to its folder, which may differ from the working directory.
    let absolute = std::path::absolute(bundle).map_err(|error| {
        Failure::doing(
            Exit::Unexpected,
            "could not read the working directory",
            &error,
        )
    })?;
    let path = absolute.to_str().ok_or_else(|| {
        Failure::usage(format!(
            "the path `{}` is not valid UTF-8",
            absolute.display()
        ))
    })?;
    let quoted = serde_json::to_string(path).expect("a text is plain data");
    Ok(format!("{{ source: bundle, path: {quoted} }}"))
}
