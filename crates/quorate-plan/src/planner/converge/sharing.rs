//! Control-plane nodes that run load balancers behind a shared address: which of them share it, and when. Start at [`Convergence::share`].
//!
//! A host has to know its peers before it may hold the address, and its peers have to know the host before that. Otherwise two hosts would hold the
//! address at the same time. The cluster would still work, because both forward to the same API servers, but connected clients would be interrupted.
//! So peers are added before a host begins to share the address, and removed after it has stopped.

use std::collections::BTreeSet;

use super::Convergence;
use crate::{
    Goal, NodeName, Seen,
    kubeadm::Peer,
    planner::{
        draft::Draft,
        leaving_node::{Departure, LeavingNode},
    },
    state::{self, HostState},
    step::{Reason, Step},
};

const TITLE: &str = "Share the endpoint's address";

impl Convergence<'_> {
    /// Hosts with load balancers that steps can be planned for. A control-plane node that does not respond does not delay the others: it gets its
    /// steps when it responds again. So does a host that a conversion leaves out to add the third voter.
    pub(in crate::planner) fn balancers(&self) -> impl Iterator<Item = &NodeName> {
        let are_control_plane = self.spec.shared_address().is_some();
        let converts = matches!(self.intent.goal, Goal::Convert { .. });
        self.spec
            .balancers()
            .map(|(node, _)| node)
            .filter(move |node| !are_control_plane || self.seen.host(node).is_ok())
            .filter(move |node| !converts || self.meant(node))
    }

    /// These control-plane nodes begin to share the address, once their load balancers have a backend.
    pub(in crate::planner) fn share(&self, draft: &mut Draft, nodes: &BTreeSet<NodeName>) {
        let steps = nodes
            .iter()
            .filter_map(|node| self.shared_address(&self.peer(node), &BTreeSet::new()));
        draft.stage(self.seen, TITLE, None, steps.collect());
    }

    /// A joining node begins to share the address, after the nodes that already share it have it as a peer. `leaving_nodes` will be removed later.
    pub(in crate::planner) fn share_as_well(
        &self,
        draft: &mut Draft,
        node: &NodeName,
        leaving_nodes: &BTreeSet<Peer>,
    ) {
        let others = self.voters.iter().filter(|other| *other != node);
        let others = others
            .map(|other| self.peer(other))
            .chain(leaving_nodes.clone());
        let shares = |other: &Peer| {
            let sharing = self.seen.host(&other.name).map(|facts| &facts.sharing);
            matches!(sharing, Ok(Seen::Known { value, .. }) if value.share.is_some())
        };
        let steps = others
            .filter(shares)
            .filter_map(|other| self.shared_address(&other, &BTreeSet::new()))
            .filter(|step| !draft.plans(step));
        let steps = steps.collect();
        let title = format!("Add {node} as a peer of the shared address");
        draft.stage(self.seen, &title, None, steps);
        let step = self.shared_address(&self.peer(node), leaving_nodes);
        draft.stage(self.seen, TITLE, None, step.into_iter().collect());
    }

    /// `None`: the control-plane nodes share no address.
    fn shared_address(&self, node: &Peer, leaving_nodes: &BTreeSet<Peer>) -> Option<Step> {
        let ensure = HostState::SharedAddress(state::SharedAddress {
            node: node.clone(),
            address: self.spec.shared_address()?,
            port: self.spec.endpoint.port,
            peers: self.spec.peers().union(leaving_nodes).cloned().collect(),
        });
        Some(self.host(&node.name, ensure, Reason::Ready))
    }

    /// The nodes that leave and may hold the address until they are removed.
    pub(in crate::planner) fn sharers<'l>(
        &self,
        leaving_nodes: impl Iterator<Item = &'l LeavingNode>,
    ) -> BTreeSet<Peer> {
        leaving_nodes
            .filter(|leaving_node| leaving_node.departure == Departure::Politely)
            .filter_map(|leaving_node| {
                Some(Peer {
                    name: leaving_node.node.clone()?,
                    address: *leaving_node.addresses.first()?,
                })
            })
            .collect()
    }

    /// What happens before a node is removed: it stops sharing the address, the nodes in `next_to_go` do so too, and the load balancers remove it as
    /// a backend. Empty if no address is shared.
    ///
    /// This comes before leadership moves. Control-plane nodes with load balancers also report the state of etcd, and reports from the moment of the
    /// move may contradict each other.
    pub(in crate::planner) fn give_up<'l>(
        &self,
        draft: &Draft,
        leaving_node: &LeavingNode,
        next_to_go: impl IntoIterator<Item = &'l LeavingNode>,
        because: &Reason,
    ) -> Vec<Step> {
        let others = next_to_go.into_iter();
        let others = others.filter_map(|other| self.unshare(other, because.clone()));
        let own = self.unshare(leaving_node, because.clone());
        let mut steps: Vec<Step> = own.into_iter().chain(others).collect();
        if !steps.is_empty() {
            steps.extend(self.backend_removed(leaving_node, because.clone()));
        }
        steps.retain(|step| !draft.plans(step));
        steps
    }

    /// A host that responds stops sharing the address before its API server stops.
    fn unshare(&self, leaving_node: &LeavingNode, because: Reason) -> Option<Step> {
        self.spec.shared_address()?;
        match leaving_node.departure {
            Departure::Politely | Departure::Sick => {}
            // If the host responds at all, it is reset.
            Departure::Silently(_) | Departure::Left => return None,
        }
        let gone = HostState::SharedAddressRemoved(state::SharedAddressRemoved {});
        Some(self.host(leaving_node.node.as_ref()?, gone, because))
    }

    /// The other hosts remove a node from their peers if it left for good.
    pub(in crate::planner) fn peer_removed(&self, leaving_node: &LeavingNode) -> Vec<Step> {
        let (Some(_), Some(peer)) = (self.spec.shared_address(), &leaving_node.node) else {
            return Vec::new();
        };
        // A node that joins again after a reset has the address that its peers know.
        if self.spec.machine(peer).is_some() {
            return Vec::new();
        }
        self.balancers()
            .map(|node| {
                let gone = HostState::SharedAddressPeerRemoved(state::SharedAddressPeerRemoved {
                    peer: peer.clone(),
                });
                self.host(node, gone, Reason::LeftBehind)
            })
            .collect()
    }
}
