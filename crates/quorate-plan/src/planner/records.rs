//! Checks the DNS records of an endpoint without a load balancer, where the name has an address record for every control-plane node. Quorate only
//! finds records that must not exist at the moment: the owner of the name has to change them. Start at [`one_control_plane_node`] and [`of_leaving_node`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{
    Intent, NodeName, Observation, Refusal, kubeadm::Peer, primitives::seen::Missing,
    spec::BalancerSpec,
};

/// Until a second control-plane node votes, the name may only have the record of the original one. Connections to a node that does not serve yet
/// would fail.
///
/// # Errors
/// [`Refusal::EndpointRecords`]; [`Missing`] if a host did not report the addresses of the name.
pub(super) fn one_control_plane_node(
    intent: &Intent,
    seen: &Observation,
    original: &Peer,
    away: &BTreeSet<NodeName>,
) -> Result<(), Refusal> {
    let others = |records: &BTreeSet<IpAddr>| {
        let others = records.iter().filter(|record| **record != original.address);
        others.copied().collect()
    };
    let Peer { name, address } = original;
    let why = format!(
        "{name} ({address}) is the only control-plane node, and connections to other addresses fail; remove these records, and add the record of a new control-plane node when it serves"
    );
    refuse(intent, found(intent, seen, away, others)?, why)
}

/// Refuses to stop a control-plane node that still has a record, because clients would keep connecting to it. `due`: nothing else comes before that.
/// A record that has to be removed is reported early, except if it is the only one: then it has to stay until another node has a record.
///
/// # Errors
/// Like [`one_control_plane_node`].
pub(super) fn of_leaving_node(
    intent: &Intent,
    seen: &Observation,
    leaving_node: &NodeName,
    addresses: &BTreeSet<IpAddr>,
    due: bool,
) -> Result<(), Refusal> {
    let its = |records: &BTreeSet<IpAddr>| {
        let may_go = due || !records.is_subset(addresses);
        let its = records.intersection(addresses).filter(|_| may_go);
        its.copied().collect()
    };
    let why =
        format!("{leaving_node} will be stopped; remove its record first, and wait for its TTL");
    refuse(intent, found(intent, seen, &BTreeSet::new(), its)?, why)
}

/// The wrong records that each host sees.
fn found(
    intent: &Intent,
    seen: &Observation,
    away: &BTreeSet<NodeName>,
    wrong: impl Fn(&BTreeSet<IpAddr>) -> BTreeSet<IpAddr>,
) -> Result<BTreeMap<NodeName, BTreeSet<IpAddr>>, Missing> {
    let mut found = BTreeMap::new();
    let spec = &intent.spec;
    if spec.balancer != BalancerSpec::Dns {
        return Ok(found);
    }
    let hosts = spec.control_plane.keys().chain(spec.workers.keys());
    for node in hosts.filter(|node| !away.contains(*node)) {
        let view = seen.host(node)?.endpoint.get()?.as_ref();
        let what =
            || Missing::not_looked(format!("what the endpoint's name resolves to on {node}"));
        let wrong = wrong(&view.ok_or_else(what)?.resolves);
        if !wrong.is_empty() {
            found.insert(node.clone(), wrong);
        }
    }
    Ok(found)
}

fn refuse(
    intent: &Intent,
    found: BTreeMap<NodeName, BTreeSet<IpAddr>>,
    why: String,
) -> Result<(), Refusal> {
    if found.is_empty() {
        return Ok(());
    }
    Err(Refusal::EndpointRecords {
        name: intent.spec.endpoint.host.clone(),
        records: found.values().flatten().copied().collect(),
        nodes: found.into_keys().collect(),
        why,
    })
}
