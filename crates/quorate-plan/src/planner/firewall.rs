//! Decides which ports are tested before hosts join, and explains those that are closed. Start at [`to_test`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use crate::{
    Ensure, Goal, HostState, Intent, NodeName, Observation, Place, Plan, Refusal, Spec,
    primitives::families,
    spec::{
        Role,
        ports::{self, Probe, Protocol},
    },
    state::PortsOpened,
};

/// A port that one host needs on another.
#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    /// The host that connects.
    pub from: &'a NodeName,
    /// The other one.
    pub to: &'a NodeName,
    /// Its address and port.
    pub probe: Probe,
}

fn hosts_with(plan: &Plan, is_meant: fn(&HostState) -> bool) -> BTreeSet<&NodeName> {
    plan.steps()
        .filter_map(|step| match (&step.ensure, &step.on) {
            (Ensure::Host(state), Place::Host(node)) if is_meant(state) => Some(node),
            _ => None,
        })
        .collect()
}

/// The hosts that become nodes in this plan, and are none now.
fn joining<'p>(seen: &Observation, plan: &'p Plan) -> BTreeSet<&'p NodeName> {
    let mut hosts = hosts_with(plan, |state| {
        matches!(state, HostState::Certificates(_) | HostState::Worker(_))
    });
    hosts.retain(|node| {
        seen.host(node)
            .and_then(|facts| facts.kubeconfigs.get())
            .is_ok_and(|files| !files.contains_key("kubelet.conf"))
    });
    hosts
}

/// The connections from and to joining hosts, except those between workers, and those that Quorate opens itself.
pub fn to_test<'a>(intent: &'a Intent, seen: &Observation, plan: &Plan) -> Vec<Connection<'a>> {
    let (spec, joining) = (&intent.spec, joining(seen, plan));
    if spec.local() || joining.is_empty() {
        return Vec::new();
    }
    let opened = hosts_with(plan, |state| matches!(state, HostState::PortsOpened(_)));
    let all: Vec<_> = spec
        .machines()
        .filter(|(node, ..)| seen.host(node).is_ok())
        .collect();
    let central: Vec<_> = all
        .iter()
        .copied()
        .filter(|(.., role)| *role != Role::Worker)
        .collect();
    let mut found = Vec::new();
    for &(to, machine, role) in all.iter().filter(|(node, ..)| !opened.contains(node)) {
        let is_new = joining.contains(to);
        // A probe would count as a client of the address from before the conversion.
        let counts_clients = (!is_new && matches!(intent.goal, Goal::Convert { .. }))
            || matches!(
                seen.host(to).and_then(|facts| facts.old_address.get()),
                Ok(Some(_))
            );
        let mut received = BTreeSet::new();
        // The next host sends the packets. If two tested each other, a firewall would admit the second one's VRRP as a response.
        let others = if role == Role::Worker { &central } else { &all };
        let (before, after) = others.split_at(
            others
                .iter()
                .position(|(node, ..)| *node == to)
                .unwrap_or(0),
        );
        for &(from, _, own_role) in after.iter().chain(before) {
            if from == to || !(is_new || joining.contains(from)) {
                continue;
            }
            for (protocol, port) in ports::essential(spec, own_role, role) {
                let probe = Probe {
                    protocol,
                    to: SocketAddr::new(machine.address, port),
                };
                let is_tested = match protocol {
                    Protocol::Tcp => !(counts_clients && probe.to == Spec::apiserver(machine)),
                    // On a node, the kernel and keepalived get these packets.
                    _ => is_new && received.insert(protocol),
                };
                found.extend(is_tested.then_some(Connection { from, to, probe }));
            }
        }
    }
    found
}

/// One refusal for each host with closed ports.
pub fn refusals(intent: &Intent, seen: &Observation, closed: &[Connection<'_>]) -> Vec<Refusal> {
    let mut by_host = BTreeMap::<_, (BTreeSet<_>, BTreeSet<_>)>::new();
    for Connection { from, to, probe } in closed {
        let (ports, senders) = by_host.entry(*to).or_default();
        ports.insert((probe.protocol, probe.to.port()));
        senders.insert(from.as_str());
    }
    let refusals = by_host.into_iter().map(|(node, (ports, senders))| {
        let ports: Vec<String> = ports
            .into_iter()
            .map(|(protocol, port)| protocol.with(port))
            .collect();
        let way = advice(&intent.spec, seen, node)
            .unwrap_or_else(|| "check its firewall and that of the network".to_owned());
        Refusal::UnfitHost {
            node: node.clone(),
            expected: format!("{} to be open", ports.join(", ")),
            seen: format!(
                "no way in for {}: {way}",
                Vec::from_iter(senders).join(", ")
            ),
        }
    });
    refusals
        .filter(|refusal| !refusal.accepted(&intent.accepted))
        .collect()
}

/// How to open the host's firewall. `None`: it has none, or Quorate has opened it.
fn advice(spec: &Spec, seen: &Observation, node: &NodeName) -> Option<String> {
    let firewall = seen
        .host(node)
        .ok()?
        .system()
        .ok()??
        .firewall
        .filter(|_| spec.network.open_ports_for.is_empty())?;
    let mut opened = PortsOpened::of(spec, node)?;
    if families::ipv6(&spec.network.pods).is_some() {
        let ipv6 = |node| {
            let machine = seen.host(node).ok()?.machine.get().ok()?;
            machine.ipv6_beside.get(&spec.machine(node)?.address)
        };
        let addresses = spec.nodes().filter_map(ipv6);
        opened.sources.extend(addresses.map(ToString::to_string));
    }
    let commands = opened.commands(firewall);
    Some(format!(
        "{} is active. Name the hosts' network in `network.openPortsFor`, or run there as root: {commands}",
        firewall.name()
    ))
}

/// Whether a firewall forwards the traffic of pods cannot be tested before there are pods.
pub(super) fn warnings(intent: &Intent, seen: &Observation, plan: &Plan) -> Vec<String> {
    let warning = |node| {
        Some(format!(
            "the traffic of pods on {node} is not tested, and {}",
            advice(&intent.spec, seen, node)?
        ))
    };
    joining(seen, plan)
        .into_iter()
        .filter_map(warning)
        .collect()
}
