//! The port matrix: who may connect to whom, on which port, and why. Everything else is closed.
//!
//! Start at [`OPENINGS`]. The rules of the Terraform modules (`ports.json`) and the page `docs/reference/ports.md` are generated from it. The
//! preflight checks use it to find ports that are in use on a host.

use std::{fmt, net::SocketAddr};

use serde::{Deserialize, Serialize};

use crate::spec::{Cni, Role, Spec};

/// The port of a load balancer on a control-plane node. kube-apiserver uses its own port on every address of the host.
pub const BALANCER_ON_CONTROL_PLANE: u16 = 7443;

/// The port on which a control-plane node receives the copy of a scheduled backup. It has no row of its own, because the cluster works without it.
pub const BACKUP_COPY: u16 = 2382;

/// The ports at which etcd, the controller manager and the scheduler serve metrics on the loopback address.
pub const CONTROL_PLANE_METRICS: [(&str, u16); 3] = [
    ("etcd", 2381),
    ("kube-controller-manager", 10257),
    ("kube-scheduler", 10259),
];

/// The same for kube-proxy.
const PROXY_METRICS: u16 = 10249;

/// The ports with metrics on a node.
pub fn of_metrics(spec: &Spec, node: &crate::NodeName) -> std::collections::BTreeSet<u16> {
    let is_control_plane = spec.control_plane.contains_key(node);
    let has_proxy =
        !spec.network.without_kube_proxy && (is_control_plane || spec.workers.contains_key(node));
    let own = CONTROL_PLANE_METRICS
        .into_iter()
        .filter(|_| is_control_plane);
    own.map(|(_, port)| port)
        .chain(has_proxy.then_some(PROXY_METRICS))
        .collect()
}

/// A group of machines or clients at one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Party {
    /// The load balancer behind the endpoint's name.
    Balancer,
    /// Control-plane nodes.
    ControlPlane,
    /// Workers.
    Worker,
    /// Control-plane nodes and workers.
    Node,
    /// Clients outside the cluster that may use the API.
    ApiClients,
    /// Clients outside the cluster that may connect by SSH.
    Operators,
    /// Clients outside the cluster that may use services of type NodePort.
    NodePortClients,
    /// Any address.
    Anywhere,
}

impl Party {
    /// Its name in the Terraform modules: `api_clients`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Balancer => "balancer",
            Self::ControlPlane => "master",
            Self::Worker => "worker",
            Self::Node => "node",
            Self::ApiClients => "api_clients",
            Self::Operators => "operators",
            Self::NodePortClients => "node_port_clients",
            Self::Anywhere => "anywhere",
        }
    }

    /// Whether it includes machines with that role.
    pub fn includes(self, role: Role) -> bool {
        match self {
            Self::Balancer => role == Role::Balancer,
            Self::ControlPlane => role == Role::ControlPlane,
            Self::Worker => role == Role::Worker,
            Self::Node => role == Role::ControlPlane || role == Role::Worker,
            Self::ApiClients | Self::Operators | Self::NodePortClients | Self::Anywhere => false,
        }
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The protocol above IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// IP protocol 112. It has no ports, so they are 0 here.
    Vrrp,
    /// IP protocol 4, without ports too.
    IpInIp,
}

impl Protocol {
    /// `tcp`, `udp`, or the number of another protocol, as security groups name them.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Vrrp => "112",
            Self::IpInIp => "4",
        }
    }

    /// `TCP 2380`, or `VRRP`.
    pub fn with(self, port: u16) -> String {
        match self {
            Self::Tcp => format!("TCP {port}"),
            Self::Udp => format!("UDP {port}"),
            Self::Vrrp => "VRRP".to_owned(),
            Self::IpInIp => "IP in IP".to_owned(),
        }
    }

    fn has_ports(self) -> bool {
        matches!(self, Self::Tcp | Self::Udp)
    }
}

/// A feature that a row depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Feature {
    /// An internet-facing load balancer.
    Public,
    /// metrics-server.
    MetricsServer,
    /// The VXLAN of Flannel or Cilium.
    Vxlan,
    /// Cilium.
    Cilium,
    /// Calico.
    Calico,
    /// A pod network that speaks BGP.
    Bgp,
    /// A pod network that uses IP in IP.
    IpInIp,
    /// A pod network inside WireGuard.
    Wireguard,
    /// Package mirrors without TLS.
    HttpPackages,
    /// Load balancers on the control-plane nodes, behind a shared address.
    SharedAddress,
}

impl Feature {
    /// Its name in the Terraform modules: `metrics_server`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::MetricsServer => "metrics_server",
            Self::Vxlan => "vxlan",
            Self::Cilium => "cilium",
            Self::Calico => "calico",
            Self::Bgp => "bgp",
            Self::IpInIp => "ip_in_ip",
            Self::Wireguard => "wireguard",
            Self::HttpPackages => "http_packages",
            Self::SharedAddress => "shared_address",
        }
    }
}

/// A row of the matrix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opening {
    /// Its unique name. Terraform's rules have the same names.
    pub name: &'static str,
    /// Who may connect.
    pub from: &'static [Party],
    /// To whom.
    pub to: Party,
    /// The protocol.
    pub protocol: Protocol,
    /// The first port.
    pub first: u16,
    /// The last port. It equals `first` if there is only one.
    pub last: u16,
    /// The feature that the row depends on. `None`: the row always applies.
    pub when: Option<Feature>,
    /// The process of the cluster that listens there and cannot use another port. `None`: the kernel listens, or a program that does not belong to
    /// the cluster.
    pub listener: Option<&'static str>,
    /// Why.
    pub why: &'static str,
}

/// A port that is closed for everything outside the cluster. The process there listens on the loopback address, or is meant to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loopback {
    /// Its name, unique.
    pub name: &'static str,
    /// The machines that use it.
    pub on: Party,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The port.
    pub port: u16,
    /// Like in [`Opening`]. kube-proxy also works without its two ports.
    pub listener: Option<&'static str>,
}

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

// One row per line keeps the table readable.
macro_rules! openings {
    ($($name:literal: $($from:ident),+ => $to:ident, $protocol:ident $first:literal..=$last:literal $(, with $when:ident)? $(, by $listener:literal)?, $why:literal;)+) => {
        /// All allowed connections.
        pub const OPENINGS: &[Opening] = &[$(Opening {
            name: $name,
            from: &[$(Party::$from),+],
            to: Party::$to,
            protocol: Protocol::$protocol,
            first: $first,
            last: $last,
            when: optional!($(Feature::$when)?),
            listener: optional!($($listener)?),
            why: $why,
        },)+];
    };
}

macro_rules! loopback {
    ($($name:literal: $on:ident, $protocol:ident $port:literal $(, by $listener:literal)?;)+) => {
        /// Ports that no client outside the cluster may reach.
        pub const LOOPBACK: &[Loopback] = &[$(Loopback {
            name: $name,
            on: Party::$on,
            protocol: Protocol::$protocol,
            port: $port,
            listener: optional!($($listener)?),
        },)+];
    };
}

openings! {
    "endpoint": Node, ApiClients => Balancer, Tcp 6443..=6443, "the API, at the endpoint's name";
    "endpoint-outside": Node => Anywhere, Tcp 6443..=6443, with Public, "nodes also reach an internet-facing load balancer at its public addresses";
    "shared-address": Node, ApiClients => ControlPlane, Tcp 6443..=6443, with SharedAddress, "the API, at the shared address of the control-plane nodes; the node that holds it redirects to 7443";
    "shared-address-balancer": Node, ApiClients => ControlPlane, Tcp 7443..=7443, with SharedAddress, "the load balancer on a control-plane node, as that node's packet filter sees it";
    "vrrp": ControlPlane => ControlPlane, Vrrp 0..=0, with SharedAddress, "keepalived: the node with the shared address announces itself to the other control-plane nodes";
    "apiserver-balanced": Balancer => ControlPlane, Tcp 6443..=6443, by "kube-apiserver", "traffic and health checks of the load balancer";
    "apiserver": Node => ControlPlane, Tcp 6443..=6443, by "kube-apiserver", "pods and hosts that use the service `kubernetes`, whose endpoints are the control-plane nodes; these also check each other's API servers";
    "etcd-client": ControlPlane => ControlPlane, Tcp 2379..=2379, by "etcd", "control-plane nodes check each other's etcd members";
    "etcd-peer": ControlPlane => ControlPlane, Tcp 2380..=2380, by "etcd", "etcd peer traffic";
    "kubelet": ControlPlane => Node, Tcp 10250..=10250, by "kubelet", "API server to kubelet: logs, exec, metrics";
    "kubelet-metrics": Worker => Node, Tcp 10250..=10250, with MetricsServer, by "kubelet", "metrics-server, wherever it runs";
    "vxlan": Node => Node, Udp 8472..=8472, with Vxlan, "Flannel; unauthenticated: hosts that can send here can inject pod traffic";
    "cilium-health": Node => Node, Tcp 4240..=4240, with Cilium, "the agents of Cilium check each other";
    "cilium-hubble": Node => Node, Tcp 4244..=4244, with Cilium, "Hubble Relay reads flows from the agents";
    "calico-vxlan": Node => Node, Udp 4789..=4789, with Calico, "Calico with VXLAN";
    "calico-typha": Node => Node, Tcp 5473..=5473, with Calico, "the agents of Calico connect to Typha";
    "bgp": Node => Node, Tcp 179..=179, with Bgp, "a pod network that speaks BGP";
    "ip-in-ip": Node => Node, IpInIp 0..=0, with IpInIp, "the default of Calico; unauthenticated, like VXLAN";
    "wireguard": Node => Node, Udp 51820..=51820, with Wireguard, "a pod network inside WireGuard";
    "nodes-tcp-low": Node => Node, Tcp 1..=21, "node-to-node traffic, as Kubernetes expects: node ports, kubelets, pods in the host's network; SSH and etcd stay closed";
    "nodes-tcp": Node => Node, Tcp 23..=2378, "as above";
    "nodes-tcp-high": Node => Node, Tcp 2381..=65535, "as above";
    "nodes-udp": Node => Node, Udp 1..=65535, "as above";
    "ssh": Operators => Node, Tcp 22..=22, "operators";
    "node-ports-tcp": NodePortClients => Worker, Tcp 30000..=32767, "services of type NodePort";
    "node-ports-udp": NodePortClients => Worker, Udp 30000..=32767, "services of type NodePort";
    "out-https": Node => Anywhere, Tcp 443..=443, "registries, packages";
    "out-http": Node => Anywhere, Tcp 80..=80, with HttpPackages, "package mirrors without TLS, as Debian's default; packages are signed";
    "out-dns-tcp": Node => Anywhere, Tcp 53..=53, "resolvers other than the VPC's own";
    "out-dns-udp": Node => Anywhere, Udp 53..=53, "resolvers other than the VPC's own";
    "out-ntp": Node => Anywhere, Udp 123..=123, "time servers other than AWS's own";
}

loopback! {
    "etcd-metrics": ControlPlane, Tcp 2381, by "etcd";
    "kubelet-health": Node, Tcp 10248, by "kubelet";
    "kube-proxy-metrics": Node, Tcp 10249;
    "kube-proxy-health": Node, Tcp 10256;
    "controller-manager": ControlPlane, Tcp 10257, by "kube-controller-manager";
    "scheduler": ControlPlane, Tcp 10259, by "kube-scheduler";
}

impl Opening {
    /// `6443`, or `30000–32767`. Empty for a protocol without ports.
    pub fn ports(&self) -> String {
        if !self.protocol.has_ports() {
            return String::new();
        }
        match self.first == self.last {
            true => self.first.to_string(),
            false => format!("{}–{}", self.first, self.last),
        }
    }
}

/// TCP ports that a control-plane node or worker needs for itself, sorted, each with the process that listens there. The port of a load balancer is
/// the one of the endpoint in the cluster file.
pub fn needed(role: Role) -> Vec<(u16, &'static str)> {
    let open = OPENINGS
        .iter()
        .filter(|row| row.to.includes(role) && row.protocol == Protocol::Tcp)
        .filter_map(|row| Some((row.first, row.listener?)));
    let inside = LOOPBACK
        .iter()
        .filter(|row| row.on.includes(role) && row.protocol == Protocol::Tcp)
        .filter_map(|row| Some((row.port, row.listener?)));
    let mut all: Vec<_> = open.chain(inside).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// The connections that a machine of one role may open to a machine of another role, in a cluster with `features`.
pub fn between(
    from: Role,
    to: Role,
    features: &[Feature],
) -> impl Iterator<Item = &'static Opening> {
    OPENINGS.iter().filter(move |row| {
        row.from.iter().any(|party| party.includes(from))
            && row.to.includes(to)
            && row.when.is_none_or(|feature| features.contains(&feature))
    })
}

/// The ports without which this cluster does not work, from a machine of one role to one of another.
pub fn essential(spec: &Spec, from: Role, to: Role) -> impl Iterator<Item = (Protocol, u16)> {
    let is_used = |row: &&Opening| match row.when {
        Some(Feature::Vxlan) => spec.network.cni == Cni::Flannel,
        // Its other rows are about the shared address, not that of the machine.
        Some(Feature::SharedAddress) => {
            spec.shared_address().is_some() && row.protocol == Protocol::Vrrp
        }
        _ => row.first == row.last,
    };
    let rows = between(from, to, &[Feature::Vxlan, Feature::SharedAddress]).filter(is_used);
    rows.map(move |row| {
        (
            row.protocol,
            if to == Role::Balancer {
                spec.endpoint.port
            } else {
                row.first
            },
        )
    })
}

/// A test of one port of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Probe {
    /// The protocol.
    pub protocol: Protocol,
    /// The host's address, and the port.
    pub to: SocketAddr,
}

/// `ports.json` of the Terraform modules: one line for each row.
pub fn terraform() -> String {
    use serde_json::to_string as json;
    let text = |text: &str| json(text).expect("a text is JSON");
    // In a cloud's network no address can move between hosts.
    let rows = OPENINGS
        .iter()
        .filter(|row| row.when != Some(Feature::SharedAddress));
    let rules = rows.map(|row| {
        let from: Vec<String> = row.from.iter().map(|party| text(party.name())).collect();
        let when = row.when.map_or_else(String::new, |feature| {
            format!("\"when\": {}, ", text(feature.name()))
        });
        // AWS drops the ports of other protocols, and every later plan would show that as a change.
        let port = |port: u16| json(&row.protocol.has_ports().then_some(port)).expect("a number is JSON");
        format!(
            "    {{ \"name\": {}, \"from\": [{}], \"to\": {}, \"protocol\": {}, \"first\": {}, \"last\": {}, {when}\"why\": {} }}",
            text(row.name),
            from.join(", "),
            text(row.to.name()),
            text(row.protocol.name()),
            port(row.first),
            port(row.last),
            text(row.why)
        )
    });
    let loopback = LOOPBACK.iter().map(|row| {
        format!(
            "    {{ \"name\": {}, \"on\": {}, \"protocol\": {}, \"port\": {} }}",
            text(row.name),
            text(row.on.name()),
            text(row.protocol.name()),
            row.port
        )
    });
    let lines = |rows: Vec<String>| rows.join(",\n");
    format!(
        "{{\n  \"version\": 1,\n  \"rules\": [\n{}\n  ],\n  \"loopback\": [\n{}\n  ]\n}}\n",
        lines(rules.collect()),
        lines(loopback.collect())
    )
}
