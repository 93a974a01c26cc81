//! Removes a worker. Its Node object goes last: once it is deleted, other nodes take over its pods and their volumes.

use super::{converge::Convergence, draft::Draft, leaving_node::has_marker, rolling::asked};
use crate::{
    Ensure, InfraState, NodeName, Observation, Place, Reason, Refusal, Step, guard,
    kubeadm::Peer,
    observation::{Node, Power},
    state::{self, Status},
};

/// A control-plane node whose join was interrupted has no label yet either.
pub(super) fn has_etcd_data(seen: &Observation, node: &NodeName) -> bool {
    seen.host(node)
        .and_then(|facts| facts.etcd_data.get())
        .is_ok_and(|data| data.wal)
}

pub(super) fn add(
    convergence: &Convergence<'_>,
    draft: &mut Draft,
    first: &NodeName,
    node: &NodeName,
    object: &Node,
) -> Result<(), Refusal> {
    let Convergence { intent, seen, .. } = *convergence;
    let titled = |what: &str| format!("Remove {node}: {what}");
    let power = seen
        .infra
        .get(node)
        .and_then(|view| Some(view.get().ok()?.power));
    let is_off = matches!(power, Some(Power::Off | Power::Absent));
    // Its address may belong to another machine by now.
    let is_ours = seen.host(node).is_ok_and(|facts| {
        has_marker(intent, facts)
            && matches!(facts.mark.get(), Ok(Some(mark)) if mark.node == *node)
    });
    let reset = intent.machine(node).map(|machine| {
        asked(
            node,
            state::Reset {
                node: Peer {
                    name: node.clone(),
                    address: machine.address,
                },
            },
        )
    });
    match reset {
        Some(reset) if is_ours => {
            guard::can_be_reset(seen, node)?;
            // Without a kubelet, no eviction ever ends.
            if object.ready {
                draft.stage(
                    seen,
                    &titled("move its pods away"),
                    None,
                    vec![asked(first, state::Drained { node: node.clone() })],
                );
            }
            draft.stage(seen, &titled("reset the host"), None, vec![reset]);
        }
        Some(reset) if matches!(reset.status(seen), Status::Reached(_)) => {}
        Some(_) | None => {
            let refusal = Refusal::WorkerMayRun { node: node.clone() };
            if !is_off && !refusal.accepted(&intent.accepted) {
                return Err(refusal);
            }
        }
    }
    if power.is_some() && !is_off {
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
