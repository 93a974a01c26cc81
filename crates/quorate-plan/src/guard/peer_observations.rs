//! What a host gets to know about the others, besides its own observation. This is only what its guard may need, because every request contains it.
//! Start at [`Observation::peer_observations`].

use std::collections::BTreeMap;

use crate::{
    Change, NodeName, Observation, Spec,
    observation::HostFacts,
    primitives::seen::{Missing, Seen},
    state::{self, HostState},
};

impl Observation {
    /// The observations for a host that has to reach the end states `asked`. For that host, everything that is left out was not observed, so a guard
    /// that needs it refuses.
    pub fn peer_observations<'a>(
        &self,
        spec: &Spec,
        change: Option<&Change>,
        asked: impl IntoIterator<Item = &'a HostState>,
    ) -> Self {
        let asked: Vec<&HostState> = asked.into_iter().collect();
        if change.is_none() && asked.iter().all(|ensure| is_its_own_matter(ensure)) {
            return Self::default();
        }
        let named = |node: &NodeName| asked.iter().any(|ensure| is_about(ensure, node));
        // A worker that is known to run neither etcd nor an API server has no evidence.
        let has_evidence = |node: &NodeName| {
            let runs_neither = matches!(self.etcd_at(node), Ok(None))
                && matches!(self.api_at(node), Ok(None))
                && self.host(node).is_ok();
            !(spec.workers.contains_key(node) && runs_neither) || named(node)
        };
        let hosts = self.hosts.iter().filter(|(node, _)| has_evidence(node));
        Self {
            hosts: hosts
                .map(|(node, facts)| (node.clone(), without_fence(node, facts)))
                .collect(),
            etcd: part(&self.etcd, has_evidence),
            api: part(&self.api, has_evidence),
            infra: part(&self.infra, has_evidence),
            targets: self.targets.clone(),
            sightings: part(&self.sightings, has_evidence),
            ..Observation::default()
        }
    }
}

fn part<T: Clone>(
    of: &BTreeMap<NodeName, T>,
    wanted: impl Fn(&NodeName) -> bool,
) -> BTreeMap<NodeName, T> {
    of.iter()
        .filter(|(node, _)| wanted(node))
        .map(|(node, seen)| (node.clone(), seen.clone()))
        .collect()
}

/// Leaves out the fencing state of the other hosts. A host only uses its own one, and the others contain the complete operation.
fn without_fence(node: &NodeName, facts: &Seen<HostFacts>) -> Seen<HostFacts> {
    let mut facts = facts.clone();
    if let Seen::Known { value, .. } = &mut facts {
        value.fencing = Seen::Unknown(Missing::not_looked(format!("the fence of {node}")));
    }
    facts
}

/// Whether the host's own observation is sufficient to decide whether the end state is allowed and reached.
fn is_its_own_matter(ensure: &HostState) -> bool {
    matches!(
        ensure,
        HostState::Prepared(_)
            | HostState::Bundle(_)
            | HostState::CasRenewed(_)
            | HostState::CasLoaded(_)
            | HostState::Hardened(_)
            | HostState::KubeletServing(_)
            | HostState::Components(_)
            | HostState::Images(state::Images { of: None, .. })
            | HostState::LoadBalancer(_)
            | HostState::Keepalived(_)
            | HostState::RestoreStaged(_)
            | HostState::UpgradeStaged(_)
            | HostState::UpgradeFinished(_)
            | HostState::RestoreFinished(_)
    )
}

/// Whether one host acts for `node`, whose facts show whether the end state is reached.
fn is_about(ensure: &HostState, node: &NodeName) -> bool {
    match ensure {
        HostState::Proxy(state::Proxy { node: on, .. })
        | HostState::NodeDeleted(state::NodeDeleted { node: on }) => on == node,
        _ => false,
    }
}
