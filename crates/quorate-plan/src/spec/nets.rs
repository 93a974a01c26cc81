//! Networks in the cluster file: their form and size, and that none overlaps another one or contains a host.

use std::ops::Range;

use ipnet::Ipv6Net;

use super::{
    findings::Findings,
    hosts::Found,
    ipv6,
    network::{Net, NetError, unusable},
    raw::{self, At, CniKey},
};
use crate::primitives::{
    diagnostic::{Also, Code},
    families::is_ipv6,
};

/// Default network of local hosts. It is inside 10.0.0.0/8, and avoids the networks that Docker, libvirt, Flannel and kubeadm use.
const SUBNET: &str = "10.177.64.0/24";
/// Default network of pods, which Flannel's and kubeadm's own examples use too.
const PODS: &str = "10.244.0.0/16";
/// Default network of services, as in kubeadm.
const SERVICES: &str = "10.96.0.0/12";

/// A network, and its position in the file.
#[derive(Clone, Debug)]
pub(super) struct Placed {
    pub(super) net: Net,
    /// What to mark in a message: the value, or the group that it belongs to.
    pub(super) span: Range<usize>,
    /// Whether it is a default, and not written in the file.
    defaulted: bool,
    /// The IPv6 network that follows it.
    ipv6: Option<At<Ipv6Net>>,
}

impl Placed {
    /// Both networks, as kubeadm writes them.
    pub(super) fn text(&self) -> String {
        match &self.ipv6 {
            Some(ipv6) => format!("{},{}", self.net, ipv6.value),
            None => self.net.to_string(),
        }
    }
}

/// The cluster's networks.
pub(super) struct Nets {
    pub(super) pods: Placed,
    pub(super) services: Placed,
}

fn read(
    findings: &mut Findings<'_>,
    key: Option<&At<String>>,
    default: &str,
    group: Range<usize>,
) -> Option<Placed> {
    let Some(At { value, span }) = key else {
        return Some(Placed {
            net: Net::parse(default).expect("the default is a network"),
            span: group,
            defaulted: true,
            ipv6: None,
        });
    };
    let short: String = value.chars().take(60).collect();
    match Net::parse(value) {
        Ok(net) => {
            if let Some(why) = unusable(net.nth(0)) {
                findings
                    .report(
                        Code::UnusableAddress,
                        span.clone(),
                        format!("{net} cannot be used"),
                    )
                    .label = format!("it is {why}");
                return None;
            }
            Some(Placed {
                net,
                span: span.clone(),
                defaulted: false,
                ipv6: None,
            })
        }
        Err(NetError::Ipv6) => {
            findings
                .report(Code::Ipv6, span.clone(), "IPv6 is not supported here")
                .label = "expected an IPv4 network".into();
            None
        }
        Err(NetError::HostBits(net)) => {
            findings
                .report(
                    Code::HostBits,
                    span.clone(),
                    format!("`{short}` is an address inside a network"),
                )
                .label = format!("did you mean {net}?");
            None
        }
        Err(NetError::NotANetwork) => {
            findings
                .report(
                    Code::NotANetwork,
                    span.clone(),
                    format!("`{short}` is not a network"),
                )
                .label = format!("expected one such as {default}");
            None
        }
    }
}

/// Reads an IPv4 network, and the IPv6 network that may follow it.
fn of_both_families(
    findings: &mut Findings<'_>,
    key: Option<&At<Vec<At<String>>>>,
    default: &str,
    group: Range<usize>,
) -> Option<Placed> {
    let written = key.map_or(&[][..], |key| &key.value);
    let families = Vec::from_iter(written.iter().map(|one| is_ipv6(&one.value)));
    let (code, message, label) = match families[..] {
        [] | [false] => return read(findings, written.first(), default, group),
        [false, true] => {
            let first = read(findings, written.first(), default, group);
            let ipv6 = Some(ipv6::read(findings, &written[1])?);
            return Some(Placed { ipv6, ..first? });
        }
        [true] => (
            Code::Ipv6,
            "IPv6 alone is not supported",
            format!("for dual stack, write an IPv4 network such as {default} before it"),
        ),
        [true, false] => (
            Code::Ipv6,
            "IPv6 as the first family is not supported",
            "write the IPv4 network first".to_owned(),
        ),
        _ => (
            Code::NotANetwork,
            "there are several networks of one family",
            "expected an IPv4 network, and at most an IPv6 network after it".to_owned(),
        ),
    };
    findings.report(code, key?.span.clone(), message).label = label;
    None
}

/// The network of local hosts.
pub(super) fn subnet(
    findings: &mut Findings<'_>,
    key: Option<&At<String>>,
    group: Range<usize>,
) -> Option<Placed> {
    let subnet = read(findings, key, SUBNET, group)?;
    if subnet.net.bits() != 24 {
        findings
            .report(
                Code::SubnetSize,
                subnet.span.clone(),
                format!(
                    "the local hosts' network is a /24, this is a /{}",
                    subnet.net.bits()
                ),
            )
            .label = "expected prefix length 24".into();
        return None;
    }
    Some(subnet)
}

/// The sources that the hosts' firewalls admit. Reports a host that is not among them.
pub(super) fn of_hosts(
    findings: &mut Findings<'_>,
    key: Option<&At<Vec<At<String>>>>,
    everyone: &[&Found],
    cluster: Option<&Nets>,
) -> Vec<String> {
    let Some(key) = key.filter(|key| !key.value.is_empty()) else {
        return Vec::new();
    };
    let (of_ipv6, of_ipv4): (Vec<_>, _) =
        (key.value.iter().cloned()).partition(|one| is_ipv6(&one.value));
    if of_ipv6.is_empty() && cluster.is_some_and(|nets| nets.pods.ipv6.is_some()) {
        let what = "the firewalls would not admit the IPv6 traffic of pods";
        ipv6::lacks(findings, &key.span, what, "add the hosts' IPv6 network");
    }
    let of_ipv6 = Vec::from_iter(of_ipv6.into_iter().filter_map(|mut one| {
        if !one.value.contains('/') {
            one.value += "/128";
        }
        Some(ipv6::read(findings, &one)?.value.to_string())
    }));
    let of_ipv4 = At {
        value: of_ipv4,
        span: key.span.clone(),
    };
    let Some(nets) = listed(findings, &of_ipv4) else {
        return Vec::new();
    };
    if let Some(host) = everyone
        .iter()
        .find(|host| !nets.iter().any(|net| net.contains(host.address)))
    {
        findings
            .report(
                Code::OutsideSubnet,
                key.span.clone(),
                format!("the firewalls would not admit {}", host.name),
            )
            .label = format!("expected a network with {}", host.address);
    }
    let nets = nets.iter().map(ToString::to_string);
    nets.chain(of_ipv6).collect()
}

/// A list of networks and single addresses. `None`: one is invalid, which was reported.
pub(super) fn listed(findings: &mut Findings<'_>, key: &At<Vec<At<String>>>) -> Option<Vec<Net>> {
    let one = |text: &At<String>| {
        let address = Net::parse(&format!("{}/32", text.value)).ok();
        address.or_else(|| Some(read(findings, Some(text), "10.0.0.0/24", 0..0)?.net))
    };
    key.value.iter().map(one).collect()
}

/// The networks of pods and services. Reports a network that overlaps another one or contains a host.
pub(super) fn networks(
    findings: &mut Findings<'_>,
    network: &raw::Network,
    subnet: Option<&Placed>,
    everyone: &[&Found],
    file: &Range<usize>,
) -> Option<Nets> {
    let group = if network.span.is_empty() {
        file.clone()
    } else {
        network.span.clone()
    };
    let pods = of_both_families(findings, network.pods.as_ref(), PODS, group.clone());
    let services = of_both_families(findings, network.services.as_ref(), SERVICES, group);
    let known: Vec<(&str, &Placed)> = [
        ("hosts", subnet),
        ("services", services.as_ref()),
        ("pods", pods.as_ref()),
    ]
    .into_iter()
    .filter_map(|(name, net)| Some((name, net?)))
    .collect();
    for (i, (name, net)) in known.iter().enumerate() {
        for (other_name, other) in &known[..i] {
            if net.net.overlaps(other.net) {
                overlap(findings, (name, net), (other_name, other));
            }
        }
    }
    // Local hosts are inside their subnet, which was compared already.
    if subnet.is_none() {
        for (name, net) in [("pods", &pods), ("services", &services)] {
            let Some(net) = net else { continue };
            for host in everyone
                .iter()
                .filter(|host| net.net.contains(host.address))
            {
                let found = findings.report(
                    Code::Overlap,
                    host.address_span.clone(),
                    format!("the address of `{}` is in the network of {name}", host.name),
                );
                found.label = format!("{name}: {}", net.net);
                if !net.defaulted {
                    found.also.push(Also {
                        span: net.span.clone(),
                        label: format!("the network of {name}"),
                    });
                }
            }
        }
    }
    let (pods, services) = (pods?, services?);
    if !(12..=28).contains(&services.net.bits()) {
        size(findings, "services", &services, "12 to 28");
    }
    if !(8..=24).contains(&pods.net.bits()) {
        size(findings, "pods", &pods, "8 to 24");
    }
    // Another tool's cluster may have any combination that Kubernetes accepts.
    let is_installed = !matches!(network.cni.as_ref().map(|at| &at.value), Some(CniKey::None));
    if is_installed {
        ipv6::check(findings, pods.ipv6.as_ref(), services.ipv6.as_ref());
    }
    if let (true, None, Some(services)) = (is_installed, &pods.ipv6, &services.ipv6) {
        let what = "services have IPv6 addresses, and pods have none";
        ipv6::lacks(
            findings,
            &services.span,
            what,
            "add an IPv6 network to `pods`",
        );
    }
    Some(Nets { pods, services })
}

fn size(findings: &mut Findings<'_>, name: &str, net: &Placed, expected: &str) {
    findings
        .report(
            Code::NetworkSize,
            net.span.clone(),
            format!(
                "the network of {name} has an unsupported prefix length: /{}",
                net.net.bits()
            ),
        )
        .label = format!("expected {expected}");
}

fn overlap(findings: &mut Findings<'_>, a: (&str, &Placed), b: (&str, &Placed)) {
    // The mark is at the network that is written in the file, because that one has to change.
    let ((name, net), (other_name, other)) = if a.1.defaulted { (b, a) } else { (a, b) };
    let found = findings.report(
        Code::Overlap,
        net.span.clone(),
        format!(
            "the networks of {name} and {other_name} overlap: {} and {}",
            net.net, other.net
        ),
    );
    found.label = format!("{name}: {}", net.net);
    if other.defaulted {
        found
            .notes
            .push(format!("{} is the default for {other_name}", other.net));
    } else {
        found.also.push(Also {
            span: other.span.clone(),
            label: format!("{other_name}: {}", other.net),
        });
    }
}

/// Checks that the pod network has a /24 for every node.
pub(super) fn room_for_nodes(
    findings: &mut Findings<'_>,
    nets: Option<&Nets>,
    cni: Option<&CniKey>,
    nodes: usize,
) {
    let Some(Nets { pods, .. }) = nets else {
        return;
    };
    if let Some(pods) = &pods.ipv6 {
        ipv6::room_for_nodes(findings, pods, nodes);
    }
    // If users install their own pod network and the file has no address range for pods, the default does not apply: a converted cluster has other
    // addresses.
    let theirs = matches!(cni, Some(CniKey::None)) && pods.defaulted;
    if theirs || !(8..=24).contains(&pods.net.bits()) {
        return;
    }
    let room = 1_usize << (24 - pods.net.bits());
    if room < nodes {
        findings
            .report(
                Code::NetworkSize,
                pods.span.clone(),
                format!(
                    "{} has room for {room} nodes, the file has {nodes}",
                    pods.net
                ),
            )
            .label = "every node gets a /24 of it".into();
    }
}
