//! Creates `docs/reference/ports.md` from the port matrix.

use std::fmt::Write as _;

use quorate_plan::spec::ports::{Feature, LOOPBACK, OPENINGS, Party, Protocol};

/// The text of the page.
pub fn reference() -> String {
    let mut out = String::from(
        "# Ports\n\nThe table lists the connections that a cluster needs. You can block all others. On AWS they are blocked: the security groups of \
         the [Terraform modules](../guide/aws.md) are generated from this table. On existing hosts, Quorate opens ports only with [`network.openPortsFor`](hosts.md#firewalls).\n\n\
         | to | port | from | only with | why |\n|---|---|---|---|---|\n",
    );
    for row in OPENINGS {
        let from: Vec<&str> = row.from.iter().map(|party| words(*party)).collect();
        writeln!(
            out,
            "| {} | {} | {} | {} | {} |",
            words(row.to),
            match row.protocol {
                Protocol::Tcp | Protocol::Udp => format!("{}/{}", row.ports(), row.protocol.name()),
                Protocol::Vrrp => "IP protocol 112 (VRRP)".to_owned(),
                Protocol::IpInIp => "IP protocol 4".to_owned(),
            },
            from.join(", "),
            row.when.map_or("", only_with),
            row.why
        )
        .expect("a String takes everything");
    }
    out.push_str(
        "\nThe rows from all nodes to all nodes overlap with narrower rows. For a minimal firewall, use the narrower rows: they list the ports that \
         the cluster itself requires. Control-plane nodes also [copy scheduled backups](backup.md#copies) to each other's port 2382/tcp, if it is open.\n\n\
         A host firewall must also allow the pod network wherever this table lists all nodes, because pods connect to their own node from their pod \
         address. It must forward packets from and to the pod network as well.\n\n\
         Local hosts have the same rules between each other, so tests with them include these rules.\n\n\
         ## Closed to clients outside the cluster\n\nThese services listen on the loopback address.\n\n| on | port | what |\n|---|---|---|\n",
    );
    for row in LOOPBACK {
        writeln!(
            out,
            "| {} | {}/{} | {} |",
            words(row.on),
            row.port,
            row.protocol.name(),
            row.name
        )
        .expect("a String takes everything");
    }
    out
}

fn words(party: Party) -> &'static str {
    match party {
        Party::Balancer => "load balancer",
        Party::ControlPlane => "control-plane nodes",
        Party::Worker => "workers",
        Party::Node => "all nodes",
        Party::ApiClients => "allowed API clients",
        Party::Operators => "allowed operators",
        Party::NodePortClients => "allowed NodePort clients",
        Party::Anywhere => "anywhere",
    }
}

fn only_with(feature: Feature) -> &'static str {
    match feature {
        Feature::Public => "a public load balancer",
        Feature::MetricsServer => "metrics-server",
        Feature::Vxlan => "Flannel or Cilium",
        Feature::Cilium => "Cilium",
        Feature::Calico => "Calico",
        Feature::Bgp => "BGP",
        Feature::IpInIp => "IP in IP",
        Feature::Wireguard => "WireGuard",
        Feature::HttpPackages => "package mirrors without TLS",
        Feature::SharedAddress => "`balancer.on: controlPlane`",
    }
}
