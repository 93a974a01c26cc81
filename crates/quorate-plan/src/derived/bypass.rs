//! Hosts whose clients bypass the load balancer, because the endpoint's name resolves to a control-plane node's own address. Start at [`found`].
//!
//! This works for as long as that node lives. A line in `/etc/hosts` from the time of a single control-plane node takes precedence over DNS, and over
//! the lines that Quorate manages.
//!
//! [`undeclared`] finds addresses that the cluster file does not have at all.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use crate::{
    Intent, NodeName, Observation, Spec,
    observation::{HostFacts, HostsLine},
    spec::BalancerSpec,
};

/// Where the endpoint's name points on one host, instead of to the load balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bypass {
    /// The control-plane nodes that it points to, with their addresses.
    pub to: BTreeMap<NodeName, IpAddr>,
    /// The sources of these addresses: `line 4 of /etc/hosts`, `DNS`.
    pub by: BTreeSet<String>,
    /// The command that removes the name from these lines, if Quorate's own line replaces them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

impl fmt::Display for Bypass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let to = self
            .to
            .iter()
            .map(|(node, address)| format!("{node} ({address})"));
        let by: Vec<&str> = self.by.iter().map(String::as_str).collect();
        write!(
            f,
            "{} by {}",
            to.collect::<Vec<_>>().join(", "),
            by.join(" and ")
        )?;
        match &self.command {
            Some(command) => write!(f, "; as root there, run `{command}`"),
            None => Ok(()),
        }
    }
}

/// All control-plane nodes and workers on which the name bypasses the load balancer. Hosts that did not respond are left out.
pub(crate) fn found(intent: &Intent, seen: &Observation) -> BTreeMap<NodeName, Bypass> {
    let spec = &intent.spec;
    // These are no bypasses: a single control-plane node, which no other can replace; an endpoint that is an address, which the cluster file sets;
    // and `dns`, where every control-plane node has a record.
    let single = spec.control_plane.len() < 2;
    if single || spec.balancer == BalancerSpec::Dns || spec.endpoint.host.parse::<IpAddr>().is_ok()
    {
        return BTreeMap::new();
    }
    let nodes = spec.control_plane.keys().chain(spec.workers.keys());
    nodes
        .filter_map(|node| Some((node.clone(), of(spec, seen.host(node).ok()?)?)))
        .collect()
}

/// Control-plane nodes and workers on which the name resolves to neither Quorate's load balancer nor a control-plane node, each with the addresses and
/// their sources. Such an address may be NAT in front of the load balancer, or an old proxy with one backend: no observation distinguishes them.
pub(crate) fn undeclared(intent: &Intent, seen: &Observation) -> BTreeMap<NodeName, String> {
    let spec = &intent.spec;
    let single = spec.control_plane.len() < 2;
    if single || spec.balancers().next().is_none() || spec.endpoint.host.parse::<IpAddr>().is_ok() {
        return BTreeMap::new();
    }
    let machines = spec.balancers().chain(&spec.control_plane);
    let mut known: BTreeSet<IpAddr> = machines.map(|(_, machine)| machine.address).collect();
    known.extend(spec.shared_address());
    let on = |node: &NodeName| {
        let (resolves, lines) = resolved(spec, seen.host(node).ok()?)?;
        let sourced = |address: &IpAddr| {
            let mut listed = lines.into_iter().flatten();
            match listed.find(|line| line.address == *address) {
                Some(line) => format!("{address} by line {} of /etc/hosts", line.number),
                None => format!("{address} by {}", lines.map_or("its resolver", |_| "DNS")),
            }
        };
        // A line of Quorate's own is no finding here: the next plan corrects it.
        let own = seen.host(node).ok()?.hosts_file.get().ok();
        let own = own.and_then(|names| names.get(&spec.endpoint.host));
        let own = own.filter(|_| spec.hosts_file);
        let others = resolves
            .difference(&known)
            .filter(|address| Some(*address) != own);
        let others: Vec<String> = others.map(sourced).collect();
        (!others.is_empty()).then(|| (node.clone(), others.join(", ")))
    };
    let nodes = spec.control_plane.keys().chain(spec.workers.keys());
    nodes.filter_map(on).collect()
}

/// What the name resolves to on a prepared host, and the owner's lines of `/etc/hosts` for it, if they are known.
fn resolved<'a>(
    spec: &Spec,
    facts: &'a HostFacts,
) -> Option<(BTreeSet<IpAddr>, Option<&'a BTreeSet<HostsLine>>)> {
    let view = facts.endpoint.get().ok()?.as_ref()?;
    let lines = view.hosts_lines.get().ok();
    let managed = |names: &BTreeMap<String, IpAddr>| names.contains_key(&spec.endpoint.host);
    // Once Quorate has written its line, the host no longer queries DNS for the name.
    let resolves = if spec.hosts_file && !facts.hosts_file.get().is_ok_and(managed) {
        lines
            .into_iter()
            .flatten()
            .map(|line| line.address)
            .collect()
    } else {
        view.resolves.clone()
    };
    Some((resolves, lines))
}

fn of(spec: &Spec, facts: &HostFacts) -> Option<Bypass> {
    let (resolves, lines) = resolved(spec, facts)?;
    let listed = || lines.into_iter().flatten().map(|line| line.address);
    let to: BTreeMap<NodeName, IpAddr> = spec
        .control_plane
        .iter()
        .filter(|(_, machine)| resolves.contains(&machine.address))
        .map(|(node, machine)| (node.clone(), machine.address))
        .collect();
    // If every control-plane node has a record, clients can reach all of them.
    if to.is_empty() || to.len() == spec.control_plane.len() {
        return None;
    }
    let is_one = |line: &&HostsLine| to.values().any(|address| *address == line.address);
    let there = lines.into_iter().flatten().filter(is_one);
    let there: Vec<u32> = there.map(|line| line.number).collect();
    let mut by: BTreeSet<String> = there
        .iter()
        .map(|number| format!("line {number} of /etc/hosts"))
        .collect();
    let command =
        (spec.hosts_file && !there.is_empty()).then(|| taking_out(&spec.endpoint.host, &there));
    if to
        .values()
        .any(|address| !listed().any(|listed| listed == *address))
    {
        let source = lines.map_or("its resolver", |_| "DNS");
        by.insert(source.into());
    }
    Some(Bypass { to, by, command })
}

/// The command that removes a name from these lines of `/etc/hosts`. The rest of each line stays.
fn taking_out(name: &str, lines: &[u32]) -> String {
    let name = name.replace('.', r"\.");
    let edits: Vec<String> = lines
        .iter()
        .map(|number| format!(r"{number}s/\s{name}\(\s\|$\)/\1/I"))
        .collect();
    format!("sed -i '{}' /etc/hosts", edits.join("; "))
}

/// What the endpoint's name has to point to according to the cluster file, for messages.
pub(crate) fn declared(spec: &Spec) -> String {
    match &spec.balancer {
        BalancerSpec::Quorate { hosts } => {
            let hosts = hosts
                .iter()
                .map(|(node, machine)| format!("{node} ({})", machine.address));
            hosts.collect::<Vec<_>>().join(", ")
        }
        BalancerSpec::Shared { address } => format!("the shared address {address}"),
        BalancerSpec::External => "your load balancer".into(),
        BalancerSpec::Nlb { .. } => "the Network Load Balancer".into(),
        BalancerSpec::Dns => "every control-plane node".into(),
    }
}
