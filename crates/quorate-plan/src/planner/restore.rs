//! Restores the control plane from one snapshot. Start at [`plan`].
//!
//! Everything that can fail for lack of space, images or settings comes before the control plane stops. The plan needs neither etcd nor the API: the
//! backup describes the cluster, and each host records its phase. A recovery restores only its survivor in this way, and [`joins`] follows.

mod attempt;
mod checks;
mod joins;
mod keys;

use std::collections::{BTreeMap, BTreeSet};

use super::{
    backups,
    converge::Convergence,
    draft::Draft,
    leaving_node::{LeavingNode, has_marker},
    preflight, situation, urgent,
};
use crate::{
    Intent, NodeName, Observation, Planning, Refusal,
    backup::BackupDescription,
    control_plane::{
        change::Change,
        pods::STATIC_PODS,
        restore::{Restore, RestorePhase},
    },
    derived::dry_run,
    guard::restore::{continuable, has_control_plane, is_off, unconfirmed},
    kubeadm::Peer,
    observation::HostFacts,
    primitives::seen::Missing,
    refusal::RefusalCode,
    state::{self, HostState, Status},
    step::{Reason, Step},
};

/// Refuses every other goal while a restore keeps a control-plane node stopped.
pub(super) fn in_the_way(intent: &Intent, seen: &Observation) -> Option<Refusal> {
    if intent.goal.profile().runs_during_restore {
        return None;
    }
    let nodes: BTreeSet<NodeName> = seen
        .restores()
        .filter(|(node, record)| {
            record.blocks_kubelet && intent.spec.control_plane.contains_key(*node)
        })
        .map(|(node, _)| node.clone())
        .collect();
    (!nodes.is_empty()).then_some(Refusal::RestoreUnfinished { nodes })
}

pub(super) fn plan(
    intent: &Intent,
    seen: &Observation,
    restore: &Restore,
    backup: &BackupDescription,
) -> Planning {
    let held = preflight::held(intent, seen);
    if restore.is_joining(seen) {
        return urgent::plan(intent, seen, |draft| {
            draft.refused.clone_from(&held);
            joins::add(intent, seen, restore, backup, draft)
        });
    }
    Draft::of(|draft| {
        draft.refused = held;
        of_members(intent, seen, restore, backup, draft)
    })
}

fn of_members(
    intent: &Intent,
    seen: &Observation,
    restore: &Restore,
    backup: &BackupDescription,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    draft
        .refused
        .extend(unconfirmed(seen, restore, &intent.accepted));
    checks::fits(intent, seen, backup)?;
    if !seen
        .restores()
        .any(|(_, record)| record.restore == *restore && record.phase > RestorePhase::Staged)
    {
        let risks = checks::displaced(intent, seen, restore, backup)
            .chain(checks::newer_workers(intent, seen));
        draft
            .refused
            .extend(risks.filter(|risk| !risk.accepted(&intent.accepted)));
    }
    // No node that joins later delays the API: this plan does not prepare it, and does not configure its load balancer.
    let mut of_members = intent.clone();
    of_members
        .spec
        .control_plane
        .retain(|node, _| !restore.joining.contains(node));
    let mut rejoining = Vec::new();
    for node in &restore.joining {
        let facts = seen.host(node)?;
        if facts.has_been_a_member()? || facts.phase_of(restore)?.is_some() {
            rejoining.extend(intent.spec.peer(node));
        }
    }
    Restoration {
        rejoining,
        ..Restoration::new(&of_members, seen, restore, backup)?
    }
    .draft(draft)
}

/// Whether a host lacks a kubelet.conf or a static pod of the control plane.
fn is_new(facts: &HostFacts) -> Result<bool, Missing> {
    let manifests = facts.manifests.get()?;
    Ok(!facts.kubeconfigs.get()?.contains_key("kubelet.conf")
        || !STATIC_PODS.iter().all(|name| manifests.contains_key(*name)))
}

/// Workers whose pods cannot write any more: their machines are off, as the provider reports or the operator confirms. The Node objects of the snapshot
/// are unknown until it is restored, so a confirmation also counts for a name that the cluster file lacks. It never counts for a machine that the
/// provider sees running, or a host that responds and may run a kubelet.
fn lost_workers<'a>(intent: &'a Intent, seen: &Observation) -> BTreeSet<&'a NodeName> {
    let spec = &intent.spec;
    let off = spec.workers.keys().filter(|node| is_off(seen, node));
    let has_provider =
        |node: &NodeName| seen.infra.get(node).is_some_and(|view| view.get().is_ok());
    let confirmed = intent
        .accepted
        .iter()
        .filter(|one| one.risk == RefusalCode::WorkerMayRun)
        .map(|one| &one.node)
        .filter(|node| spec.workers.contains_key(*node) || spec.machine(node).is_none())
        .filter(|node| is_off(seen, node) || !has_provider(node))
        .filter(|node| !seen.reaches_kubelet_host(node));
    off.chain(confirmed).collect()
}

struct Restoration<'a> {
    cluster: Convergence<'a>,
    restore: &'a Restore,
    backup: &'a BackupDescription,
    /// Members whose hosts are [new](is_new).
    new: BTreeSet<NodeName>,
    /// Old members that stop now, and join again later.
    rejoining: Vec<Peer>,
}

impl<'a> Restoration<'a> {
    fn new(
        intent: &'a Intent,
        seen: &'a Observation,
        restore: &'a Restore,
        backup: &'a BackupDescription,
    ) -> Result<Self, Refusal> {
        let spec = &intent.spec;
        continuable(seen, restore)?;
        let mut new = BTreeSet::new();
        let mut to_prepare: BTreeSet<NodeName> = BTreeSet::new();
        for node in restore.nodes() {
            let facts = seen.host(node)?;
            if is_new(facts)? {
                new.insert(node.clone());
            }
            if new.contains(node) || !has_marker(intent, facts) {
                to_prepare.insert(node.clone());
            }
        }
        let balancers = spec.balancers().map(|(node, _)| node);
        to_prepare.extend(
            balancers
                .filter(|node| !spec.control_plane.contains_key(*node))
                .cloned(),
        );
        let kind = situation::machine_kind(spec, seen)?;
        let adopted = backup.kubeadm.adopted.as_deref().cloned();
        let settings = situation::settings(intent, seen, kind, adopted);
        let mut cluster = Convergence::of_foreign(intent, seen, settings, BTreeSet::new());
        cluster.only = Some(to_prepare);
        Ok(Self {
            cluster,
            restore,
            backup,
            new,
            rejoining: Vec::new(),
        })
    }

    fn draft(&self, draft: &mut Draft) -> Result<(), Refusal> {
        self.prepare(draft)?;
        self.replace_data(draft)?;
        // What etcd and the API report now says nothing about the restored cluster.
        draft.all_may_regress = !draft.planning_stages.is_empty();
        self.serve(draft)?;
        draft.all_may_regress = false;
        self.restart_workers(draft);
        match self.restore.joining.is_empty() {
            true => self.finish(draft),
            false => {
                let serves = state::RestoreFinished {
                    awaits_joins: true,
                    ..self.finished()
                };
                let steps = self.restore.nodes().map(|node| step(node, serves.clone()));
                draft.stage(
                    self.cluster.seen,
                    "Let the other nodes join",
                    None,
                    steps.collect(),
                );
            }
        }
        Ok(())
    }

    fn prepare(&self, draft: &mut Draft) -> Result<(), Refusal> {
        let Convergence { intent, seen, .. } = &self.cluster;
        for refusal in preflight::refusals_of(intent, seen, |node| self.cluster.meant(node)) {
            // Lost data is the reason for a restore.
            if !matches!(refusal, Refusal::DataLost { .. }) {
                draft.refuse(refusal);
            }
        }
        if !self.new.is_empty() && intent.bundle.kubernetes != intent.spec.kubernetes {
            draft.refuse(Refusal::BundleVersion {
                bundle: intent.bundle.kubernetes.clone(),
                wanted: intent.spec.kubernetes.clone(),
            });
        }
        self.cluster.machines(draft);
        self.cluster.hosts(draft);
        let unmarked = self.rejoining.iter().map(|peer| &peer.name).filter(|node| {
            seen.host(node)
                .is_ok_and(|facts| !has_marker(intent, facts))
        });
        let mut steps: Vec<Step> = unmarked
            .map(|node| step(node, state::Prepared::marked(&intent.spec, node)))
            .collect();
        let (mut manifests, mut to_compare) = (BTreeMap::new(), Vec::new());
        let is_reached = |step: &Step| matches!(step.status(seen), Status::Reached(_));
        for peer in &self.restore.members {
            let (node, facts) = (&peer.name, seen.host(&peer.name)?);
            let own = manifests
                .entry(node)
                .or_insert(facts.manifests.get()?.clone());
            let [staged, issued] = self.staged_and_issued(draft, peer);
            if !self.new.contains(node) {
                steps.push(staged);
                continue;
            }
            let rendered = step(
                node,
                state::ManifestsRendered {
                    settings: self.cluster.settings.clone(),
                    node: peer.clone(),
                },
            );
            // The files that the manifests name come from the backup. With an external CA, kubeadm renders other flags, and only once all certificates are signed.
            let pki = facts.pki.get()?;
            let awaits_ca = self.backup.authority.is_none()
                && pki.cluster_ca.is_some()
                && (!is_reached(&issued) || !pki.unsigned.is_empty());
            if !awaits_ca && is_reached(&staged) && is_reached(&rendered) {
                for (name, manifest) in facts
                    .rendered
                    .get()?
                    .iter()
                    .flat_map(|dry_run| &dry_run.manifests)
                {
                    own.entry(name.clone()).or_insert_with(|| manifest.clone());
                }
                to_compare.push(node);
            }
            steps.extend((!awaits_ca).then_some(rendered));
            steps.extend([staged, issued]);
        }
        checks::members_fit(&manifests, self.backup)?;
        let source = keys::source(seen, self.restore, self.backup);
        keys::fit(seen, self.restore, self.backup, &manifests, source)?;
        to_compare
            .into_iter()
            .try_for_each(|node| self.like_the_backup(node))?;
        draft.stage(
            seen,
            "Restore the snapshot beside the current data",
            None,
            steps,
        );
        keys::copy(seen, self.restore, source, draft);
        Ok(())
    }

    /// The steps that give a new host the backup and its own certificates. Refuses while an external CA has to sign those.
    fn staged_and_issued(&self, draft: &mut Draft, peer: &Peer) -> [Step; 2] {
        let (on, seen) = (&peer.name, self.cluster.seen);
        let staged = step(
            on,
            state::RestoreStaged {
                restore: self.restore.clone(),
                node: peer.clone(),
            },
        );
        let issued = step(
            on,
            state::Certificates {
                settings: self.cluster.settings.clone(),
                node: peer.clone(),
            },
        );
        if let Ok(pki) = seen.host(on).and_then(|facts| facts.pki.get())
            && !pki.unsigned.is_empty()
            && matches!(issued.status(seen), Status::Reached(_))
        {
            draft.refuse(Refusal::ExternalCa {
                node: on.clone(),
                keys: pki.missing.clone(),
            });
        }
        [staged, issued]
    }

    /// A new node without the encryption flags of the old ones could not read a Secret.
    fn like_the_backup(&self, node: &NodeName) -> Result<(), Refusal> {
        let differences = dry_run::compare_with_backup(self.cluster.seen, node, self.backup)?;
        if differences.is_empty() {
            return Ok(());
        }
        let differs = Refusal::JoiningNodeDiffers {
            node: node.clone(),
            differences,
        };
        match differs.accepted(&self.cluster.intent.accepted) {
            true => Ok(()),
            false => Err(differs),
        }
    }

    fn replace_data(&self, draft: &mut Draft) -> Result<(), Missing> {
        let seen = self.cluster.seen;
        let (restore, settings) = (|| self.restore.clone(), || self.cluster.settings.clone());
        let change = |phase| Some(Change::restore(self.restore, phase));

        let mut running: Vec<&NodeName> = self
            .restore
            .nodes()
            .chain(self.rejoining.iter().map(|peer| &peer.name))
            .collect();
        for node in &self.restore.former {
            if has_control_plane(seen, node)? {
                running.push(node);
            }
        }
        let stopped = running
            .iter()
            .map(|node| step(node, state::RestoreStopped { restore: restore() }));
        draft.stage(
            seen,
            "Stop the control plane",
            change(RestorePhase::Stopped),
            stopped.collect(),
        );

        let (mut installed, mut started) = (Vec::new(), Vec::new());
        for peer in self.restore.members.iter().chain(&self.rejoining) {
            let (on, node) = (&peer.name, || peer.clone());
            installed.push(step(
                on,
                state::RestoreInstalled {
                    restore: Box::new(restore()),
                    settings: settings(),
                    node: node(),
                },
            ));
            if self.rejoining.contains(peer) {
                continue;
            }
            if self.new.contains(on) {
                installed.push(step(
                    on,
                    state::ControlPlane {
                        settings: settings(),
                        node: node(),
                    },
                ));
            }
            started.push(step(
                on,
                state::RestoreStarted {
                    restore: Box::new(restore()),
                    settings: settings(),
                    node: node(),
                },
            ));
        }
        draft.stage(
            seen,
            "Replace etcd's data",
            change(RestorePhase::Installed),
            installed,
        );
        draft.stage(
            seen,
            "Start the control plane",
            change(RestorePhase::Started),
            started,
        );
        Ok(())
    }

    fn serve(&self, draft: &mut Draft) -> Result<(), Missing> {
        let cluster = &self.cluster;
        let nodes: BTreeSet<NodeName> = self.restore.nodes().cloned().collect();
        let first = nodes
            .first()
            .ok_or_else(|| Missing::not_looked("a control-plane node"))?;
        // An API server does not become ready while etcd rejects writes.
        let serving = self.restore.members.iter().flat_map(|peer| {
            [
                step(&peer.name, state::RestoreWritable {}),
                cluster.host(
                    &peer.name,
                    state::Serving { node: peer.clone() }.into(),
                    Reason::Ready,
                ),
            ]
        });
        draft.stage(
            cluster.seen,
            "Wait for the control plane",
            None,
            serving.collect(),
        );
        draft.all_may_regress = !draft.planning_stages.is_empty();
        let mut steps = Vec::new();
        for peer in &self.restore.members {
            let registered = state::Registered {
                settings: cluster.settings.clone(),
                node: peer.clone(),
            };
            steps.extend([
                step(&peer.name, state::Guarded {}),
                step(&peer.name, registered),
            ]);
        }
        draft.stage(
            cluster.seen,
            "Protect and label the control-plane nodes",
            None,
            steps,
        );
        cluster.backends(draft, first, &nodes);
        cluster.share(draft, &nodes);
        let gone = self.clear_former(draft, first, self.restore.joining.is_empty());
        let mut lost = lost_workers(cluster.intent, cluster.seen);
        lost.retain(|node| !self.restore.joining.contains(*node));
        let deleted = lost
            .difference(&gone)
            .map(|&node| step(first, state::NodeDeleted { node: node.clone() }));
        draft.stage(
            cluster.seen,
            "Delete the Nodes of lost workers",
            None,
            deleted.collect(),
        );
        if self.restore.joining.is_empty() {
            cluster.allow_dns_on_one_node(draft, first);
        }
        Ok(())
    }

    /// Removes the control-plane nodes that the file no longer has from the cluster, and returns them. `resets`: also their hosts, if they respond.
    fn clear_former(
        &self,
        draft: &mut Draft,
        first: &NodeName,
        resets: bool,
    ) -> BTreeSet<&'a NodeName> {
        let cluster = &self.cluster;
        // Members of the backup that have left since then get their Node objects back.
        let gone: BTreeSet<&NodeName> = self
            .restore
            .former
            .union(&self.backup.members)
            .filter(|node| {
                cluster.spec.machine(node).is_none()
                    && (resets || !self.restore.joining.contains(*node))
            })
            .collect();
        for &node in &gone {
            let address = cluster.intent.machine(node).map(|machine| machine.address);
            let leaving_node = LeavingNode::left(Some(node.clone()), address.into_iter().collect());
            match resets && cluster.seen.host(node).is_ok() {
                true => cluster.clear_away(draft, first, &leaving_node),
                false => cluster.clear_places(draft, first, &leaving_node),
            }
        }
        gone
    }

    fn finished(&self) -> state::RestoreFinished {
        state::RestoreFinished {
            restore: self.restore.clone(),
            restarts_kubelet: false,
            awaits_joins: false,
        }
    }

    fn restart_workers(&self, draft: &mut Draft) {
        let Convergence {
            intent, seen, spec, ..
        } = &self.cluster;
        // An unreachable worker must not keep the control plane down.
        let is_reachable =
            |node: &&NodeName| seen.host(node).is_ok_and(|facts| has_marker(intent, facts));
        let workers = spec.workers.keys().filter(is_reachable);
        let workers = workers.map(|node| {
            step(
                node,
                state::RestoreFinished {
                    restarts_kubelet: true,
                    ..self.finished()
                },
            )
        });
        draft.stage(
            seen,
            "Restart the kubelets of the workers",
            None,
            workers.collect(),
        );
    }

    fn finish(&self, draft: &mut Draft) {
        let Convergence {
            intent, seen, spec, ..
        } = &self.cluster;
        // Only nodes without a schedule take a backup now: on the others it would displace one from before the restore.
        let lacks_schedule = |node: &&NodeName| {
            matches!(
                seen.host(node).and_then(|facts| facts.backups.get()),
                Ok(None)
            )
        };
        let schedule = seen.backup_schedule(spec).or(self.backup.schedule.as_ref());
        backups::inherit(
            intent,
            seen,
            draft,
            schedule,
            spec.control_plane.keys().filter(lacks_schedule),
        );
        for node in spec.control_plane.keys().take(1) {
            self.cluster.secure(draft, node, spec.control_plane.keys());
            self.cluster.label(draft, node, spec.nodes());
        }
        let lacks_monitor = |node: &&NodeName| seen.monitor(node).is_none();
        self.cluster
            .monitor(draft, spec.control_plane.keys().filter(lacks_monitor));
        // The record of the survivor shows whether a recovery is finished, so it comes last.
        let joined = spec
            .peers()
            .into_iter()
            .filter(|peer| !self.restore.members.contains(peer));
        draft.stage(
            seen,
            "Finish the joins",
            None,
            joined
                .map(|peer| step(&peer.name, self.finished()))
                .collect(),
        );
        let members = self.restore.nodes().map(|node| step(node, self.finished()));
        draft.stage(seen, "Finish the restore", None, members.collect());
    }
}

fn step(on: &NodeName, state: impl Into<HostState>) -> Step {
    Step::on_host(on, state.into(), Reason::Restores)
}
