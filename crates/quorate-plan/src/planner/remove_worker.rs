//! Removes a worker. Its Node object goes last: once it is deleted, other nodes take over its pods and their volumes.

use std::collections::BTreeMap;

use super::{converge::Convergence, draft::Draft, leaving_node::has_marker, rolling::asked};
use crate::{
    Ensure, InfraState, Intent, Missing, NodeName, Observation, Place, Reason, Refusal, Step,
    guard,
    kubeadm::Peer,
    observation::{Node, Power},
    state::{self, Status},
};

/// What becomes of a machine that Quorate has created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Machine {
    Stops,
    /// It joins again.
    Stays,
}

/// A control-plane node whose join was interrupted has no label yet either.
pub(super) fn has_etcd_data(seen: &Observation, node: &NodeName) -> bool {
    seen.host(node)
        .and_then(|facts| facts.etcd_data.get())
        .is_ok_and(|data| data.wal)
}

/// Whether the host has this node's marker. Its address may belong to another machine by now.
pub(super) fn is_ours(intent: &Intent, seen: &Observation, node: &NodeName) -> bool {
    seen.host(node).is_ok_and(|facts| {
        has_marker(intent, facts)
            && matches!(facts.mark.get(), Ok(Some(mark)) if mark.node == *node)
    })
}

pub(super) fn power(seen: &Observation, node: &NodeName) -> Option<Power> {
    Some(seen.infra.get(node)?.get().ok()?.power)
}

pub(super) fn nodes(seen: &Observation) -> Result<&BTreeMap<NodeName, Node>, Missing> {
    let api = seen.api()?;
    let api = api.ok_or_else(|| Missing::not_looked("the cluster's API"))?;
    api.nodes.get()
}

/// Waits if `old` still has pods, and one of the `new` workers has joined but cannot take them yet.
pub(super) fn waits<'a>(
    draft: &mut Draft,
    nodes: &BTreeMap<NodeName, Node>,
    old: &Node,
    new: impl IntoIterator<Item = &'a NodeName>,
) -> bool {
    let is_unready = |node: &&NodeName| nodes.get(*node).is_some_and(|object| !object.ready);
    let Some(node) = new.into_iter().find(is_unready).filter(|_| old.ready) else {
        return false;
    };
    draft.wait(
        node,
        format!("{node} to become Ready; pods move after that"),
    );
    true
}

/// Removes the workers that have left the file. One that may still run stays: only `remove` asks the operator about it.
pub(super) fn add_all(
    convergence: &Convergence<'_>,
    draft: &mut Draft,
    first: &NodeName,
) -> Result<(), Refusal> {
    let Convergence { intent, seen, .. } = *convergence;
    // This plan may be the one that brings the API back.
    let Ok(nodes) = nodes(seen) else {
        return Ok(());
    };
    for (node, machine) in &intent.removed_workers {
        // Another machine may have got the name.
        let Some(object) = nodes.get(node).filter(|object| {
            object.addresses.contains(&machine.address)
                && !object.control_plane
                && !has_etcd_data(seen, node)
        }) else {
            continue;
        };
        let mut new = intent.spec.workers.keys().collect::<Vec<_>>();
        new.retain(|new| nodes.get(*new).is_some_and(Node::lacks_network));
        if waits(draft, nodes, object, new) {
            break;
        }
        match add(convergence, draft, first, node, object, Machine::Stops) {
            Ok(()) | Err(Refusal::WorkerMayRun { .. }) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(())
}

pub(super) fn add(
    convergence: &Convergence<'_>,
    draft: &mut Draft,
    first: &NodeName,
    node: &NodeName,
    object: &Node,
    machine: Machine,
) -> Result<(), Refusal> {
    let Convergence { intent, seen, .. } = *convergence;
    let titled = |what: &str| format!("Remove {node}: {what}");
    let power = power(seen, node);
    let is_off = matches!(power, Some(Power::Off | Power::Absent));
    match reset_step(intent, node) {
        Some(_) if is_ours(intent, seen, node) => {
            // Without a kubelet, no eviction ever ends.
            if object.ready {
                draft.stage(
                    seen,
                    &titled("move its pods away"),
                    None,
                    vec![asked(first, state::Drained { node: node.clone() })],
                );
            }
            reset(convergence, draft, node)?;
        }
        Some(reset) if matches!(reset.status(seen), Status::Reached(_)) => {}
        Some(_) | None => {
            let refusal = Refusal::WorkerMayRun { node: node.clone() };
            if !is_off && !refusal.accepted(&intent.accepted) {
                return Err(refusal);
            }
        }
    }
    if power.is_some() && !is_off && machine == Machine::Stops {
        let off = Step {
            on: Place::Operator,
            ensure: Ensure::Infra(InfraState::MachineOff { node: node.clone() }),
            secret_transfer: None,
            because: Reason::Asked,
        };
        draft.stage(seen, &titled("stop its machine"), None, vec![off]);
    }
    draft.stage(
        seen,
        &titled("delete its Node"),
        None,
        vec![asked(first, state::NodeDeleted { node: node.clone() })],
    );
    Ok(())
}

pub(super) fn reset(
    convergence: &Convergence<'_>,
    draft: &mut Draft,
    node: &NodeName,
) -> Result<(), Refusal> {
    let Convergence { intent, seen, .. } = *convergence;
    guard::can_be_reset(seen, node)?;
    let steps = reset_step(intent, node).into_iter().collect();
    draft.stage(seen, &format!("Remove {node}: reset the host"), None, steps);
    Ok(())
}

/// `None`: the host's address is unknown.
fn reset_step(intent: &Intent, node: &NodeName) -> Option<Step> {
    let peer = Peer {
        name: node.clone(),
        address: intent.machine(node)?.address,
    };
    Some(asked(node, state::Reset { node: peer }))
}
