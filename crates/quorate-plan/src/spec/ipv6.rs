//! The IPv6 networks of a dual-stack cluster in the cluster file. Each one follows an IPv4 network.

use std::ops::{Range, RangeInclusive};

use ipnet::Ipv6Net;

use super::{findings::Findings, raw::At};
use crate::primitives::diagnostic::{Also, Code};

/// Each node gets a /64, and the controller manager divides a network into at most 2^16 parts.
const PODS_BITS: RangeInclusive<u8> = 48..=64;

/// kubeadm allows at most 2^20 addresses, and needs ten.
const SERVICES_BITS: RangeInclusive<u8> = 108..=124;

/// Parses a network that hosts or pods can use. `None`: it is invalid, which was reported.
pub(super) fn read(findings: &mut Findings<'_>, written: &At<String>) -> Option<At<Ipv6Net>> {
    let (span, short) = (
        written.span.clone(),
        String::from_iter(written.value.chars().take(60)),
    );
    let (code, message, label) = match written.value.parse::<Ipv6Net>() {
        Err(_) => (
            Code::NotANetwork,
            format!("`{short}` is not a network"),
            "expected one such as fd00:10:244::/56".to_owned(),
        ),
        Ok(net) if net != net.trunc() => (
            Code::HostBits,
            format!("`{short}` is an address inside a network"),
            format!("did you mean {}?", net.trunc()),
        ),
        // Global addresses are in 2000::/3, and unique local ones in fc00::/7.
        Ok(net) if net.addr().segments()[0] >> 13 != 1 && !net.addr().is_unique_local() => (
            Code::UnusableAddress,
            format!("{net} cannot be used"),
            "expected global addresses, or unique local ones (fd00::/8)".to_owned(),
        ),
        Ok(net) => return Some(At { value: net, span }),
    };
    findings.report(code, span, message).label = label;
    None
}

/// Reports networks that kubeadm rejects, or that cannot work together.
pub(super) fn check(
    findings: &mut Findings<'_>,
    pods: Option<&At<Ipv6Net>>,
    services: Option<&At<Ipv6Net>>,
) {
    for (name, net, bits) in [
        ("pods", pods, PODS_BITS),
        ("services", services, SERVICES_BITS),
    ] {
        let Some(At { value, span }) = net.filter(|net| !bits.contains(&net.value.prefix_len()))
        else {
            continue;
        };
        let message = format!(
            "the IPv6 network of {name} has an unsupported prefix length: /{}",
            value.prefix_len()
        );
        findings
            .report(Code::NetworkSize, span.clone(), message)
            .label = format!("expected {} to {}", bits.start(), bits.end());
    }
    if let (Some(pods), Some(services)) = (pods, services)
        && (pods.value.contains(&services.value) || services.value.contains(&pods.value))
    {
        let message = format!(
            "the networks of pods and services overlap: {} and {}",
            pods.value, services.value
        );
        let found = findings.report(Code::Overlap, pods.span.clone(), message);
        found.label = format!("pods: {}", pods.value);
        found.also.push(Also {
            span: services.span.clone(),
            label: format!("services: {}", services.value),
        });
    }
}

/// Checks that the pod network has a /64 for every node.
pub(super) fn room_for_nodes(findings: &mut Findings<'_>, pods: &At<Ipv6Net>, nodes: usize) {
    if !PODS_BITS.contains(&pods.value.prefix_len()) {
        return;
    }
    let room = 1_usize << (PODS_BITS.end() - pods.value.prefix_len());
    if room < nodes {
        let message = format!(
            "{} has room for {room} nodes, the file has {nodes}",
            pods.value
        );
        findings
            .report(Code::NetworkSize, pods.span.clone(), message)
            .label = "every node gets a /64 of it".into();
    }
}

/// Reports that something needs an IPv6 network which the file lacks.
pub(super) fn lacks(findings: &mut Findings<'_>, span: &Range<usize>, what: &str, label: &str) {
    findings.report(Code::Ipv6, span.clone(), what).label = label.into();
}
