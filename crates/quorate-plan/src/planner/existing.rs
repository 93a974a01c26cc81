//! What an old cluster of another tool may need before it can be converted: new certificates, a later etcd, an upgrade. Start at [`unconverted`].

use quorate_base::releases::{self, JOINS_SINCE, SUPPORTED};

use super::{converge::Convergence, draft::Draft, situation};
use crate::{
    Goal, NodeName, Observation, Quorum, Reason, Refusal, Spec, Step,
    control_plane::pods::API_SERVER,
    derived::next_boot,
    primitives::{address::EndpointName, version::Version},
    spec::BalancerSpec,
    state,
};

/// The cluster as it runs, if the file describes it after a conversion in which no node has joined yet.
pub fn unconverted(spec: &Spec, seen: &Observation) -> Option<Spec> {
    let node = spec
        .control_plane
        .keys()
        .find(|node| situation::foreign(seen, node))?;
    let is_alone = match Quorum::of(seen) {
        Ok(Some(quorum)) => quorum.members.len() == 1,
        // Its certificates may have expired.
        Ok(None) | Err(_) => spec.control_plane.keys().all(|other| {
            other == node
                || matches!(
                    seen.host(other).and_then(|facts| facts.has_been_a_member()),
                    Ok(false)
                )
        }),
    };
    if !is_alone || spec.control_plane.len() == 1 {
        return None;
    }
    let mut running = spec.clone();
    running.control_plane.retain(|other, _| other == node);
    running.backups = None;
    let config = seen
        .api()
        .ok()
        .flatten()
        .and_then(|api| api.kubeadm.get().ok()?.as_ref());
    let endpoint = match config {
        Some(config) if config.endpoint.is_empty() => running.only_address()?.to_string(),
        Some(config) => config.endpoint.clone(),
        None => seen
            .host(node)
            .ok()?
            .kubeconfigs
            .get()
            .ok()?
            .get("admin.conf")?
            .strip_prefix("https://")?
            .to_owned(),
    };
    running.endpoint = EndpointName::parse(&endpoint)?;
    let has_balancer = spec.balancers().any(|(host, _)| {
        matches!(
            seen.host(host).and_then(|facts| facts.balancer.get()),
            Ok(Some(_))
        )
    });
    if !has_balancer {
        (running.balancer, running.hosts_file) = (BalancerSpec::External, false);
    }
    Some(running)
}

/// The newest version in the manifests of the API servers.
pub fn version(spec: &Spec, seen: &Observation) -> Option<Version> {
    seen.images_of(spec, API_SERVER)
        .filter_map(Version::of_image)
        .max()
}

/// The nodes without an ownership marker whose CA shows that they belong to this cluster. Without any marker, all control-plane nodes have to agree.
pub(super) fn unmarked<'a>(spec: &'a Spec, seen: &Observation) -> Vec<&'a NodeName> {
    let ca_of = |node| seen.host(node).ok()?.pki.get().ok()?.cluster_ca.as_ref();
    let nodes = || spec.control_plane.keys();
    let is_own = |node: &&NodeName| {
        seen.host(node)
            .is_ok_and(|facts| next_boot::is_own(spec, node, facts))
    };
    let agreed = || {
        nodes().find_map(ca_of).filter(|ca| {
            nodes().all(|node| situation::foreign(seen, node) && ca_of(node) == Some(ca))
        })
    };
    let ca = nodes().filter(is_own).find_map(ca_of).or_else(agreed);
    spec.machines()
        .map(|(node, ..)| node)
        .filter(|node| {
            ca.is_some()
                && ca_of(node) == ca
                && matches!(seen.host(node).and_then(|facts| facts.mark.get()), Ok(None))
        })
        .collect()
}

impl Convergence<'_> {
    /// Whether another tool has created the cluster. The rollback of a conversion has removed the note about that.
    pub(super) fn is_existing(&self) -> bool {
        self.settings.adopted.is_some()
            || self
                .spec
                .control_plane
                .keys()
                .all(|node| situation::foreign(self.seen, node))
    }

    /// Marks the hosts and the cluster, as `apply` would. Any other note of Quorate would make the cluster look like one of its own.
    pub(super) fn take_over(&self, draft: &mut Draft) {
        let (spec, Some(first)) = (
            self.spec,
            self.spec
                .control_plane
                .keys()
                .next()
                .filter(|_| self.is_existing()),
        ) else {
            return;
        };
        let marks = unmarked(spec, self.seen).into_iter().map(|node| {
            Step::on_host(
                node,
                state::Prepared::marked(spec, node).into(),
                Reason::Prerequisite,
            )
        });
        draft.add("Mark the hosts", None, marks.collect());
        draft.stage(
            self.seen,
            "Mark the existing cluster",
            None,
            vec![self.host(first, state::MarkedExisting {}.into(), Reason::ClusterLacks)],
        );
    }

    /// Refuses a new cluster with what only existing ones may have.
    pub(super) fn may_be_created(&self) -> Result<(), Refusal> {
        let spec = self.spec;
        let refuse = |reason| Err(Refusal::NotCreatable { reason });
        if Version::parse(&spec.kubernetes)
            .is_some_and(|version| version < Version::OLDEST_SUPPORTED)
        {
            return refuse(format!(
                "Kubernetes {} instead of {}",
                releases::listed(SUPPORTED),
                spec.kubernetes
            ));
        }
        match spec.peers().iter().any(|peer| {
            [peer.name.to_string(), peer.address.to_string()].contains(&spec.endpoint.host)
        }) {
            true => refuse(format!(
                "another endpoint than its node {}",
                spec.endpoint.host
            )),
            false => Ok(()),
        }
    }

    /// What an operator has to accept before a node joins. A conversion has its own findings, and nothing untested holds a recovery back.
    pub(super) fn untested_join(&self, node: &NodeName) -> Option<Refusal> {
        let is_old = Version::parse(&self.spec.kubernetes)
            .is_some_and(|version| version.minor() < JOINS_SINCE);
        let version = is_old.then(|| format!("joins before Kubernetes 1.{JOINS_SINCE}: run `quorate upgrade` first, unless a node is lost"));
        let unknowns: std::collections::BTreeSet<String> = version
            .into_iter()
            .chain(uncopied_kube_vip(self.seen))
            .collect();
        let applies = !unknowns.is_empty()
            && !matches!(
                self.intent.goal,
                Goal::Convert { .. } | Goal::Restore { .. }
            );
        Some(Refusal::Unproven {
            node: node.clone(),
            unknowns,
        })
        .filter(|refusal| applies && !refusal.accepted(&self.intent.accepted))
    }
}

/// Why new nodes do not get the cluster's kube-vip.
pub(super) fn uncopied_kube_vip(seen: &Observation) -> Option<String> {
    let why = seen.kube_vip()?.manifest.as_ref().err()?;
    Some(format!(
        "kube-vip {why}: write its manifest on each new control-plane node yourself, after the join"
    ))
}
