//! Restores all control-plane nodes of the cluster file from one snapshot. Start at [`plan`].
//!
//! Everything that can fail for lack of space, images or settings comes before the control plane stops. The plan needs neither etcd nor the API: the
//! backup describes the cluster, and each host records its phase.

use std::collections::BTreeSet;

use super::{
    backups,
    converge::Convergence,
    draft::Draft,
    leaving_node::{LeavingNode, has_marker},
    preflight, situation,
};
use crate::{
    Goal, Intent, NodeName, Observation, Planning, Refusal,
    backup::BackupDescription,
    change::Change,
    dry_run,
    guard::restore::{continuable, has_control_plane, is_off, unconfirmed},
    image::minor_version,
    refusal::RefusalCode,
    restore::{Restore, RestorePhase},
    seen::Missing,
    state::{self, HostState, Status},
    step::{Reason, Step},
};

impl Restore {
    /// A new attempt to restore a backup on the control-plane nodes of the cluster file.
    pub fn new(
        intent: &Intent,
        seen: &Observation,
        backup: &BackupDescription,
        now_s: u64,
    ) -> Self {
        let views = seen.etcd.values();
        let listed: BTreeSet<NodeName> = views
            .filter_map(|view| view.get().ok()?.as_ref())
            .flat_map(|view| view.members.values())
            .filter_map(|member| member.name.parse().ok())
            .collect();
        // The restore deletes the Nodes of former members. One that has left both etcd and Kubernetes since the backup needs no new confirmation.
        let nodes = seen
            .api()
            .ok()
            .flatten()
            .and_then(|api| api.nodes.get().ok());
        let has_left = |node: &NodeName| {
            !listed.is_empty() && nodes.is_some_and(|nodes| !nodes.contains_key(node))
        };
        let mut former = backup.members.clone();
        former.retain(|node| !has_left(node));
        former.extend(listed);
        former.extend(intent.removed_from_spec.keys().cloned());
        let summary = &backup.summary;
        let mut revision = Self::first_revision(summary.revision, summary.created_s, now_s);
        for (_, record) in seen.restores() {
            revision = revision.max(record.restore.revision + 1);
            if record.is_unfinished() {
                former.extend(record.restore.nodes().cloned());
                former.extend(record.restore.former.iter().cloned());
            }
        }
        former.retain(|node| intent.spec.machine(node).is_none());
        Self {
            snapshot: summary.snapshot_sha256.clone(),
            revision,
            members: intent.spec.peers(),
            former,
            recovers: false,
        }
    }

    /// The latest restore that has interrupted a control-plane node of the cluster file and is not finished.
    pub fn unfinished<'a>(intent: &Intent, seen: &'a Observation) -> Option<&'a Self> {
        seen.restores()
            .filter(|(node, _)| intent.spec.control_plane.contains_key(*node))
            .filter(|(_, record)| record.is_unfinished())
            .map(|(_, record)| &record.restore)
            .max_by_key(|restore| restore.revision)
    }

    /// The last restore, if it had the control-plane nodes of the cluster file and all of them have finished it.
    pub fn finished<'a>(intent: &Intent, seen: &'a Observation) -> Option<&'a Self> {
        let finished: Vec<&Self> = seen
            .restores()
            .filter(|(node, _)| intent.spec.control_plane.contains_key(*node))
            .filter(|(_, record)| record.phase == RestorePhase::Finished)
            .map(|(_, record)| &record.restore)
            .collect();
        let first = *finished.first()?;
        let is_whole = first.members == intent.spec.peers()
            && finished.len() == first.members.len()
            && finished.iter().all(|other| *other == first);
        is_whole.then_some(first)
    }

    /// Whether a host has the lock of this restore, and no operation has taken the lock since.
    pub fn has_lock(&self, seen: &Observation) -> bool {
        let locks = || {
            let hosts = seen.hosts.values();
            hosts.filter_map(|host| host.get().ok()?.fencing.get().ok())
        };
        let highest = locks().map(|fencing| fencing.highest).max();
        locks()
            .filter_map(|fencing| fencing.claim.as_ref())
            .filter(|claim| Some(claim.fence) == highest)
            .any(|claim| {
                matches!(&claim.intent.goal, Goal::Restore { restore, .. } if **restore == *self)
            })
    }
}

/// Refuses every other goal while a restore keeps a control-plane node stopped.
pub(super) fn in_the_way(intent: &Intent, seen: &Observation) -> Option<Refusal> {
    // The restored members cannot start with expired certificates.
    if matches!(
        intent.goal,
        Goal::Restore { .. } | Goal::RenewCertificates { .. }
    ) {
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
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    draft
        .refused
        .extend(unconfirmed(seen, restore, &intent.accepted));
    let planned =
        Restoration::new(intent, seen, restore, backup).and_then(|plan| plan.draft(&mut draft));
    if let Err(refusal) = planned {
        draft.refuse(refusal);
    }
    draft.finish()
}

/// Checks that the backup is of this cluster, and of the versions that its hosts run.
fn fits(intent: &Intent, seen: &Observation, backup: &BackupDescription) -> Result<(), Refusal> {
    let same = |what: &str, backup: &str, cluster: &str| match backup == cluster {
        true => Ok(()),
        false => Err(Refusal::BackupMismatch {
            what: what.into(),
            backup: quorate_base::escape::line(backup),
            cluster: cluster.into(),
        }),
    };
    let spec = &intent.spec;
    same("name", backup.summary.cluster.as_str(), spec.name.as_str())?;
    same(
        "Kubernetes version",
        &backup.kubeadm.kubernetes,
        &spec.kubernetes,
    )?;
    if backup.precedes_conversion_to(spec) {
        // Only the original host has the record with which `convert` continues on several nodes.
        if spec.control_plane.len() > 1 && !has_original_host(intent, seen, backup)? {
            let own = "several control-plane nodes, none of them on that host";
            same("before a conversion", "one original host", own)?;
        }
    } else {
        same(
            "endpoint",
            &backup.kubeadm.endpoint,
            &spec.endpoint.to_string(),
        )?;
    }
    let workers = spec.workers.keys().filter(|node| seen.host(node).is_ok());
    for node in spec.control_plane.keys().chain(workers) {
        let facts = seen.host(node)?;
        let pki = facts.pki.get()?;
        for (what, saved, own) in [
            ("cluster CA", &backup.cluster_ca, &pki.cluster_ca),
            (
                "CAs and service account key",
                &backup.authority,
                &pki.authority,
            ),
        ] {
            if let (Some(saved), Some(own)) = (saved, own) {
                same(&format!("{what} on {node}"), saved, own)?;
            }
        }
        for (name, own) in facts.manifests.get()? {
            if let Some(saved) = backup.manifests.get(name)
                && minor_version(&saved.image) != minor_version(&own.image)
            {
                same(&format!("{name} on {node}"), &saved.image, &own.image)?;
            }
        }
    }
    Ok(())
}

/// Whether the node that took this backup still runs the components that another tool installed, and so was not reinstalled.
fn has_original_host(
    intent: &Intent,
    seen: &Observation,
    backup: &BackupDescription,
) -> Result<bool, Refusal> {
    let node = &backup.summary.node;
    if !intent.spec.control_plane.contains_key(node) {
        return Ok(false);
    }
    let facts = seen.host(node)?;
    Ok(facts.components.get()?.is_none() && facts.kubeconfigs.get()?.contains_key("kubelet.conf"))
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
    /// Members whose hosts lack a kubelet.conf or a static pod of the control plane.
    new: BTreeSet<NodeName>,
}

impl<'a> Restoration<'a> {
    fn new(
        intent: &'a Intent,
        seen: &'a Observation,
        restore: &'a Restore,
        backup: &'a BackupDescription,
    ) -> Result<Self, Refusal> {
        let spec = &intent.spec;
        fits(intent, seen, backup)?;
        continuable(seen, restore)?;
        let mut new = BTreeSet::new();
        let mut to_prepare: BTreeSet<NodeName> = BTreeSet::new();
        for node in restore.nodes() {
            let facts = seen.host(node)?;
            let manifests = facts.manifests.get()?;
            let has_joined = facts.kubeconfigs.get()?.contains_key("kubelet.conf");
            if !dry_run::FILES
                .iter()
                .all(|name| manifests.contains_key(*name))
                || !has_joined
            {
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
        })
    }

    fn draft(&self, draft: &mut Draft) -> Result<(), Refusal> {
        self.prepare(draft)?;
        self.replace_data(draft)?;
        // What etcd and the API report now says nothing about the restored cluster.
        draft.all_may_regress = !draft.planning_stages.is_empty();
        self.serve(draft)?;
        draft.all_may_regress = false;
        self.finish(draft);
        Ok(())
    }

    fn prepare(&self, draft: &mut Draft) -> Result<(), Refusal> {
        let Convergence {
            intent,
            seen,
            settings,
            ..
        } = &self.cluster;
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
        let mut steps = Vec::new();
        for peer in &self.restore.members {
            let (node, settings) = (|| peer.clone(), || settings.clone());
            let staged = step(
                &peer.name,
                state::RestoreStaged {
                    restore: self.restore.clone(),
                    node: node(),
                },
            );
            if !self.new.contains(&peer.name) {
                steps.push(staged);
                continue;
            }
            let rendered = step(
                &peer.name,
                state::ManifestsRendered {
                    settings: settings(),
                    node: node(),
                },
            );
            // The files that the manifests name come from the backup.
            let is_reached = |step: &Step| matches!(step.status(seen), Status::Reached(_));
            if is_reached(&staged) && is_reached(&rendered) {
                self.like_the_backup(&peer.name)?;
            }
            let issued = step(
                &peer.name,
                state::Certificates {
                    settings: settings(),
                    node: node(),
                },
            );
            steps.extend([rendered, staged, issued]);
        }
        draft.stage(
            seen,
            "Restore the snapshot beside the current data",
            None,
            steps,
        );
        Ok(())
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

        let mut running: Vec<&NodeName> = self.restore.nodes().collect();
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
        for peer in &self.restore.members {
            let (on, node) = (&peer.name, || peer.clone());
            installed.push(step(
                on,
                state::RestoreInstalled {
                    restore: Box::new(restore()),
                    settings: settings(),
                    node: node(),
                },
            ));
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
        cluster.serving(draft, &nodes);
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
        // Members of the backup that have left since then get their Node objects back.
        let gone: BTreeSet<&NodeName> = self
            .restore
            .former
            .union(&self.backup.members)
            .filter(|node| cluster.spec.machine(node).is_none())
            .collect();
        for &node in &gone {
            let address = cluster.intent.machine(node).map(|machine| machine.address);
            let leaving_node = LeavingNode::left(Some(node.clone()), address.into_iter().collect());
            match cluster.seen.host(node) {
                Ok(_) => cluster.clear_away(draft, first, &leaving_node),
                Err(_) => cluster.clear_places(draft, first, &leaving_node),
            }
        }
        let lost = lost_workers(cluster.intent, cluster.seen);
        let deleted = lost
            .difference(&gone)
            .map(|&node| step(first, state::NodeDeleted { node: node.clone() }));
        draft.stage(
            cluster.seen,
            "Delete the Nodes of lost workers",
            None,
            deleted.collect(),
        );
        Ok(())
    }

    fn finish(&self, draft: &mut Draft) {
        let Convergence {
            intent, seen, spec, ..
        } = &self.cluster;
        let finished = |node, restarts_kubelet| {
            step(
                node,
                state::RestoreFinished {
                    restore: self.restore.clone(),
                    restarts_kubelet,
                },
            )
        };
        // An unreachable worker must not keep the control plane down.
        let is_reachable =
            |node: &&NodeName| seen.host(node).is_ok_and(|facts| has_marker(intent, facts));
        let workers = spec.workers.keys().filter(is_reachable);
        let workers = workers.map(|node| finished(node, true));
        draft.stage(
            seen,
            "Restart the kubelets of the workers",
            None,
            workers.collect(),
        );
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
            self.restore.nodes().filter(lacks_schedule),
        );
        let members = self.restore.nodes().map(|node| finished(node, false));
        draft.stage(seen, "Finish the restore", None, members.collect());
    }
}

fn step(on: &NodeName, state: impl Into<HostState>) -> Step {
    Step::on_host(on, state.into(), Reason::Restores)
}
