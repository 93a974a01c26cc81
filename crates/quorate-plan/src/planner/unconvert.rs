//! Rolls back a conversion: everything points to the same server again as in the backup. The rollback is planned forward, from the data on the hosts.
//! Start at [`plan`].
//!
//! Everything that was installed for the new control-plane nodes and the load balancer stays, but the cluster no longer uses it. The hosts stop
//! sharing an address, unless the name of the original endpoint resolves to it.

use super::{
    convert::{Foreign, endpoint, switch_proxies},
    draft::Draft,
    preflight,
};
use crate::{
    Intent, Observation, Planning, Refusal,
    derived::quorum::Quorum,
    primitives::seen::Missing,
    state::{self, HostState, literal},
    step::Reason,
};

pub(super) fn plan(intent: &Intent, seen: &Observation) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    if draft.refused.is_empty()
        && let Err(refusal) = draft_way_back(intent, seen, &mut draft)
    {
        draft.refuse(refusal);
    }
    draft.finish()
}

fn draft_way_back(intent: &Intent, seen: &Observation, draft: &mut Draft) -> Result<(), Refusal> {
    one_control_plane_node(seen)?;
    let foreign = Foreign::of(intent, seen)?;
    let first = foreign.original.name.clone();
    let back = |on: &_, ensure| vec![foreign.step(on, ensure, Reason::TakenBack)];
    let workers = foreign.workers()?;
    if let Some(kept) = foreign.kept()? {
        // In the reverse order of the conversion.
        let mut nodes = vec![(foreign.original.clone(), true)];
        nodes.extend(workers.iter().map(|worker| (worker.clone(), false)));
        for (node, control_plane_node) in nodes.into_iter().rev() {
            let on = node.name.clone();
            let title = format!("Switch {on} back to the old address");
            let ensure = HostState::KubeconfigsRestored(state::KubeconfigsRestored {
                node,
                control_plane_node,
            });
            draft.stage(seen, &title, None, back(&on, ensure));
        }
        if let Some(server) = &kept.proxy {
            switch_proxies(&foreign, draft, server, literal(server).as_ref())?;
        }
        if let Some(server) = &kept.cluster_info {
            let ensure = HostState::ClusterInfo(state::ClusterInfo {
                server: server.clone(),
            });
            draft.stage(
                seen,
                "Point joining nodes back to the old address",
                None,
                back(&first, ensure),
            );
        }
        let node = foreign.original.clone();
        let ensure =
            HostState::ConfigurationRestored(state::ConfigurationRestored { node: node.clone() });
        let title = "Restore kubeadm's configuration";
        draft.stage(seen, title, None, back(&first, ensure));
        let ensure =
            HostState::ServingCertificateRestored(state::ServingCertificateRestored { node });
        draft.stage(
            seen,
            "Restore the original certificate",
            None,
            back(&first, ensure),
        );
    }
    let archived = |on: &_| {
        foreign.step(
            on,
            HostState::BackupArchived(state::BackupArchived {}),
            Reason::TakenBack,
        )
    };
    let steps = workers
        .iter()
        .map(|worker| archived(&worker.name))
        .collect();
    draft.stage(seen, "Archive the backups of the workers", None, steps);
    if foreign.intent.spec.shared_address().is_some() && !endpoint::needs_shared_address(&foreign)?
    {
        let sharers = foreign.intent.spec.balancers().map(|(node, _)| node);
        let steps = sharers.filter(|node| seen.host(node).is_ok()).map(|node| {
            foreign.step(
                node,
                HostState::SharedAddressRemoved(state::SharedAddressRemoved {}),
                Reason::TakenBack,
            )
        });
        draft.stage(seen, "Stop sharing the address", None, steps.collect());
    }
    // The backup of the control-plane node comes last, because the rollback depends on it.
    let title = "Archive the backup of the control-plane node";
    draft.stage(seen, title, None, vec![archived(&first)]);
    Ok(())
}

/// # Errors
/// [`Refusal::CannotRollBack`] if more than one control-plane node votes, [`Refusal::LearnerPresent`] if another one is about to.
fn one_control_plane_node(seen: &Observation) -> Result<(), Refusal> {
    let quorum = Quorum::of(seen)?.ok_or_else(|| Missing::not_looked("a running etcd"))?;
    let voters = quorum.voter_count();
    if voters > 1 {
        return Err(Refusal::CannotRollBack { voters });
    }
    match quorum.members.iter().find(|(_, member)| member.learner) {
        Some((id, member)) => Err(Refusal::LearnerPresent {
            member: *id,
            peer_urls: member.peer_urls.clone(),
            command: None,
        }),
        None => Ok(()),
    }
}
