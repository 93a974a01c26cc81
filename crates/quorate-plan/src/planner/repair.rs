//! Rolls back what was interrupted, and deletes what was left behind. No node joins, and no member is removed that may still be useful: other
//! commands do that.

use std::collections::BTreeSet;

use super::{
    converge::Convergence,
    draft::Draft,
    leaving_node::{LeavingNode, has_marker, has_member_data},
    remove::odd_end,
    situation,
};
use crate::{
    Intent, NodeName, Observation, Planning, Refusal,
    derived::{
        health::{Account, Condition, kubelet_lives, moved_member},
        quorum::Quorum,
    },
    kubeadm::Peer,
    primitives::seen::Missing,
    state::{self, HostState},
    step::{Reason, Step},
};

pub(super) fn plan(intent: &Intent, seen: &Observation) -> Planning {
    let mut draft = Draft::default();
    if let Err(refusal) = draft_repair(intent, seen, &mut draft) {
        draft.refuse(refusal);
    }
    draft.finish()
}

fn draft_repair(intent: &Intent, seen: &Observation, draft: &mut Draft) -> Result<(), Refusal> {
    let convergence = Convergence::of_running(intent, seen, BTreeSet::new(), Reason::LeftBehind)?;
    let quorum = convergence.quorum()?;
    let first = convergence.remover(&BTreeSet::new())?;
    let mut voters = quorum.voter_count();
    let mut leaving = Vec::new();
    for (id, member) in &quorum.members {
        let condition = Condition::of(seen, &quorum, *id, member);
        if !member.learner && !is_gone(intent, &condition, &member.peer_urls) {
            continue;
        }
        let leaving_node = if member.learner {
            // A learner has no vote, so it does not matter whether its host is dead.
            Some(LeavingNode::learner(intent, seen, *id, member)?)
        } else {
            voters -= 1;
            LeavingNode::of_member(intent, seen, &quorum, *id, member, draft)?
        };
        leaving.extend(leaving_node);
    }
    if voters != quorum.voter_count() {
        odd_end(intent, &quorum, voters)?;
    }
    // Learners come first, because they block every other change.
    leaving.sort_by_key(|leaving_node| leaving_node.votes());
    let mut left = convergence.left_behind(&quorum, &leaving);
    left.retain(|leaving_node| is_left(intent, seen, leaving_node));
    leaving.extend(left);
    let mut voters = quorum.voter_count();
    convergence.disarm(draft, &first)?;
    for leaving_node in &leaving {
        convergence.remove(draft, &first, leaving_node, voters, None, []);
        voters -= usize::from(leaving_node.votes());
    }
    for leaving_node in &leaving {
        convergence.clear_away(draft, &first, leaving_node);
    }
    unfinished(intent, &convergence, &quorum, draft)?;
    single_holder(seen, draft);
    uncordon(intent, seen, &first, draft)?;
    let steps = vec![
        convergence.host(
            &first,
            HostState::TokensDeleted(state::TokensDeleted {}),
            Reason::LeftBehind,
        ),
        convergence.host(
            &first,
            HostState::UploadedCertsDeleted(state::UploadedCertsDeleted {}),
            Reason::LeftBehind,
        ),
    ];
    draft.stage(
        seen,
        "Delete join tokens and uploaded certificates",
        None,
        steps,
    );
    Ok(())
}

/// Which of several holders has the leftover address is unknown, so keepalived restarts on all of them.
fn single_holder(seen: &Observation, draft: &mut Draft) {
    let holders = seen.holders();
    let steps = holders
        .iter()
        .map(|node| Step::on_host(node, state::SingleHolder {}.into(), Reason::Unfinished));
    draft.stage(
        seen,
        "Remove leftover copies of the shared address",
        None,
        steps.collect(),
    );
}

/// Brings back the nodes that an abandoned operation has drained. One that is not Ready could not take pods anyway.
fn uncordon(
    intent: &Intent,
    seen: &Observation,
    first: &NodeName,
    draft: &mut Draft,
) -> Result<(), Missing> {
    let Ok(Some(api)) = seen.api() else {
        return Ok(());
    };
    let dns = api.cluster_dns.get()?;
    let nodes = api.nodes.get()?.iter().filter(|(node, object)| {
        object.ready && dns.is_cordoned_by_quorate(node) && intent.spec.machine(node).is_some()
    });
    let steps = nodes.map(|(node, _)| {
        let uncordoned = state::Uncordoned {
            node: node.clone(),
            not_boot: String::new(),
        };
        Step::on_host(first, uncordoned.into(), Reason::Unfinished)
    });
    draft.stage(
        seen,
        "Let pods return to drained nodes",
        None,
        steps.collect(),
    );
    Ok(())
}

/// If the cluster does not have the endpoint of the file yet, `repair` does not work for it. Then an operator has to remove learners and members that
/// never started with etcdctl. This adds the command to the refusals about them.
pub(super) fn or_by_hand(intent: &Intent, seen: &Observation, refused: &mut [Refusal]) {
    if situation::unchanged(&intent.spec, seen).is_ok() {
        return;
    }
    let views = seen.etcd.values();
    let mut views = views.filter_map(|view| view.get().ok()?.as_ref());
    // kubeadm names a member after its node.
    let node: Option<NodeName> = views
        .find(|view| view.linearizable)
        .and_then(|view| view.members.get(&view.member)?.name.parse().ok());
    for refusal in refused {
        if let Refusal::LearnerPresent {
            member, command, ..
        }
        | Refusal::MemberUnstarted {
            member, command, ..
        } = refusal
        {
            *command = Some(etcdctl(node.as_ref(), &format!("member remove {member}")));
        }
    }
}

/// The command that runs etcdctl in etcd's pod, because kubeadm does not install etcdctl on the host.
pub(super) fn etcdctl(node: Option<&NodeName>, arguments: &str) -> String {
    match node {
        Some(node) => format!(
            "kubectl -n kube-system exec etcd-{node} -- etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt --key=/etc/kubernetes/pki/etcd/healthcheck-client.key {arguments}"
        ),
        None => format!("etcdctl {arguments}"),
    }
}

/// Whether a voter is of no use any more: it never started, or the file no longer names it and it is dead or has lost its data. Other commands
/// replace such members if the file names them, and remove members that are alive.
fn is_gone(intent: &Intent, condition: &Condition, peer_urls: &BTreeSet<String>) -> bool {
    let named = intent
        .spec
        .peers()
        .iter()
        .any(|peer| peer_urls.contains(&peer.peer_url()));
    match condition {
        Condition::Unstarted => true,
        Condition::Emptied | Condition::Dead(_) => !named,
        Condition::Unreached(accounts) => {
            !named
                && matches!(
                    (&accounts.peers, &accounts.kubelet),
                    (Account::Gone(_), Account::Gone(_))
                )
        }
        Condition::Healthy
        | Condition::Mute { .. }
        | Condition::Sick { .. }
        | Condition::Doubtful(_) => false,
    }
}

/// Whether a node was left behind. If the operator's machine does not know the node and its kubelet still renews its lease, something still runs
/// there.
fn is_left(intent: &Intent, seen: &Observation, leaving_node: &LeavingNode) -> bool {
    leaving_node.node.as_ref().is_none_or(|node| {
        intent.removed_from_spec.contains_key(node) || !kubelet_lives(seen, node)
    })
}

/// Resets hosts in the file that have data of an etcd member but are no members: their join was interrupted, or their member was removed and the host
/// came back.
fn unfinished(
    intent: &Intent,
    convergence: &Convergence<'_>,
    quorum: &Quorum,
    draft: &mut Draft,
) -> Result<(), Missing> {
    for (node, machine) in &intent.spec.control_plane {
        let peer = Peer {
            name: node.clone(),
            address: machine.address,
        };
        let votes = quorum
            .by_peer_url(&peer.peer_url())
            .is_some_and(|(_, member)| !member.learner && member.started());
        // A host that does not respond is checked when it responds again.
        let Ok(facts) = convergence.seen.host(node) else {
            continue;
        };
        // Its member still votes under the old address, and only `replace` removes it.
        let has_moved = moved_member(intent, quorum, node).is_some();
        if !votes && !has_moved && has_marker(intent, facts) && has_member_data(facts)? {
            let reset = convergence.reset_of(node, machine.address);
            let title = format!("Roll back the join of {node}");
            draft.stage(convergence.seen, &title, None, vec![reset]);
        }
    }
    Ok(())
}
