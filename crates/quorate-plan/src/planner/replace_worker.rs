//! Replaces one worker and changes nothing else: by another host ([`by_another`]), or by the same host after a reset ([`in_place`]).

use super::{
    converge::Convergence,
    draft::Draft,
    preflight,
    remove_worker::{self, Machine},
    replace::{is_held, starts},
    situation,
};
use crate::{
    Intent, NodeName, Observation, Refusal, derived::health::member_of, observation::Power,
    step::Reason,
};

/// `with` joins, and gets the pods of `node` once it is Ready.
pub(super) fn by_another(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    with: &NodeName,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    if intent.spec.machine(node).is_some() {
        return Err(Refusal::StillWanted {
            node: node.clone(),
            edit: format!("take `{node}` out of the file"),
        });
    }
    let (convergence, first) = begin(intent, seen, with)?;
    let nodes = remove_worker::nodes(seen)?;
    if member_of(intent, &convergence.quorum()?, node).is_some()
        || nodes.get(node).is_some_and(|object| object.control_plane)
        || remove_worker::has_etcd_data(seen, node)
    {
        return Err(Refusal::NotWanted {
            node: with.clone(),
            edit: format!(
                "{node} is a control-plane node, so {with} belongs in controlPlane.hosts"
            ),
        });
    }
    if is_held(intent, seen, with, draft) || starts(&convergence, draft, with) {
        return Ok(());
    }
    convergence.machines(draft);
    join(&convergence, draft, &first, with)?;
    match nodes.get(node) {
        Some(object) if !remove_worker::waits(draft, nodes, object, [with]) => {
            remove_worker::add(&convergence, draft, &first, node, object, Machine::Stops)
        }
        Some(_) | None => Ok(()),
    }
}

/// The host is drained and reset, its Node with the UID `old` is deleted, and it joins again with the same name and address.
pub(super) fn in_place(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    old: Option<&str>,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let (convergence, first) = begin(intent, seen, node)?;
    if is_held(intent, seen, node, draft) || starts(&convergence, draft, node) {
        return Ok(());
    }
    if remove_worker::power(seen, node) == Some(Power::Absent) {
        convergence.machines(draft);
        draft.wait(
            node,
            format!("{node} to run; Quorate plans the rest after that"),
        );
        return Ok(());
    }
    let has_joined = seen
        .host(node)?
        .kubeconfigs
        .get()?
        .contains_key("kubelet.conf");
    let object = remove_worker::nodes(seen)?.get(node);
    if object.is_some_and(|object| object.control_plane) || remove_worker::has_etcd_data(seen, node)
    {
        return Err(Refusal::Unchangeable {
            what: format!("the role of {node}"),
            is: "control plane".into(),
            wanted: format!("worker: take {node} out of the file, and remove it first"),
        });
    }
    let is_ours = remove_worker::is_ours(intent, seen, node);
    match object {
        Some(object) if old == Some(object.uid.as_str()) => {
            remove_worker::add(&convergence, draft, &first, node, object, Machine::Stays)?;
            if is_ours {
                draft.to_be_removed.insert(node.clone());
            }
        }
        // Someone has deleted its Node.
        None if is_ours && has_joined => {
            remove_worker::reset(&convergence, draft, node)?;
            draft.to_be_removed.insert(node.clone());
        }
        Some(_) | None => {}
    }
    join(&convergence, draft, &first, node)
}

/// Returns the view in which only `joining` is prepared, and the control-plane node that acts on the cluster.
fn begin<'a>(
    intent: &'a Intent,
    seen: &'a Observation,
    joining: &NodeName,
) -> Result<(Convergence<'a>, NodeName), Refusal> {
    // The new kubelet could be newer than an API server.
    if let Some(version) = seen.upgrading_to(&intent.spec) {
        let version = version.to_owned();
        return Err(Refusal::UpgradeUnfinished { version });
    }
    let only = [joining.clone()].into();
    let convergence = Convergence::of_running(intent, seen, only, Reason::Replaced)?;
    preflight::fitting_bundle(intent)?;
    let first = convergence.remover(&[].into())?;
    Ok((convergence, first))
}

fn join(
    convergence: &Convergence<'_>,
    draft: &mut Draft,
    first: &NodeName,
    node: &NodeName,
) -> Result<(), Refusal> {
    let Convergence { intent, seen, .. } = *convergence;
    let refusals = if draft.to_be_removed.contains(node) {
        preflight::refusals_after_reset(intent, seen, node)
    } else {
        situation::one_authority(seen, first, [], [node])?;
        preflight::refusals_of(intent, seen, |host| host == node)
    };
    for refusal in refusals {
        draft.refuse(refusal);
    }
    convergence.hosts(draft);
    convergence.leave_conntrack_limit(draft, first);
    convergence.workers(draft, first);
    convergence.label(draft, first, [node]);
    Ok(())
}
