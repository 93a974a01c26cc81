//! Converts a cluster that another tool created with one control-plane node: it gets the endpoint and the control-plane nodes of its file. Start at
//! [`plan`]. [`obstacles`] has everything that prevents a conversion, and [`client_check`] finds clients that still use the old address.
//! `docs/contributing/design/0005-conversion.md` explains the order.
//!
//! The original control-plane node keeps serving its old address, so every stage before the first join can be rolled back: see [`super::unconvert`].

pub mod adoption;
pub(super) mod client_check;
pub(super) mod endpoint;
mod foreseen;
pub mod image_supply;
mod inherited;
mod note;
pub(super) mod obstacles;
mod third_voter;

use std::collections::{BTreeMap, BTreeSet};

use super::{converge::Convergence, draft::Draft, preflight, records, situation};
use crate::{
    Goal, Intent, NodeName, Observation, Planning, Refusal,
    control_plane::adopted::Adopted,
    derived::quorum::Quorum,
    intent::Checkpoint,
    kubeadm::{ClusterSettings, KUBE_PROXY, Peer},
    observation::{ApiView, HostFacts, OriginalObjects},
    primitives::seen::Missing,
    state::{self, HostState},
    step::{Reason, Step},
};

pub(super) fn plan(
    intent: &Intent,
    seen: &Observation,
    pause_after: Option<Checkpoint>,
) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    if !draft.refused.is_empty() {
        return draft.finish();
    }
    if let Some(planning) = preflight::stopped_machines(intent, seen) {
        return planning;
    }
    let away = workers_away(intent, seen);
    for refusal in preflight::refusals_of(intent, seen, |node| !away.contains_key(node)) {
        draft.refuse(refusal);
    }
    for (node, missing) in away {
        let seen = missing.to_string();
        let refusal = Refusal::WorkerUnreachable { node, seen };
        if !refusal.accepted(&intent.accepted) {
            draft.refuse(refusal);
        }
    }
    if intent.bundle.kubernetes != intent.spec.kubernetes {
        draft.refuse(Refusal::BundleVersion {
            bundle: intent.bundle.kubernetes.clone(),
            wanted: intent.spec.kubernetes.clone(),
        });
    }
    let drafted = Foreign::of(intent, seen)
        .and_then(|foreign| Conversion::of(&foreign, &mut draft)?.draft(&mut draft, pause_after));
    if let Err(refusal) = drafted {
        draft.refuse(refusal);
    }
    let whole = draft.finish();
    if pause_after.is_none()
        && third_voter::is_held_up(intent, seen, &whole)
        && let Some(joins) = third_voter::plan(intent, seen)
    {
        return joins;
    }
    whole
}

/// Workers that do not respond. They cannot be switched to the endpoint now. The operator decides whether to skip them.
fn workers_away(intent: &Intent, seen: &Observation) -> BTreeMap<NodeName, Missing> {
    let unknown = |node: &NodeName| Some((node.clone(), seen.host(node).err()?));
    intent.spec.workers.keys().filter_map(unknown).collect()
}

/// A cluster that another tool created: its state now, and its original settings.
pub(super) struct Foreign<'a> {
    pub(super) intent: &'a Intent,
    pub(super) seen: &'a Observation,
    /// The original control-plane node.
    pub(super) original: Peer,
    pub(super) facts: &'a HostFacts,
    pub(super) api: &'a ApiView,
    /// Control-plane nodes that vote.
    pub(super) voters: BTreeSet<NodeName>,
    /// Workers that do not respond. They are skipped, and a later conversion switches them.
    pub(super) away: BTreeSet<NodeName>,
}

impl<'a> Foreign<'a> {
    /// # Errors
    /// Refusals about etcd's members; [`Missing`] if the control-plane node or its API was not observed.
    pub(super) fn of(intent: &'a Intent, seen: &'a Observation) -> Result<Self, Refusal> {
        obstacles::external_etcd(seen)?;
        let quorum = Quorum::of(seen)?.ok_or_else(|| Missing::not_looked("a running etcd"))?;
        obstacles::peer_urls(intent, seen, &quorum)?;
        let voters = situation::voters(&intent.spec, seen, None)?;
        let established = situation::established(seen, &voters)?;
        let original = established
            .first()
            .and_then(|node| intent.spec.peer(node))
            .ok_or_else(|| Missing::not_looked("a control-plane node that votes"))?;
        let facts = seen.host(&original.name)?;
        let api = seen
            .api()?
            .ok_or_else(|| Missing::not_looked("the cluster's API"))?;
        Ok(Self {
            intent,
            seen,
            original,
            facts,
            api,
            voters,
            // A rollback needs the backup of every host, so it does not start if one of them does not respond.
            away: match intent.goal {
                Goal::Unconvert => BTreeSet::new(),
                _ => workers_away(intent, seen).into_keys().collect(),
            },
        })
    }

    /// The cluster's objects in the backup. `None`: the conversion has not started.
    pub(super) fn kept(&self) -> Result<Option<&'a OriginalObjects>, Missing> {
        let backup = self.facts.conversion()?.backup.get()?.as_ref();
        Ok(backup.and_then(|backup| backup.objects.as_ref()))
    }

    /// The configuration that the cluster was created with. The backup takes precedence, so that the result stays the same while `kubeadm-config` is
    /// changed.
    pub(super) fn adopted(&self) -> Result<&'a Adopted, Refusal> {
        if let Some(kept) = self.kept()? {
            return Ok(&kept.adopted);
        }
        let config = self.api.kubeadm.get()?.as_ref();
        let adopted = config.and_then(|config| config.adopted.as_deref());
        adopted.ok_or_else(|| Refusal::NotConvertible {
            what: "ConfigMap kube-system/kubeadm-config".into(),
            seen: "no ConfigMap written by kubeadm".into(),
            way: "Quorate only converts clusters that kubeadm created".into(),
            fixable: false,
        })
    }

    /// The original `controlPlaneEndpoint`. Empty: there was none.
    fn old_endpoint(&self) -> Result<&'a str, Missing> {
        if let Some(kept) = self.kept()? {
            return Ok(&kept.endpoint);
        }
        let config = self.api.kubeadm.get()?.as_ref();
        Ok(config.map_or("", |config| config.endpoint.as_str()))
    }

    /// Servers that clients must no longer use: the control-plane node's own address, and the cluster's previous endpoint.
    pub(super) fn old_servers(&self) -> Result<BTreeSet<String>, Missing> {
        let own = format!("https://{}:6443", self.original.address);
        let mut old: BTreeSet<String> = [own].into();
        let before = self.old_endpoint()?;
        if !before.is_empty() {
            let port = if before.contains(':') { "" } else { ":6443" };
            old.insert(format!("https://{before}{port}"));
        }
        old.remove(&format!("https://{}", self.intent.spec.endpoint));
        Ok(old)
    }

    /// The workers in the file that have joined the cluster and respond, in order.
    pub(super) fn workers(&self) -> Result<Vec<Peer>, Missing> {
        let mut found = Vec::new();
        let workers = self.intent.spec.workers.keys();
        for node in workers.filter(|node| !self.away.contains(*node)) {
            let joined = self
                .seen
                .host(node)?
                .kubeconfigs
                .get()?
                .contains_key("kubelet.conf");
            if joined {
                found.extend(self.intent.spec.peer(node));
            }
        }
        Ok(found)
    }

    /// Whether the cluster has kubeadm's kube-proxy. Some pod networks replace it.
    pub(super) fn has_kube_proxy(&self) -> Result<bool, Missing> {
        Ok(self.api.workloads.get()?.contains_key(KUBE_PROXY))
    }

    /// Nodes that run kube-proxy, in the order in which they are switched. Workers come first, because the control plane does not depend on them.
    pub(super) fn proxies(&self) -> Result<Vec<NodeName>, Missing> {
        if !self.has_kube_proxy()? {
            return Ok(Vec::new());
        }
        let mut nodes: Vec<NodeName> = self.workers()?.into_iter().map(|peer| peer.name).collect();
        nodes.push(self.original.name.clone());
        Ok(nodes)
    }

    /// The settings of the converted cluster: the original ones with the new endpoint, and with all old and new certificate names.
    pub(super) fn settings(&self) -> Result<ClusterSettings, Refusal> {
        let spec = &self.intent.spec;
        let kind = situation::machine_kind(spec, self.seen)?;
        let mut adopted = self.adopted()?.clone().like(self.facts)?;
        // The original configuration may be from before `etcd upgrade`.
        if self
            .api
            .notes
            .get()?
            .as_ref()
            .is_some_and(|notes| notes.contains_key(state::EtcdImageRecorded::NOTE))
            && let Some(etcd) = self.facts.manifests.get()?.get("etcd")
        {
            adopted.pin_etcd(&etcd.image);
        }
        let mut settings = situation::settings(self.intent, self.seen, kind, Some(adopted));
        let serving = self.facts.pki.get()?.certificates.get("pki/apiserver.crt");
        let names = serving.into_iter().flat_map(|serving| &serving.sans);
        // kubeadm adds these names itself.
        let own = |name: &&String| !name.starts_with("kubernetes");
        settings.sans.extend(names.filter(own).cloned());
        if let Some((host, _)) = self.old_endpoint()?.rsplit_once(':') {
            settings.sans.insert(host.to_owned());
        }
        Ok(settings)
    }

    pub(super) fn step(&self, on: &NodeName, ensure: HostState, because: Reason) -> Step {
        Step::on_host(on, ensure, because)
    }
}

struct Conversion<'a> {
    foreign: &'a Foreign<'a>,
    convergence: Convergence<'a>,
    old: BTreeSet<String>,
}

impl<'a> Conversion<'a> {
    fn of(foreign: &'a Foreign<'a>, draft: &mut Draft) -> Result<Self, Refusal> {
        for refusal in obstacles::all(foreign)? {
            draft.refuse(refusal);
        }
        let mut convergence = Convergence::of_foreign(
            foreign.intent,
            foreign.seen,
            foreign.settings()?,
            foreign.voters.clone(),
        );
        let Foreign { intent, seen, .. } = foreign;
        if Quorum::of(seen)?.is_some_and(|quorum| quorum.members.len() == 1) {
            convergence.targets_told(draft);
            let leads =
                records::one_control_plane_node(intent, seen, &foreign.original, &foreign.away);
            if let Err(refusal) = leads {
                draft.refuse(refusal);
            }
        }
        endpoint::known_before(foreign, draft)?;
        for refusal in image_supply::refusals(intent, seen) {
            draft.refuse(refusal);
        }
        if !foreign.away.is_empty() {
            let machines = foreign.intent.spec.machines().map(|(node, ..)| node);
            let answers = machines.filter(|node| !foreign.away.contains(*node));
            convergence.only = Some(answers.cloned().collect());
        }
        Ok(Self {
            foreign,
            old: foreign.old_servers()?,
            convergence,
        })
    }

    fn draft(&self, draft: &mut Draft, pause_after: Option<Checkpoint>) -> Result<(), Refusal> {
        let Foreign {
            intent,
            seen,
            original,
            ..
        } = self.foreign;
        let first = &original.name;
        let spec = &intent.spec;
        let control_plane_nodes: BTreeSet<NodeName> = [first.clone()].into();
        let workers = spec.workers.keys();
        let workers = workers.filter(|node| !self.foreign.away.contains(*node));
        situation::one_authority(seen, first, spec.control_plane.keys(), workers)?;

        self.convergence.machines(draft);
        self.convergence.hosts(draft);
        // The comparison comes before the backup and before any change. If it makes the owner fix something in the cluster, the backup contains the
        // fix.
        let joins = |node: &&NodeName| *node != first && !self.foreign.voters.contains(*node);
        let joining_nodes: Vec<NodeName> =
            spec.control_plane.keys().filter(joins).cloned().collect();
        self.convergence.render_manifests(draft, &joining_nodes)?;
        self.back_up(draft)?;
        let paused = |checkpoint| pause_after == Some(checkpoint);
        if paused(Checkpoint::Backup) {
            return Ok(());
        }
        self.convergence.disarm(draft, first)?;
        self.convergence.serving(draft, &control_plane_nodes);
        self.convergence
            .backends(draft, first, &control_plane_nodes);
        self.convergence.share(draft, &control_plane_nodes);
        if draft.planning_stages.is_empty() {
            endpoint::leads(self.foreign, draft)?;
        }
        let settings = || self.convergence.settings.clone();
        let on_first = |ensure| vec![self.foreign.step(first, ensure, Reason::Converts)];
        let certificate = on_first(HostState::ServingCertificate(state::ServingCertificate {
            settings: settings(),
            node: original.clone(),
        }));
        let title = "Serve a certificate with the new names";
        draft.stage(seen, title, None, certificate);
        if paused(Checkpoint::Certificate) {
            return Ok(());
        }
        let configuration = on_first(HostState::Configuration(state::Configuration {
            settings: settings(),
            node: original.clone(),
        }));
        draft.stage(
            seen,
            "Write the endpoint to kubeadm's configuration",
            None,
            configuration,
        );
        if paused(Checkpoint::Configuration) {
            return Ok(());
        }
        let server = format!("https://{}", spec.endpoint);
        // Some administrators delete `cluster-info` so that no client can read it. Then there is nothing to change.
        if self.foreign.api.cluster_info.get()?.is_some() {
            let info = on_first(HostState::ClusterInfo(state::ClusterInfo {
                server: server.clone(),
            }));
            draft.stage(seen, "Point joining nodes to the endpoint", None, info);
        }
        if paused(Checkpoint::ClusterInfo) {
            return Ok(());
        }
        switch_proxies(self.foreign, draft, &server, Some(&spec.endpoint))?;
        if paused(Checkpoint::KubeProxy) {
            return Ok(());
        }
        self.switch_kubeconfigs(draft)?;
        if paused(Checkpoint::Kubeconfigs) {
            return Ok(());
        }
        // Only checked when joins are next. Until then it is normal that clients use the old address.
        if draft.planning_stages.is_empty() && self.foreign.voters.len() == 1 {
            for refusal in client_check::refusals(self.foreign)? {
                draft.refuse(refusal);
            }
        }
        self.join(draft, first)
    }

    fn back_up(&self, draft: &mut Draft) -> Result<(), Refusal> {
        let original = &self.foreign.original;
        let backed_up = |node: Peer, control_plane_node| {
            let on = node.name.clone();
            let ensure = HostState::BackedUp(state::BackedUp {
                node,
                control_plane_node,
            });
            self.foreign.step(&on, ensure, Reason::Keeps)
        };
        let (seen, on) = (self.foreign.seen, &original.name);
        let etcdutl = seen
            .host(on)?
            .manifests
            .get()?
            .get("etcd")
            .and_then(|etcd| super::backups::etcdutl(seen, on, &etcd.image));
        let steps =
            etcdutl.map(|images| self.foreign.step(on, images.into(), Reason::Prerequisite));
        draft.stage(
            seen,
            "Get etcdutl for the backup",
            None,
            Vec::from_iter(steps),
        );
        let mut steps = vec![backed_up(original.clone(), true)];
        for worker in self.foreign.workers()? {
            steps.push(backed_up(worker, false));
        }
        let title = "Back up etcd and the original settings";
        draft.stage(self.foreign.seen, title, None, steps);
        // If the machine fails during the conversion, the backup on it is lost too.
        let on = original.name.clone();
        let ensure = HostState::BackupOffHost(state::BackupOffHost {
            node: original.clone(),
        });
        let steps = vec![self.foreign.step(&on, ensure, Reason::Keeps)];
        let title = "Copy the backup to this machine, encrypted";
        draft.stage(self.foreign.seen, title, None, steps);
        Ok(())
    }

    /// Switches the kubeconfigs to the endpoint: first those of administrators on the control-plane node, then one worker after the other.
    fn switch_kubeconfigs(&self, draft: &mut Draft) -> Result<(), Refusal> {
        let mut nodes = vec![(self.foreign.original.clone(), true)];
        let workers = self.foreign.workers()?;
        nodes.extend(workers.into_iter().map(|worker| (worker, false)));
        for (node, control_plane_node) in nodes {
            let on = node.name.clone();
            let ensure = HostState::Kubeconfigs(state::Kubeconfigs {
                node,
                endpoint: self.foreign.intent.spec.endpoint.clone(),
                old: self.old.clone(),
                control_plane_node,
            });
            let title = format!("Switch {on} to the endpoint");
            let step = self.foreign.step(&on, ensure, Reason::Converts);
            draft.stage(self.foreign.seen, &title, None, vec![step]);
        }
        Ok(())
    }

    fn join(&self, draft: &mut Draft, first: &NodeName) -> Result<(), Refusal> {
        guard_data(self.foreign, draft);
        let control_plane_nodes = self.foreign.intent.spec.control_plane.keys();
        let joining_nodes = control_plane_nodes
            .filter(|node| *node != first)
            .cloned()
            .collect();
        self.convergence
            .exchange(draft, first, joining_nodes, Vec::new())?;
        // New API servers verify the kubelets if the first one does.
        let nodes = self.foreign.intent.spec.control_plane.keys();
        self.convergence.secure(draft, first, nodes);
        self.convergence
            .label(draft, first, self.foreign.intent.spec.nodes());
        spread_dns(self.foreign, draft);
        Ok(())
    }
}

fn guard_data(foreign: &Foreign<'_>, draft: &mut Draft) {
    let guarded = HostState::Guarded(state::Guarded {});
    let step = foreign.step(&foreign.original.name, guarded, Reason::Protects);
    let title = "Install the empty-data guard";
    draft.stage(foreign.seen, title, None, vec![step]);
}

fn spread_dns(foreign: &Foreign<'_>, draft: &mut Draft) {
    let spread = HostState::DnsSpread(state::DnsSpread {});
    let step = foreign.step(&foreign.original.name, spread, Reason::Converts);
    draft.stage(foreign.seen, "Spread cluster DNS", None, vec![step]);
}

/// Changes kube-proxy's configuration, then restarts kube-proxy on one node, then on the others.
pub(super) fn switch_proxies(
    foreign: &Foreign<'_>,
    draft: &mut Draft,
    server: &str,
    via: Option<&crate::observation::EndpointName>,
) -> Result<(), Refusal> {
    // The ConfigMap may be left from a kube-proxy that was deleted.
    if !foreign.has_kube_proxy()? && foreign.api.conversion()?.proxy.get()?.is_none() {
        return Ok(());
    }
    let first = &foreign.original.name;
    let because = if foreign.intent.goal == Goal::Unconvert {
        Reason::TakenBack
    } else {
        Reason::Converts
    };
    let config = HostState::ProxyConfig(state::ProxyConfig {
        server: server.to_owned(),
    });
    let steps = vec![foreign.step(first, config, because.clone())];
    draft.stage(foreign.seen, "Change the server of kube-proxy", None, steps);
    let mut steps = foreign.proxies()?.into_iter().map(|node| {
        let ensure = HostState::Proxy(state::Proxy {
            node,
            server: server.to_owned(),
            via: via.cloned(),
        });
        foreign.step(first, ensure, because.clone())
    });
    let one: Vec<Step> = steps.next().into_iter().collect();
    let others: Vec<Step> = steps.collect();
    let title = "Restart kube-proxy on one node";
    draft.stage(foreign.seen, title, None, one);
    let title = "Restart kube-proxy on the other nodes";
    draft.stage(foreign.seen, title, None, others);
    Ok(())
}
