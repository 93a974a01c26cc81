//! Replaces one control-plane node and changes nothing else: by another host ([`by_another`]), or by the same host after a reset ([`in_place`]).

use std::collections::BTreeSet;

use super::{
    converge::Convergence,
    draft::Draft,
    leaving_node::{LeavingNode, has_marker, has_member_data},
    preflight,
    remove::{odd_end, putting_in_place},
    situation, urgent,
};
use crate::{
    Intent, MemberId, NodeName, Observation, Planning, Refusal, Spec,
    control_plane::pods::API_SERVER,
    derived::health::{member_of, moved_member},
    observation::Power,
    primitives::{seen::Seen, version::Version},
    step::Reason,
};

/// `with` joins, then `node` is removed. If `node` is already dead, it is removed first.
pub(super) fn by_another(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    with: &NodeName,
) -> Planning {
    urgent::plan(intent, seen, |draft| {
        draft_exchange(intent, seen, node, with, draft)
    })
}

fn draft_exchange(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    with: &NodeName,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let spec = &intent.spec;
    if spec.machine(node).is_some() {
        return Err(Refusal::StillWanted {
            node: node.clone(),
            edit: putting_in_place(spec, node, with),
        });
    }
    if !spec.control_plane.contains_key(with) {
        return Err(Refusal::NotWanted {
            node: with.clone(),
            edit: format!("add `name: {with}` with its address to controlPlane.hosts"),
        });
    }
    let only: BTreeSet<NodeName> = [with.clone()].into();
    let convergence = Convergence::of_running(intent, seen, only, Reason::Replaced)?;
    if is_held(intent, seen, with, draft) {
        return Ok(());
    }
    if starts(&convergence, draft, with) {
        return Ok(());
    }
    for refusal in preflight::refusals_of(intent, seen, |host| host == with) {
        draft.refuse(refusal);
    }
    preflight::fitting_bundle(intent)?;
    let quorum = convergence.quorum()?;
    let first = convergence.remover(&[node.clone(), with.clone()].into())?;
    situation::one_authority(seen, &first, [with], [])?;
    let leaves = member_of(intent, &quorum, node).map(|id| (id, &quorum.members[&id]));
    let joins = !convergence.voters.contains(with);
    let votes = leaves.is_some_and(|(_, member)| !member.learner);
    let end = quorum.voter_count() + usize::from(joins) - usize::from(votes);
    odd_end(intent, &quorum, end)?;
    let leaving_nodes = match leaves {
        Some((id, member)) => {
            let leaving_node = LeavingNode::of_member(intent, seen, &quorum, id, member, draft)?;
            leaving_node.into_iter().collect()
        }
        None => {
            let left = convergence.left_behind(&quorum, &[]).into_iter();
            left.filter(|leaving_node| leaving_node.node.as_ref() == Some(node))
                .collect()
        }
    };
    if draft.unsettled {
        return Ok(());
    }
    convergence.disarm(draft, &first)?;
    convergence.machines(draft);
    convergence.hosts(draft);
    convergence.leave_conntrack_limit(draft, &first);
    convergence.exchange(draft, &first, vec![with.clone()], leaving_nodes)?;
    convergence.secure(draft, with, [with]);
    convergence.label(draft, with, [with]);
    convergence.monitor(draft, [with]);
    convergence.inherit_backups(draft, [with]);
    Ok(())
}

/// `member` is removed. Its host is reset if it responds, and joins again with the same name, at the address in the file.
pub(super) fn in_place(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    member: Option<MemberId>,
) -> Planning {
    urgent::plan(intent, seen, |draft| {
        draft_in_place(intent, seen, node, member, draft)
    })
}

fn draft_in_place(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    member: Option<MemberId>,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let Some(machine) = intent.spec.control_plane.get(node) else {
        return Err(Refusal::NotWanted {
            node: node.clone(),
            edit: format!(
                "run `quorate remove {node}` to remove it, or add it to the file again to reinstall it"
            ),
        });
    };
    let only: BTreeSet<NodeName> = [node.clone()].into();
    let mut convergence = Convergence::of_running(intent, seen, only, Reason::Replaced)?;
    convergence.in_place = true;
    others_run_the_version(seen, &intent.spec, node)?;
    if is_held(intent, seen, node, draft) {
        return Ok(());
    }
    preflight::fitting_bundle(intent)?;
    let quorum = convergence.quorum()?;
    let first = convergence.remover(&[node.clone()].into())?;
    let now = member_of(intent, &quorum, node).or_else(|| moved_member(intent, &quorum, node));
    let leaving = now.filter(|now| Some(*now) == member);
    // The host joins again. If its member votes now, the number of voters does not change in the end.
    let votes = |id: &MemberId| !quorum.members[id].learner;
    let back = now.is_some_and(|id| votes(&id));
    odd_end(intent, &quorum, quorum.voter_count() + usize::from(!back))?;
    let seen_host = seen.host(node).ok();
    convergence.disarm(draft, &first)?;
    match leaving {
        Some(id) => {
            let told = &quorum.members[&id];
            let Some(leaving_node) =
                LeavingNode::of_member(intent, seen, &quorum, id, told, draft)?
            else {
                return Ok(());
            };
            for refusal in preflight::refusals_after_reset(intent, seen, node) {
                draft.refuse(refusal);
            }
            let voters = quorum.voter_count();
            let next = (leaving_node.votes() && voters == 3).then_some(node);
            convergence.remove(draft, &first, &leaving_node, voters, next, []);
            convergence.clear_places(draft, &first, &leaving_node);
            draft.to_be_removed.insert(node.clone());
            // It no longer votes when its turn to join comes.
            convergence.voters.remove(node);
        }
        None if now.is_none() => {
            let left = LeavingNode::left(Some(node.clone()), [machine.address].into());
            convergence.clear_places(draft, &first, &left);
        }
        None => {}
    }
    convergence.machines(draft);
    let resets = match seen_host {
        // Once the host responds, it is reset, whatever data it has.
        None => true,
        Some(facts) => {
            leaving.is_some()
                || (now.is_none() && has_marker(intent, facts) && has_member_data(facts)?)
        }
    };
    if seen_host.is_none() && draft.planning_stages.is_empty() {
        draft.wait(node, format!("{node} to answer; it joins after that"));
        return Ok(());
    }
    if resets && now == leaving {
        draft.to_be_removed.insert(node.clone());
        let title = format!("Remove {node}: reset the host");
        let reset = convergence.reset_of(node, machine.address);
        draft.stage(seen, &title, None, vec![reset]);
    }
    // Data from the earlier installation is no reason to refuse the host.
    if !draft.to_be_removed.contains(node) {
        for refusal in preflight::refusals_of(intent, seen, |host| host == node) {
            draft.refuse(refusal);
        }
        situation::one_authority(seen, &first, [node], [])?;
    }
    convergence.hosts(draft);
    convergence.leave_conntrack_limit(draft, &first);
    let joining_node = std::slice::from_ref(node);
    if leaving.is_none() {
        convergence.none_emptied(joining_node)?;
    }
    if !back || leaving.is_some() {
        convergence.render_manifests(draft, joining_node)?;
        convergence.issue(draft, &first, joining_node);
    }
    convergence.join(draft, &first, node)?;
    convergence.secure(draft, node, [node]);
    convergence.label(draft, node, [node]);
    convergence.monitor(draft, [node]);
    convergence.inherit_backups(draft, [node]);
    Ok(())
}

/// Refuses if the machine of the host that joins is frozen.
pub(super) fn is_held(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    draft: &mut Draft,
) -> bool {
    for refusal in preflight::held(intent, seen) {
        if matches!(&refusal, Refusal::MachineHeld { node: held, .. } if held == node) {
            draft.refuse(refusal);
        }
    }
    !draft.refused.is_empty()
}

/// Starts the machine if it does not run. The rest is planned after that, because only then the data on it can be observed.
pub(super) fn starts(convergence: &Convergence<'_>, draft: &mut Draft, node: &NodeName) -> bool {
    let off = match convergence.seen.infra.get(node) {
        Some(Seen::Known { value, .. }) => value.power == Power::Off,
        Some(Seen::Unknown(_)) | None => false,
    };
    if off {
        convergence.machines(draft);
        draft.wait(
            node,
            format!("{node} to run; Quorate plans the rest after that"),
        );
    }
    off
}

/// A reinstalled node is only compared with the others after its member is gone. While versions are mixed, one of them must have that of the file.
fn others_run_the_version(seen: &Observation, spec: &Spec, node: &NodeName) -> Result<(), Refusal> {
    let others = spec.control_plane.keys().filter(|other| *other != node);
    let running: BTreeSet<Version> = others
        .filter_map(|other| {
            Version::of_image(
                &seen
                    .host(other)
                    .ok()?
                    .manifests
                    .get()
                    .ok()?
                    .get(API_SERVER)?
                    .image,
            )
        })
        .collect();
    let is_running =
        Version::parse(&spec.kubernetes).is_some_and(|wanted| running.contains(&wanted));
    match running.last() {
        Some(newest) if seen.upgrading_to(spec).is_some() && !is_running => {
            Err(Refusal::Unchangeable {
                what: "kubernetesVersion".into(),
                is: newest.to_string(),
                wanted: format!("{}: name {newest} to replace {node}", spec.kubernetes),
            })
        }
        Some(_) | None => Ok(()),
    }
}
