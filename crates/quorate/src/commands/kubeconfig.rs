//! `quorate kubeconfig`: gets the administrator's kubeconfig from a control-plane node, or issues one for a user. It is a secret, so it is only written
//! to a file that only its owner can read, or to stdout on request.

mod rewrite;
pub(super) mod server;
mod user;

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use clap::{Args, Subcommand};
use quorate_base::{escape, file};
use quorate_kube::{Client, Kubeconfig, Request};
use quorate_providers::{Control, SshAccess, SshFailure};
use zeroize::Zeroizing;

use self::server::{AddressArgument, SESSION_MAX, Server};
use crate::{
    args::FileArgument,
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{self, Reach},
    show,
};

/// Path of the administrator's kubeconfig, as created by kubeadm.
const ADMIN: &str = "/etc/kubernetes/admin.conf";

/// Time limit for one host. Connecting alone may take ten seconds.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// Maximum size of a kubeconfig in bytes. Those of kubeadm have less than 10 KiB.
const BYTES_MAX: usize = 1 << 20;

/// Write the admin kubeconfig, or a short-lived one for a user, to a file that only you can read.
///
/// It points to the endpoint. If this machine reaches that under another name (`endpoint.operatorHost`), or at the load balancer's address as
/// with local hosts, it points there and sets `tls-server-name`. Quorate warns if the endpoint does not respond to this machine.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate kubeconfig -f demo.yaml           writes demo.kubeconfig
  kubectl --kubeconfig demo.kubeconfig get nodes
  quorate kubeconfig --user alice --group ops --valid-for 7d
  quorate kubeconfig --out - | kubectl --kubeconfig /dev/stdin get nodes
  quorate kubeconfig rewrite ~/.kube/config -f demo.yaml   point an existing one to the endpoint")]
#[command(args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    file: FileArgument,
    /// The file to write; `-` is stdout. Default: CLUSTER.kubeconfig, or CLUSTER-USER.kubeconfig.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Overwrite an existing file.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    user: user::UserArguments,
    #[command(flatten)]
    address: AddressArgument,
}

/// What else is done with kubeconfigs.
#[derive(Debug, Subcommand)]
enum Command {
    /// Point an existing kubeconfig to the cluster's endpoint. Only the server and its TLS name change: credentials, comments and other clusters stay.
    ///
    /// Changes an entry if its server is a control-plane node of this cluster and its certificate authority is the cluster's. An entry without an
    /// authority is matched by its server alone. Quorate reads the cluster's authority from the endpoint, or from the control-plane nodes over SSH.
    /// Exit code 3: an entry still has an old address of this cluster; the output names it.
    Rewrite(rewrite::Arguments),
}

/// Runs the command.
///
/// # Errors
/// If no control-plane node provides the kubeconfig, or it cannot be written.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    if let Some(Command::Rewrite(arguments)) = &arguments.command {
        return rewrite::run(arguments, console).await;
    }
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let given = arguments.address.endpoint_address.as_ref();
    let server = match given {
        Some(address) => Server::given(&cluster.spec, address),
        None => Server::for_this_machine(&cluster.spec),
    };
    let (name, user) = (&cluster.spec.name, arguments.user.user.as_deref());
    let (text, stem, description, next) = match user {
        None => {
            let text = fetch(&cluster, &server).await?;
            (text, name.to_string(), String::new(), "get nodes")
        }
        Some(user) => {
            let issued = user::issue((user, &arguments.user), &cluster, &server, console, reach);
            let user::Issued { text, description } = Box::pin(issued).await?;
            let stem = format!("{name}-{}", user::file_stem(user));
            (text, stem, format!(" {description}"), "auth can-i --list")
        }
    };
    // A given address may be meant for another machine.
    if given.is_none()
        && let Ok(config) = Kubeconfig::parse(&text, Path::new("."))
    {
        match server::responds(&config, SESSION_MAX).await {
            Ok(()) => warn_if_useless(&config, user.is_none(), &cluster, console).await,
            Err(error) => server::warn_unreachable(&cluster, &escape::chain(&error), console),
        }
    }
    let out = match &arguments.out {
        Some(out) if out.as_os_str() == "-" => return console.data(&text),
        Some(out) => out.clone(),
        None => format!("{stem}.kubeconfig").into(),
    };
    write(&out, &text, arguments.force)?;
    if let Some(warning) = crate::sudo::give_to_caller(&out) {
        console.warn(warning);
    }
    console.say(format!(
        "Wrote `{}`{description}. Next: `kubectl --kubeconfig {} {next}`",
        out.display(),
        show::path_word(&out)
    ));
    Ok(())
}

/// Warns if the API server rejects the credentials, or those of the administrator have lost their rights.
async fn warn_if_useless(
    config: &Kubeconfig,
    is_admin: bool,
    cluster: &ClusterFile,
    console: &mut Console,
) {
    let Ok(client) = Client::new(config, None) else {
        return;
    };
    // Every user may read `/api`, so audit logs get no denial.
    let path = if is_admin {
        "/api/v1/nodes?limit=1"
    } else {
        "/api"
    };
    let response = client.raw(Request::get(path), SESSION_MAX).await;
    match response.map(|response| response.status.as_u16()) {
        Ok(401) => console.warn(format!(
            "the API server rejects this certificate; {}",
            status_hint(cluster)
        )),
        Ok(403) if is_admin => console
            .warn("admin.conf has no rights in this cluster; see `quorate explain admin-revoked`"),
        Ok(_) | Err(_) => {}
    }
}

fn status_hint(cluster: &ClusterFile) -> String {
    format!(
        "`quorate status -f {}` shows the cluster's health",
        show::path_word(&cluster.path)
    )
}

/// Gets the administrator's kubeconfig, ready to use with this server.
///
/// # Errors
/// Like [`fetch`].
pub(super) async fn admin(cluster: &ClusterFile, server: &Server) -> Result<Kubeconfig, Failure> {
    let text = fetch(cluster, server).await?;
    Kubeconfig::parse(&text, cluster.path.parent().unwrap_or(&cluster.path))
        .map_err(|error| Failure::from_error(Exit::Unexpected, &error))
}

/// Gets the text of the administrator's kubeconfig, with this server.
///
/// # Errors
/// If no control-plane node provides it.
async fn fetch(cluster: &ClusterFile, server: &Server) -> Result<Zeroizing<String>, Failure> {
    let control = Control::new(cluster.directories.sockets());
    control
        .prepare()
        .map_err(|error| Failure::from_error(Exit::Unexpected, &error))?;
    let mut causes = Vec::new();
    for (node, machine) in &cluster.spec.control_plane {
        let access = reach::access(cluster, node, machine)?;
        match read(&control, &access).await {
            Ok(text) => return pointed(server, &text),
            Err(why) => causes.push(format!("{node}: {why}")),
        }
    }
    let mut failure = Failure::new(Exit::Unknown, "no control-plane node returned a kubeconfig");
    failure.causes = causes;
    let nodes = cluster.spec.control_plane.keys();
    failure.hints.extend(reach::refresh_hint(cluster, nodes));
    Err(failure.hint(status_hint(cluster)))
}

/// Reads the kubeconfig on one host.
async fn read(control: &Control, access: &SshAccess) -> Result<Zeroizing<String>, String> {
    let args = control
        .shell(access, &format!("exec cat {ADMIN}"))
        .map_err(|error| error.to_string())?;
    let child = tokio::process::Command::new(&control.program)
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .output();
    let output = match tokio::time::timeout(ANSWER_MAX, child).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => return Err(format!("could not start ssh: {error}")),
        Err(_) => return Err(format!("no answer within {} s", ANSWER_MAX.as_secs())),
    };
    let stdout = Zeroizing::new(output.stdout);
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        let code = output.status.code();
        let failure = SshFailure::of(code, &said, &access.user, &access.known_hosts);
        return Err(match failure.explained(control, access).await {
            SshFailure::Lost { detail } => detail,
            failure => failure.to_string(),
        });
    }
    if stdout.len() > BYTES_MAX {
        return Err(format!("{ADMIN} is longer than {BYTES_MAX} bytes"));
    }
    match str::from_utf8(&stdout) {
        Ok(text) => Ok(Zeroizing::new(text.to_owned())),
        Err(_) => Err(format!("{ADMIN} is not valid UTF-8")),
    }
}

/// Replaces the server in a kubeconfig of kubeadm.
fn pointed(server: &Server, text: &str) -> Result<Zeroizing<String>, Failure> {
    let unusable =
        |error| Failure::doing(Exit::Unexpected, format!("could not use {ADMIN}"), &error);
    let entries = quorate_kube::servers(text).map_err(unusable)?;
    let servers = entries.iter().filter_map(|entry| entry.server()).count();
    if (entries.len(), servers) != (1, 1) {
        return Err(Failure::new(
            Exit::Unexpected,
            format!("expected a kubeconfig with one server, found {servers} in {ADMIN}"),
        ));
    }
    let text = quorate_kube::replace_servers(text, |_, _| Some(server.url())).map_err(unusable)?;
    match &server.tls_name {
        Some(name) => quorate_kube::set_tls_server_name(&text, &[0], name).map_err(unusable),
        None => Ok(text),
    }
}

fn write(path: &Path, text: &str, force: bool) -> Result<(), Failure> {
    let write = if force { file::replace } else { file::create };
    write(path, text.as_bytes(), 0o600).map_err(|error| {
        if error.kind() == std::io::ErrorKind::AlreadyExists {
            Failure::usage(format!("`{}` exists already", path.display()))
                .hint("use another name with --out, or --force to overwrite it")
        } else {
            let doing = format!("could not write `{}`", path.display());
            Failure::doing(Exit::Usage, doing, &error)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    fn server(text: &str) -> Server {
        let (spec, _) = quorate_plan::spec::parse(text, "f").expect("a right file");
        Server::for_this_machine(&spec)
    }

    const ADMIN_CONF: &str = "\
apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: QQ==
    server: https://10.0.0.11:6443
  name: demo
";

    #[test]
    fn it_points_at_what_this_machine_reaches() {
        let local = server(
            "apiVersion: quorate/v1\nname: demo\ncontrolPlane: { count: 1 }\nprovider: { kind: local }\n",
        );
        let text = pointed(&local, ADMIN_CONF).expect("one server");
        assert!(
            text.contains(
                "    tls-server-name: api.demo.internal\n    server: https://10.177.64.201:6443\n"
            ),
            "{}",
            *text
        );
        let ssh = server(
            "apiVersion: quorate/v1\nname: demo\nendpoint: { host: api.example.org, balancer: { kind: external } }\n\
             controlPlane: { hosts: [{ name: a, address: 10.0.0.11 }] }\nprovider: { kind: ssh }\n",
        );
        let text = pointed(&ssh, ADMIN_CONF).expect("one server");
        assert!(
            text.contains("    server: https://api.example.org:6443\n  name"),
            "{}",
            *text
        );
        pointed(&ssh, "a: b\n").expect_err("no server");
    }

    #[test]
    fn only_its_owner_reads_it_and_nothing_is_overwritten_unasked() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("k");
        write(&path, "a", false).expect("new");
        write(&path, "b", false).expect_err("there");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).expect("ours");
        write(&path, "c", true).expect("forced");
        assert_eq!(std::fs::read_to_string(&path).expect("there"), "c");
        let mode = std::fs::metadata(&path)
            .expect("there")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
