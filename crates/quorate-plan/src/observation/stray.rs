//! Members that run a cluster of their own beside the real one, for example after a snapshot was restored by hand on one node.

use std::collections::{BTreeMap, BTreeSet};

use super::Observation;
use crate::{
    NodeName,
    primitives::seen::{Missing, Seen, Why},
};

impl Observation {
    /// The hosts whose etcd responds, by the ID of its cluster. Stray members are not included.
    pub fn etcd_clusters(&self) -> BTreeMap<&str, BTreeSet<&NodeName>> {
        let mut clusters: BTreeMap<&str, BTreeSet<&NodeName>> = BTreeMap::new();
        for (node, seen) in &self.etcd {
            if let Seen::Known {
                value: Some(view), ..
            } = seen
            {
                clusters.entry(&view.cluster_id).or_default().insert(node);
            }
        }
        clusters
    }

    /// The ID of the other cluster, if this host runs a stray member: most hosts have a quorum in one cluster, and this one has their CA but is in
    /// another.
    pub fn stray_cluster(&self, node: &NodeName) -> Option<&str> {
        match self.etcd.get(node)? {
            Seen::Unknown(Missing {
                why: Why::Stray { cluster },
                ..
            }) => Some(cluster),
            Seen::Unknown(_) | Seen::Known { .. } => None,
        }
    }

    /// A stray member and its API server describe another cluster, so no decision may use what they report.
    pub(super) fn disregard_strays(&mut self) {
        for (node, cluster) in self.strays() {
            let missing = |what: &str| Missing {
                what: format!("{what} on {node}"),
                why: Why::Stray {
                    cluster: cluster.clone(),
                },
            };
            self.etcd
                .insert(node.clone(), Seen::Unknown(missing("etcd")));
            self.api
                .insert(node.clone(), Seen::Unknown(missing("the API")));
        }
    }

    fn strays(&self) -> Vec<(NodeName, String)> {
        let clusters = self.etcd_clusters();
        if clusters.len() < 2 {
            return Vec::new();
        }
        // A host that was not observed may belong to either cluster.
        let may_run = self
            .etcd
            .keys()
            .filter(|node| !matches!(self.etcd_at(node), Ok(None)));
        let may_run = may_run.count();
        let has_quorum =
            |node: &NodeName| matches!(self.etcd_at(node), Ok(Some(view)) if view.linearizable);
        let ca = |node: &NodeName| self.host(node).ok()?.pki.get().ok()?.cluster_ca.as_ref();
        let is_majority = |nodes: &BTreeSet<&NodeName>| {
            2 * nodes.iter().filter(|node| has_quorum(node)).count() > may_run
        };
        let Some((real, members)) = clusters.iter().find(|(_, nodes)| is_majority(nodes)) else {
            return Vec::new();
        };
        // With another CA, the cluster file names a host of an unrelated cluster.
        let is_related = |node: &NodeName| {
            ca(node).is_some() && members.iter().any(|member| ca(member) == ca(node))
        };
        let mut strays = Vec::new();
        for (cluster, nodes) in clusters.iter().filter(|(cluster, _)| *cluster != real) {
            let related = nodes.iter().filter(|node| is_related(node));
            strays.extend(related.map(|node| ((*node).clone(), (*cluster).to_owned())));
        }
        strays
    }
}
