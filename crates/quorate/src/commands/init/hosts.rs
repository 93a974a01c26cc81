//! The part of a new cluster file that names existing hosts and their endpoint. Start at [`HostArguments::text`].

use std::net::Ipv4Addr;

use clap::{ArgGroup, Args};
use quorate_infra::adoption::Host;
use quorate_plan::primitives::name::NameError;

/// Existing hosts.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("api").multiple(true).args(["endpoint", "shared_address", "from_terraform"]))]
#[command(group = ArgGroup::new("existing").multiple(true).args(["control_plane_node", "from_terraform"]))]
pub(super) struct HostArguments {
    /// A host for a control-plane node. Repeat it, or separate hosts by commas. Default names: cp-1, cp-2, … With --from-terraform: selects and names the existing machine.
    #[arg(long, value_name = "[NAME=]ADDRESS", value_parser = host, value_delimiter = ',', requires = "api", conflicts_with_all = ["masters", "workers"])]
    pub(super) control_plane_node: Vec<Host>,
    /// A host for a worker, in the same way. Default names: w-1, w-2, …
    #[arg(long, value_name = "[NAME=]ADDRESS", value_parser = host, value_delimiter = ',', requires = "existing", conflicts_with_all = ["masters", "workers"])]
    pub(super) worker: Vec<Host>,
    /// The stable name of the API. It has to point to --shared-address, or else to your load balancer. Default: the shared address. With --from-terraform: `public` or `internal`.
    #[arg(long, value_name = "NAME[:PORT]", value_parser = endpoint, requires = "existing", conflicts_with_all = ["masters", "workers"])]
    pub(super) endpoint: Option<(String, u16)>,
    /// An unused address in the control-plane nodes' network, which they share instead of having a load balancer.
    #[arg(long, value_name = "ADDRESS", requires = "control_plane_node", conflicts_with_all = ["masters", "workers"])]
    shared_address: Option<Ipv4Addr>,
    /// The SSH user. Default: root, or with --from-terraform the user of each image. Others become root with sudo.
    #[arg(long, value_name = "USER", requires = "existing", conflicts_with_all = ["masters", "workers"])]
    pub(super) user: Option<String>,
}

const PORT: u16 = 6443;

fn host(text: &str) -> Result<Host, String> {
    let (name, address) = text
        .split_once('=')
        .map_or((None, text), |(name, address)| (Some(name), address));
    let name = name
        .map(|name| name.trim().parse())
        .transpose()
        .map_err(|error: NameError| error.to_string())?;
    let address = address
        .trim()
        .parse()
        .map_err(|_| "expected an IPv4 address, as in `10.0.0.11` or `cp-1=10.0.0.11`")?;
    Ok((name, address))
}

/// Also takes the URL of a kubeconfig. The cluster file's parser checks the name.
fn endpoint(text: &str) -> Result<(String, u16), &'static str> {
    let text = text
        .trim_start_matches("https://")
        .trim_end_matches('/')
        .to_lowercase();
    match text.split_once(':') {
        Some((name, port)) => Ok((
            name.to_owned(),
            port.parse()
                .map_err(|_| "expected a name, and a port from 1 to 65535")?,
        )),
        None => Ok((text, PORT)),
    }
}

/// A YAML scalar for any text.
pub(super) fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        && text != "null";
    match is_plain {
        true => text.to_owned(),
        false => serde_json::Value::from(text).to_string(),
    }
}

fn list(prefix: &str, hosts: &[Host]) -> String {
    let line = |(number, (name, address)): (u32, &Host)| {
        let name = name.as_ref().map_or_else(
            || format!("{prefix}-{number}"),
            |name| scalar(name.as_str()),
        );
        format!("  - {{ name: {name}, address: {address} }}\n")
    };
    (1..).zip(hosts).map(line).collect()
}

impl HostArguments {
    pub(super) fn are_given(&self) -> bool {
        !self.control_plane_node.is_empty()
    }

    /// Without hosts on the command line, the text has these numbers of examples. `network` is that section of the file.
    pub(super) fn text(
        &self,
        name: &str,
        control_plane_nodes: u8,
        workers: u8,
        network: &str,
    ) -> String {
        let examples = |first: u8, count: u8| {
            let address =
                |at| Ipv4Addr::from_bits(Ipv4Addr::new(192, 0, 2, first).to_bits() + u32::from(at));
            (0..count).map(|at| (None, address(at))).collect()
        };
        let examples = Self {
            control_plane_node: examples(11, control_plane_nodes),
            worker: examples(101, workers),
            endpoint: Some((format!("api.{name}.example.org"), PORT)),
            shared_address: Some(Ipv4Addr::new(192, 0, 2, 9)),
            user: None,
        };
        let hosts = if self.are_given() { self } else { &examples };
        let shared = hosts
            .shared_address
            .map(|address| (address.to_string(), PORT));
        let (host, port) = hosts
            .endpoint
            .clone()
            .or(shared)
            .expect("the parser requires one of them");
        let balancer = match hosts.shared_address {
            Some(address) => format!(
                "\
  # An unused address in the control-plane nodes' network. It moves to another node when its holder fails.
  # Most clouds do not let an address move: use their TCP load balancer there, with {{ kind: external }}.
  balancer: {{ \"on\": controlPlane, address: {address} }}"
            ),
            None => "# Your load balancer, which forwards to port 6443 of the control-plane nodes, and checks their /readyz.\n  balancer: { kind: external }".to_owned(),
        };
        let workers = match hosts.worker.as_slice() {
            [] => {
                "  schedulable: true          # they also run your pods\nworkers: { hosts: [] }\n"
                    .to_owned()
            }
            some => format!("workers:\n  hosts:\n{}", list("w", some)),
        };
        format!(
            "\
# The name of the API, in every certificate and kubeconfig, for as long as the cluster lives: a DNS name that you own,
# pointing to the address below. It has to resolve before you apply; `hostsFile: managed` writes it into /etc/hosts instead.
endpoint:
  host: {}
  port: {port}
  {balancer}

# Use the addresses at which the hosts reach each other. 3 control-plane nodes survive the loss of one, 5 of two.
controlPlane:
  hosts:
{}{workers}
{network}
# SSH access to the hosts; each host may override it with the same keys.
provider: {{ kind: ssh, user: {}, port: 22 }}
",
            scalar(&host),
            list("cp", &hosts.control_plane_node),
            scalar(hosts.user.as_deref().unwrap_or("root"))
        )
    }
}
