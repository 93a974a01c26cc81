//! Bootstraps the cluster, on all control-plane nodes or on the first one, and decides how to continue an interrupted bootstrap. Start at
//! [`Begun::of`].
//!
//! An initial member that still has its data continues, because initial members wait for each other. One whose disk was lost must not, because it may
//! have voted. If a majority of the initial members is left, the reinstalled one is removed and joins like any other node. Without a majority, and if
//! no host has a member marker yet, the cluster has not served any client. Then the remaining data is archived, and the bootstrap is restarted once.

use std::collections::BTreeSet;

use super::Convergence;
use crate::{
    NodeName, Observation, Refusal,
    control_plane::change::Change,
    derived::quorum::{Quorum, needed},
    guard::{permit, restartable},
    kubeadm::Peer,
    observation::Bootstrap,
    planner::{draft::Draft, leaving_node::LeavingNode},
    primitives::seen::Missing,
    state::{self, HostState},
    step::{Reason, SecretTransfer, Step},
};

/// A bootstrap, and how far its initial members can continue it.
#[derive(Debug, Default)]
pub(super) struct Begun {
    /// The bootstrap. `None`: the cluster exists, or none has to be bootstrapped.
    pub(super) bootstrap: Option<Bootstrap>,
    /// Initial members that were reinstalled after others had begun to write data.
    pub(super) late: BTreeSet<NodeName>,
    /// Those of them without any data: the member that etcd lists for them never ran, or is lost.
    pub(super) empty: BTreeSet<NodeName>,
    /// Initial members whose data is archived, so that the bootstrap can be restarted.
    pub(super) again: BTreeSet<NodeName>,
}

impl Begun {
    /// Judges the bootstrap that is in progress or about to begin.
    ///
    /// # Errors
    /// [`Refusal::BootstrapFailed`] if it was restarted before; [`Missing`] if an initial member was not observed.
    pub(super) fn of(seen: &Observation, bootstrap: Option<Bootstrap>) -> Result<Self, Refusal> {
        let Some(mut bootstrap) = bootstrap else {
            return Ok(Self::default());
        };
        let mut noted = BTreeSet::new();
        let mut with_data = BTreeSet::new();
        for node in &bootstrap.nodes {
            let facts = seen.host(node)?;
            if facts.bootstrap.get()?.is_some() {
                noted.insert(node.clone());
            }
            if facts.etcd_data.get()?.wal {
                with_data.insert(node.clone());
            }
        }
        let late: BTreeSet<NodeName> = if noted.is_disjoint(&with_data) {
            // No host has written data yet, so hosts without a record of the bootstrap can still get one.
            BTreeSet::new()
        } else {
            bootstrap.nodes.difference(&noted).cloned().collect()
        };
        let decides = match Quorum::of(seen) {
            Ok(quorum) => quorum.is_some(),
            Err(_) => false,
        };
        if decides || noted.len() >= needed(bootstrap.nodes.len()) || late.is_empty() {
            return Ok(Self {
                bootstrap: Some(bootstrap),
                empty: late.difference(&with_data).cloned().collect(),
                late,
                again: BTreeSet::new(),
            });
        }
        restartable(seen, &bootstrap.nodes)?;
        // The hosts with data were not restarted before. Another host, whose data was just archived, may have the new count already.
        bootstrap.restarts = Bootstrap::RESTARTS_MAX;
        Ok(Self {
            bootstrap: Some(bootstrap),
            again: noted,
            ..Self::default()
        })
    }
}

impl Convergence<'_> {
    /// Plans the bootstrap on these initial members: all of them except those that were reinstalled.
    pub(super) fn plan_bootstrap(
        &self,
        draft: &mut Draft,
        bootstrap: &Bootstrap,
        initial_members: &BTreeSet<NodeName>,
    ) -> Result<(), Refusal> {
        let stages_before = draft.planning_stages.len();
        let bootstraps = Change::Bootstrap {
            nodes: bootstrap.nodes.clone(),
        };
        let change = Some(bootstraps.clone());
        let first = initial_members
            .first()
            .ok_or_else(|| Missing::not_looked("an initial control-plane node"))?;
        let archived = self.again.iter().map(|node| {
            let bootstrap = bootstrap.clone();
            let archived = HostState::BootstrapArchived(state::BootstrapArchived { bootstrap });
            self.host(node, archived, Reason::BootstrapsAgain)
        });
        draft.stage(
            self.seen,
            "Archive the data of the failed bootstrap",
            change.clone(),
            archived.collect(),
        );
        draft.to_be_removed.extend(self.again.iter().cloned());
        let authority = |of| {
            HostState::Authority(state::Authority {
                bootstrap: Some(bootstrap.clone()),
                of,
            })
        };
        let made = vec![self.host(first, authority(None), Reason::Bootstraps)];
        draft.stage(
            self.seen,
            "Create the certificate authorities",
            change.clone(),
            made,
        );
        let handed = initial_members.iter().skip(1).map(|node| Step {
            secret_transfer: Some(SecretTransfer::CaSet {
                from: first.clone(),
            }),
            ..self.host(node, authority(Some(first.clone())), Reason::Bootstraps)
        });
        draft.stage(
            self.seen,
            "Copy the certificate authorities to the other hosts",
            change.clone(),
            handed.collect(),
        );

        self.create_key(draft, initial_members);

        let members: BTreeSet<Peer> = bootstrap.nodes.iter().map(|node| self.peer(node)).collect();
        let mut steps = Vec::new();
        for peer in members
            .iter()
            .filter(|peer| initial_members.contains(&peer.name))
        {
            let (settings, node) = (self.settings.clone(), peer.clone());
            // The kubelet comes last, so that it finds all manifests when it starts.
            for ensure in [
                HostState::Certificates(state::Certificates {
                    settings: settings.clone(),
                    node: node.clone(),
                }),
                HostState::ControlPlane(state::ControlPlane {
                    settings: settings.clone(),
                    node: node.clone(),
                }),
                HostState::EtcdMember(state::EtcdMember {
                    settings: settings.clone(),
                    node: node.clone(),
                    initial_members: members.clone(),
                }),
                HostState::Kubelet(state::Kubelet {
                    settings,
                    node: node.clone(),
                }),
                HostState::Serving(state::Serving { node }),
            ] {
                steps.push(self.host(&peer.name, ensure, Reason::Bootstraps));
            }
        }
        draft.stage(self.seen, "Bootstrap the control plane", change, steps);
        // Judged before the first host is prepared: a host with data cannot be an initial member, and the operator should know that now.
        if draft.planning_stages.len() > stages_before {
            let _permitted = permit(self.seen, &bootstraps, &self.intent.accepted)?;
        }
        Ok(())
    }

    /// Joins an initial member that was reinstalled, after its old member was removed from etcd.
    pub(super) fn join_late(
        &self,
        draft: &mut Draft,
        first: &NodeName,
        node: &NodeName,
    ) -> Result<(), Refusal> {
        let Ok(quorum) = self.quorum() else {
            draft.wait(
                node,
                format!(
                    "{node} was reinstalled: it joins after the others have finished the bootstrap"
                ),
            );
            return Ok(());
        };
        if !self.voters.contains(node) {
            let joining_node = std::slice::from_ref(node);
            self.render_manifests(draft, joining_node)?;
            self.issue(draft, first, joining_node);
        }
        let listed = quorum.by_peer_url(&self.peer(node).peer_url());
        if let Some((id, member)) = listed
            && !member.learner
            && !self.voters.contains(node)
        {
            // The listed member never voted, or its data is lost. That its host responds makes no difference.
            let leaving_node =
                LeavingNode::never_started(node, self.peer(node).address, id, member);
            self.remove(
                draft,
                first,
                &leaving_node,
                quorum.voter_count(),
                Some(node),
                [],
            );
            self.clear_places(draft, first, &leaving_node);
            draft.to_be_removed.insert(node.clone());
        }
        let disk = self.etcd_volume(node).into_iter().collect();
        draft.stage(
            self.seen,
            &format!("Prepare the disk of {node}"),
            None,
            disk,
        );
        self.join(draft, first, node)
    }

    /// Plans the empty-data guard. From then on no control-plane node can come back as a voter without the data that it had confirmed, and the
    /// bootstrap cannot be restarted. The bootstrap is finished together with that, unless an initial member was reinstalled: such a host is only
    /// recognized by the unfinished bootstrap.
    pub(super) fn guard(&self, draft: &mut Draft, nodes: &BTreeSet<NodeName>) {
        let mut steps: Vec<Step> = nodes
            .iter()
            .map(|node| {
                self.host(
                    node,
                    HostState::Guarded(state::Guarded {}),
                    Reason::Protects,
                )
            })
            .collect();
        if self.late.is_empty() {
            steps.extend(self.bootstrap_finished(nodes));
        }
        draft.stage(self.seen, "Install the empty-data guard", None, steps);
    }

    pub(super) fn bootstrap_finished(&self, nodes: &BTreeSet<NodeName>) -> Vec<Step> {
        let over = |node| {
            self.host(
                node,
                HostState::BootstrapFinished(state::BootstrapFinished {}),
                Reason::Protects,
            )
        };
        nodes.iter().map(over).collect()
    }
}
