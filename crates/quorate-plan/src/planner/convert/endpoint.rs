//! Ensures that clients are only switched to an endpoint that responds to them. Start at [`known_before`] and [`leads`].
//!
//! Every node is checked, including control-plane nodes, because kube-proxy and the administrators' kubeconfigs on each node use the endpoint. Some
//! load balancers do not forward a node's connections back to the same node, so a response to a worker proves nothing for control-plane nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use super::Foreign;
use crate::{
    NodeName, Refusal,
    derived::bypass::{self, Bypass},
    observation::{EndpointAnswer, HostFacts},
    planner::draft::Draft,
    primitives::seen::Missing,
    spec::BalancerSpec,
};

/// Checks that are possible before anything is changed.
///
/// # Errors
/// [`Missing`] if a node did not report whether it gets a response.
pub(super) fn known_before(foreign: &Foreign<'_>, draft: &mut Draft) -> Result<(), Missing> {
    if !still_returns(foreign) {
        return Ok(());
    }
    if !in_use_until_balanced(foreign)? {
        bypassed(foreign, draft);
    }
    let silent = silent(foreign)?;
    hairpin(foreign, &silent, draft)
}

/// Checks that are only possible immediately before clients are switched, because the stage before adds the backend to the load balancer.
///
/// # Errors
/// Like [`known_before`].
pub(super) fn leads(foreign: &Foreign<'_>, draft: &mut Draft) -> Result<(), Missing> {
    if !still_returns(foreign) {
        return Ok(());
    }
    bypassed(foreign, draft);
    let silent = silent(foreign)?;
    let told = draft
        .refused
        .iter()
        .any(|refusal| matches!(refusal, Refusal::EndpointHairpin { .. }));
    if silent.is_empty() || told {
        return Ok(());
    }
    let mut resolves = BTreeSet::new();
    for node in &silent {
        let view = foreign.seen.host(node)?.endpoint.get()?.as_ref();
        resolves.extend(view.into_iter().flat_map(|view| &view.resolves).copied());
    }
    let original = &foreign.original;
    let address = SocketAddr::new(original.address, 6443);
    draft.refuse(Refusal::EndpointSilent {
        nodes: silent,
        endpoint: foreign.intent.spec.endpoint.to_string(),
        resolves,
        backends: [(original.name.clone(), address)].into(),
    });
    Ok(())
}

/// Whether the conversion can still be rolled back. With two voters it has to continue, whatever the state of the endpoint.
fn still_returns(foreign: &Foreign<'_>) -> bool {
    foreign.voters.len() == 1
}

/// Hosts on which the endpoint's name resolves to a control-plane node instead of the load balancer.
pub(super) fn bypasses(foreign: &Foreign<'_>) -> BTreeMap<NodeName, Bypass> {
    let mut nodes = bypass::found(foreign.intent, foreign.seen);
    nodes.retain(|node, _| !foreign.away.contains(node));
    nodes
}

fn bypassed(foreign: &Foreign<'_>, draft: &mut Draft) {
    let spec = &foreign.intent.spec;
    let nodes = bypass::undeclared(foreign.intent, foreign.seen);
    if !nodes.is_empty() {
        let refusal = Refusal::EndpointUndeclared {
            node: foreign.original.name.clone(),
            name: spec.endpoint.host.clone(),
            declared: bypass::declared(spec),
            nodes,
        };
        if !refusal.accepted(&foreign.intent.accepted) {
            draft.refuse(refusal);
        }
    }
    let nodes = bypasses(foreign);
    if !nodes.is_empty() {
        draft.refuse(Refusal::EndpointBypassed {
            name: spec.endpoint.host.clone(),
            declared: bypass::declared(spec),
            nodes,
        });
    }
}

/// Whether the cluster already uses this endpoint name, and the load balancer only forwards after this conversion has configured it. If the name
/// pointed to the load balancer before that, no client could reach the API.
///
/// # Errors
/// [`Missing`] if the cluster's current endpoint was not observed.
pub(super) fn in_use_until_balanced(foreign: &Foreign<'_>) -> Result<bool, Missing> {
    let spec = &foreign.intent.spec;
    let before = foreign.old_endpoint()?;
    let host = before.rsplit_once(':').map_or(before, |(host, _)| host);
    Ok(host.eq_ignore_ascii_case(&spec.endpoint.host) && spec.balancer != BalancerSpec::External)
}

/// Whether nodes still need the shared address after a rollback: the cluster's original endpoint has the same name, and that now resolves to it.
///
/// # Errors
/// [`Missing`] if the original endpoint was not observed, or what its name resolves to on a node.
pub(in crate::planner) fn needs_shared_address(foreign: &Foreign<'_>) -> Result<bool, Missing> {
    let Some(address) = foreign.intent.spec.shared_address() else {
        return Ok(false);
    };
    if !in_use_until_balanced(foreign)? {
        return Ok(false);
    }
    for node in foreign.proxies()? {
        let view = foreign.seen.host(&node)?.endpoint.get()?.as_ref();
        if view.is_some_and(|view| view.resolves.contains(&address)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Nodes in the file that get no response from the endpoint.
fn silent(foreign: &Foreign<'_>) -> Result<BTreeSet<NodeName>, Missing> {
    let spec = &foreign.intent.spec;
    let nodes = spec.control_plane.keys().chain(spec.workers.keys());
    let mut silent = BTreeSet::new();
    for node in nodes.filter(|node| !foreign.away.contains(*node)) {
        if !is_answered(foreign.seen.host(node)?)? {
            silent.insert(node.clone());
        }
    }
    Ok(silent)
}

fn is_answered(facts: &HostFacts) -> Result<bool, Missing> {
    if facts.conversion()?.leads.get()?.is_some() {
        return Ok(true);
    }
    // A host that has not joined has no CA to verify an API server with. There an accepted connection is enough.
    let view = facts.endpoint.get()?.as_ref();
    Ok(facts.pki.get()?.cluster_ca.is_none()
        && view.is_some_and(|view| view.answer != EndpointAnswer::Nobody))
}

/// Refuses if the endpoint responds to workers, but not to the original control-plane node. That proves nothing while the name does not resolve
/// there: a run may have ended after it wrote `/etc/hosts` on the workers only.
fn hairpin(
    foreign: &Foreign<'_>,
    silent: &BTreeSet<NodeName>,
    draft: &mut Draft,
) -> Result<(), Missing> {
    let node = &foreign.original.name;
    let workers = foreign.workers()?.into_iter().map(|worker| worker.name);
    let answered: BTreeSet<NodeName> = workers.filter(|worker| !silent.contains(worker)).collect();
    if !silent.contains(node) || answered.is_empty() {
        return Ok(());
    }
    let view = foreign.seen.host(node)?.endpoint.get()?.as_ref();
    if view.is_some_and(|view| !view.resolves.is_empty()) {
        draft.refuse(Refusal::EndpointHairpin {
            node: node.clone(),
            endpoint: foreign.intent.spec.endpoint.to_string(),
            answered,
        });
    }
    Ok(())
}
