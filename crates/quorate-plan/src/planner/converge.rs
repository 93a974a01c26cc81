//! Makes the cluster match its file: first the bootstrap, later everything that is missing.

mod alarms;
mod bootstrap;
mod cluster_dns;
mod conntrack;
mod emptied;
mod endpoint;
mod exchange;
mod hosts;
mod images;
mod join;
mod labels;
mod leaving;
mod monitoring;
mod renewing;
pub(super) mod security;
mod sharing;
mod target;

use std::collections::BTreeSet;

use quorate_base::flannel;

use super::{backups, draft::Draft, lost, preflight, remove_worker, situation, urgent};
use crate::{
    Goal, Intent, NodeName, Observation, Planning, Refusal, Spec,
    kubeadm::{ClusterSettings, Peer},
    observation::Bootstrap,
    primitives::seen::Missing,
    spec::Cni,
    state::{self, HostState, InfraState, PodNetwork},
    step::{Ensure, Place, Reason, SecretTransfer, Step},
};

pub(super) fn plan(intent: &Intent, seen: &Observation) -> Planning {
    // The data on a frozen machine cannot be observed, and the machine may resume its work at any moment. So nothing starts while one is frozen.
    let draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    if !draft.refused.is_empty() {
        return draft.finish();
    }
    if let Some(planning) = preflight::stopped_machines(intent, seen) {
        return planning;
    }
    if let Some(planning) = lost::restore(intent, seen) {
        return planning;
    }
    urgent::plan(intent, seen, |draft| add(intent, seen, draft))
}

/// Hosts are prepared in parallel, and control-plane nodes depend on each other. So nothing starts if one of them is unsuitable or was not observed.
fn add(intent: &Intent, seen: &Observation, draft: &mut Draft) -> Result<(), Refusal> {
    let control_plane_nodes = || intent.spec.control_plane.keys().cloned().collect();
    let only: Option<BTreeSet<NodeName>> = draft.only_urgent.then(control_plane_nodes);
    let meant = |node: &NodeName| only.as_ref().is_none_or(|only| only.contains(node));
    for refusal in preflight::refusals_of(intent, seen, meant) {
        draft.refuse(refusal);
    }
    if let Err(refusal) = preflight::fitting_bundle(intent) {
        draft.refuse(refusal);
    }
    let mut convergence = Convergence::of(intent, seen)?;
    convergence.only = only;
    convergence.draft(draft)
}

/// Everything that the plan depends on.
pub(super) struct Convergence<'a> {
    pub(super) intent: &'a Intent,
    pub(super) spec: &'a Spec,
    pub(super) seen: &'a Observation,
    pub(super) settings: ClusterSettings,
    /// The bootstrap of a new cluster, or one that is not finished. `None`: the cluster exists.
    pub(super) bootstrap: Option<Bootstrap>,
    /// Initial members that were reinstalled before the bootstrap was finished. They are removed and join like any other node.
    late: BTreeSet<NodeName>,
    /// Initial members whose data is archived, so that the bootstrap can be restarted.
    again: BTreeSet<NodeName>,
    /// Control-plane nodes that vote now.
    pub(super) voters: BTreeSet<NodeName>,
    /// The hosts that are created and prepared. `None`: all hosts in the file.
    pub(super) only: Option<BTreeSet<NodeName>>,
    /// Why a healthy member is removed.
    pub(super) leaves: Reason,
    /// The node that joins is prepared after its own member was removed, which may leave two voters. So its load balancer starts after the join.
    pub(super) in_place: bool,
}

impl<'a> Convergence<'a> {
    fn of(intent: &'a Intent, seen: &'a Observation) -> Result<Self, Refusal> {
        let spec = &intent.spec;
        let kind = situation::machine_kind(spec, seen)?;
        let settings = situation::settings(intent, seen, kind, situation::adopted(spec, seen)?);
        let bootstrap = situation::bootstrap(intent, seen)?;
        let mut voters = situation::voters(spec, seen, bootstrap.as_ref())?;
        situation::unchanged(spec, seen)?;
        let begun = bootstrap::Begun::of(seen, bootstrap)?;
        voters.retain(|node| !begun.empty.contains(node));
        if settings.adopted.is_some() && voters.len() == 1 && spec.control_plane.len() > 1 {
            // If other nodes joined now, clients that still use the address of the single control-plane node would never be switched to the endpoint.
            return Err(Refusal::Unchangeable {
                what: "the number of control-plane nodes".into(),
                is: "1, in an unfinished conversion".into(),
                wanted: format!(
                    "{}: `quorate convert` continues the conversion",
                    spec.control_plane.len()
                ),
            });
        }
        Ok(Self {
            intent,
            spec,
            seen,
            settings,
            bootstrap: begun.bootstrap,
            late: begun.late,
            again: begun.again,
            voters,
            only: None,
            leaves: Reason::Unwanted,
            in_place: false,
        })
    }

    /// For a running cluster in which only some hosts may be changed.
    pub(super) fn of_running(
        intent: &'a Intent,
        seen: &'a Observation,
        only: BTreeSet<NodeName>,
        leaves: Reason,
    ) -> Result<Self, Refusal> {
        let spec = &intent.spec;
        match intent.goal {
            Goal::Upgrade { .. } | Goal::UpgradeEtcd { .. } => {
                situation::unchanged_but_version(spec, seen)?
            }
            _ => situation::unchanged(spec, seen)?,
        }
        Ok(Self {
            intent,
            spec,
            seen,
            settings: situation::settings(
                intent,
                seen,
                situation::machine_kind(spec, seen)?,
                situation::adopted(spec, seen)?,
            ),
            bootstrap: None,
            late: BTreeSet::new(),
            again: BTreeSet::new(),
            voters: situation::voters(spec, seen, None)?,
            only: Some(only),
            leaves,
            in_place: false,
        })
    }

    /// For a cluster that another tool created, with settings that are derived from the original ones.
    pub(super) fn of_foreign(
        intent: &'a Intent,
        seen: &'a Observation,
        settings: ClusterSettings,
        voters: BTreeSet<NodeName>,
    ) -> Self {
        Self {
            intent,
            spec: &intent.spec,
            seen,
            settings,
            bootstrap: None,
            late: BTreeSet::new(),
            again: BTreeSet::new(),
            voters,
            only: None,
            leaves: Reason::Unwanted,
            in_place: false,
        }
    }

    /// Whether this plan creates and prepares that host.
    pub(super) fn meant(&self, node: &NodeName) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(node))
    }

    fn draft(&self, draft: &mut Draft) -> Result<(), Refusal> {
        self.machines(draft);
        self.hosts(draft);
        let established = match &self.bootstrap {
            Some(bootstrap) => {
                self.may_be_created()?;
                self.keeps_logs_working()?;
                if !draft.only_urgent {
                    self.targets_told(draft);
                }
                let initial_members = bootstrap.nodes.difference(&self.late).cloned().collect();
                self.plan_bootstrap(draft, bootstrap, &initial_members)?;
                initial_members
            }
            None => {
                self.none_emptied(&self.voters)?;
                situation::established(self.seen, &self.voters)?
            }
        };
        let first = established
            .first()
            .cloned()
            .ok_or_else(|| Missing::not_looked("a control-plane node"))?;
        situation::one_authority(
            self.seen,
            &first,
            self.spec.control_plane.keys(),
            self.spec.workers.keys().filter(|node| self.meant(node)),
        )?;
        if self.bootstrap.is_none() {
            self.disarm(draft, &first)?;
            self.serving(draft, &established);
        } else {
            // After the bootstrap, nothing shows that the cluster is new. Nodes that join later follow these.
            self.monitor(draft, &established);
        }
        // The guard comes before any client is sent to these nodes.
        self.guard(draft, &established);
        self.backends(draft, &first, &established);
        self.share(draft, &established);
        self.cluster(draft, &first, &established);
        let joining_nodes: Vec<NodeName> = self
            .spec
            .control_plane
            .keys()
            .filter(|node| !established.contains(*node) && !self.late.contains(*node))
            .cloned()
            .collect();
        let leaving_nodes = match &self.bootstrap {
            Some(_) => Vec::new(),
            None => self.members_to_remove(draft)?,
        };
        if draft.unsettled {
            return Ok(());
        }
        self.exchange(draft, &first, joining_nodes, leaving_nodes)?;
        for node in &self.late {
            self.join_late(draft, &first, node)?;
        }
        if draft.only_urgent {
            return Ok(());
        }
        if !self.late.is_empty() {
            let steps = self.bootstrap_finished(&established);
            draft.stage(self.seen, "Finish the bootstrap", None, steps);
        }
        self.secure(draft, &first, self.spec.control_plane.keys());
        self.monitor(draft, self.spec.control_plane.keys());
        self.inherit_backups(draft, self.spec.control_plane.keys());
        self.workers(draft, &first);
        self.label(draft, &first, self.spec.nodes());
        if self.bootstrap.is_none() {
            remove_worker::add_all(self, draft, &first)?;
        }
        self.allow_dns_on_one_node(draft, &first);
        self.renew(draft);
        renewing::clean_up(self.seen, self.spec, draft);
        self.spread_dns(draft, &first);
        Ok(())
    }

    /// Gives these nodes the backup schedule of the cluster.
    pub(super) fn inherit_backups<'n>(
        &self,
        draft: &mut Draft,
        nodes: impl IntoIterator<Item = &'n NodeName>,
    ) {
        let schedule = backups::wanted(self.intent, self.seen);
        backups::inherit(self.intent, self.seen, draft, schedule.as_ref(), nodes);
    }

    pub(super) fn host(&self, node: &NodeName, ensure: HostState, because: Reason) -> Step {
        Step::on_host(node, ensure, because)
    }

    pub(super) fn peer(&self, node: &NodeName) -> Peer {
        self.spec
            .peer(node)
            .expect("the planner asks for machines of the spec")
    }

    pub(super) fn machines(&self, draft: &mut Draft) {
        if !self.spec.local() {
            return;
        }
        let machines = self.spec.machines().filter(|(node, ..)| self.meant(node));
        let steps = machines.map(|(node, machine, _)| Step {
            on: Place::Operator,
            ensure: Ensure::Infra(InfraState::Machine {
                node: node.clone(),
                address: machine.address,
            }),
            secret_transfer: None,
            because: Reason::Wanted,
        });
        draft.stage(self.seen, "Create the machines", None, steps.collect());
    }

    /// Waits until API servers that stopped serving serve again. Only then do they get traffic.
    pub(super) fn serving(&self, draft: &mut Draft, nodes: &BTreeSet<NodeName>) {
        let steps = nodes.iter().map(|node| {
            let node = self.peer(node);
            self.host(
                &node.name.clone(),
                HostState::Serving(state::Serving { node }),
                Reason::Ready,
            )
        });
        draft.stage(
            self.seen,
            "Wait for the control plane",
            None,
            steps.collect(),
        );
    }

    pub(super) fn backends(&self, draft: &mut Draft, first: &NodeName, nodes: &BTreeSet<NodeName>) {
        let mut steps = Vec::new();
        for balancer in self.balancers() {
            let backends = nodes
                .iter()
                .map(|node| self.backend(balancer, first, node))
                .filter(|step| !draft.plans(step));
            steps.extend(backends);
        }
        for node in nodes {
            let target = |node, instance| InfraState::Target { node, instance };
            steps.extend(self.target(node, target, Reason::Ready));
        }
        draft.stage(self.seen, "Send traffic to ready API servers", None, steps);
    }

    /// The steps that send traffic to one node.
    pub(super) fn backend_steps(&self, first: &NodeName, node: &NodeName) -> Vec<Step> {
        let target = |node, instance| InfraState::Target { node, instance };
        let backends = self
            .balancers()
            .map(|balancer| self.backend(balancer, first, node));
        backends
            .chain(self.target(node, target, Reason::Ready))
            .collect()
    }

    pub(super) fn backend(&self, balancer: &NodeName, first: &NodeName, node: &NodeName) -> Step {
        let backend = self.peer(node);
        let address = Spec::apiserver(&self.spec.control_plane[node]);
        // If the load balancer runs on `first`, it has the cluster's CA already.
        let secret_transfer = (balancer != first).then(|| SecretTransfer::ClusterCa {
            from: first.clone(),
        });
        Step {
            secret_transfer,
            ..self.host(
                balancer,
                HostState::Backend(state::Backend { backend, address }),
                Reason::Ready,
            )
        }
    }

    fn cluster(&self, draft: &mut Draft, first: &NodeName, nodes: &BTreeSet<NodeName>) {
        let settings = || self.settings.clone();
        if self.settings.adopted.is_some() {
            let marked = HostState::MarkedExisting(state::MarkedExisting {});
            let steps = vec![self.host(first, marked, Reason::ClusterLacks)];
            draft.stage(self.seen, "Mark the existing cluster", None, steps);
        }
        let config = HostState::ClusterConfig(state::ClusterConfig {
            settings: ClusterSettings {
                fixed_conntrack_limit: self.has_fixed_conntrack_limit(),
                proxy_mode: self.spec.settings.proxy_mode,
                extra: self.settings.extra.without_roles(),
                ..settings()
            },
            node: self.peer(first),
        });
        let steps = vec![self.host(first, config, Reason::ClusterLacks)];
        draft.stage(self.seen, "Upload the cluster configuration", None, steps);
        self.leave_conntrack_limit(draft, first);

        let registered = nodes.iter().map(|node| {
            let registered = HostState::Registered(state::Registered {
                settings: settings(),
                node: self.peer(node),
            });
            self.host(node, registered, Reason::ClusterLacks)
        });
        draft.stage(
            self.seen,
            "Label the control-plane nodes",
            None,
            registered.collect(),
        );

        let network = match &self.spec.network.cni {
            Cni::Flannel => Some(PodNetwork::Flannel {
                pods: self.spec.network.pods.clone(),
                image: self
                    .intent
                    .bundle
                    .images
                    .get(flannel::IMAGE_ROLE)
                    .cloned()
                    .unwrap_or_default(),
                plugin: self.flannel_plugin(),
            }),
            Cni::Manifest { text, .. } => Some(PodNetwork::Manifest {
                digest: crate::primitives::digest::digest(text),
                text: text.clone(),
            }),
            Cni::None => None,
        };
        let title = if network.is_some() {
            "Start the pod network"
        } else {
            "Start the cluster's DNS"
        };
        let dns = HostState::ClusterDns(state::ClusterDns {
            settings: settings(),
            node: self.peer(first),
        });
        let steps = network
            .map(|network| HostState::Network(state::Network { network }))
            .into_iter()
            .chain([dns])
            .map(|ensure| self.host(first, ensure, Reason::ClusterLacks))
            .collect::<Vec<_>>();
        self.endpoint_responds(draft, &steps);
        draft.stage(self.seen, title, None, steps);
    }

    pub(super) fn workers(&self, draft: &mut Draft, first: &NodeName) {
        let steps: Vec<Step> = self
            .spec
            .workers
            .keys()
            .filter(|node| self.meant(node))
            .map(|node| {
                let worker = HostState::Worker(state::Worker {
                    settings: ClusterSettings {
                        extra: self.settings.extra.of_workers(),
                        by_hand: Default::default(),
                        without_kube_proxy: false,
                        ..self.settings.clone()
                    },
                    node: self.peer(node),
                    taints: self.spec.node_settings(node).taints,
                });
                Step {
                    secret_transfer: Some(SecretTransfer::JoinToken {
                        from: first.clone(),
                    }),
                    ..self.host(node, worker, Reason::WorkerWanted)
                }
            })
            .collect();
        self.endpoint_responds(draft, &steps);
        draft.stage(self.seen, "Join the workers", None, steps);
        let workers = || self.spec.workers.keys().filter(|node| self.meant(node));
        self.secure(draft, first, workers());
        self.share_metrics(draft, workers());
        let gone = self.host(
            first,
            HostState::TokensDeleted(state::TokensDeleted {}),
            Reason::NoLongerNeeded,
        );
        if draft.hands_over_tokens() {
            draft.follow_up("Clean up", gone);
        } else {
            draft.stage(self.seen, "Clean up", None, vec![gone]);
        }
    }
}
