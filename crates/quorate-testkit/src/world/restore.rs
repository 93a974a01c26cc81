//! Backups of the simulated cluster, and the effects of the end states that restore them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    MemberId, NodeName,
    backup::{BackupDescription, BackupSummary, Layout, StoredMember},
    control_plane::restore::{Restore, RestorePhase, RestoreRecord},
    kubeadm::Peer,
    observation::Pki,
    spec::schedule::ScheduledBackups,
    state::{self, initial_cluster},
};

use super::{
    ClusterId, EtcdCluster, World,
    act::{Applied, Effect, failed, not_yet},
    etcd::{RaftMember, id_of},
    gate::Contents,
    kube::Kube,
    leave::etcd_manifest,
    machine::EtcdDisk,
};

/// The content of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Backup {
    /// Its description.
    pub description: BackupDescription,
    kube: Kube,
    pki: Pki,
    alarms: BTreeSet<(String, MemberId)>,
}

impl World {
    /// Takes a backup of the data on a control-plane node.
    ///
    /// # Panics
    /// If the node is no member of a complete cluster.
    pub fn take_backup(&mut self, node: &NodeName) -> BackupDescription {
        let machine = self.machine(node);
        let disk = &machine.disk;
        let data = disk.etcd.as_ref().expect("etcd data");
        let cluster = &self.clusters[&data.cluster];
        let members: BTreeMap<NodeName, StoredMember> = cluster
            .members
            .values()
            .filter_map(|member| {
                let address = member
                    .peer_url
                    .trim_start_matches("https://")
                    .trim_end_matches(":2380")
                    .parse()
                    .ok();
                Some((
                    member.name.parse().ok()?,
                    StoredMember {
                        address,
                        is_learner: member.learner,
                    },
                ))
            })
            .collect();
        let workers = cluster
            .kube
            .nodes
            .keys()
            .filter(|node| !members.contains_key(*node));
        let layout = Layout {
            workers: workers
                .filter_map(|node| Some((node.clone(), self.machines.get(node)?.address)))
                .collect(),
            members: members.clone(),
            addons: [Layout::FLANNEL, Layout::KUBE_PROXY]
                .into_iter()
                .filter(|name| cluster.kube.workloads.contains(*name))
                .map(str::to_owned)
                .collect(),
            has_bundle: true,
            ..Layout::default()
        };
        let description = BackupDescription {
            summary: BackupSummary {
                cluster: disk.mark.clone().map_or_else(
                    || "demo".parse().expect("the name of all fixtures"),
                    |mark| mark.cluster,
                ),
                node: node.clone(),
                created_s: self.now_ms / 1000,
                revision: data.index,
                keys: cluster.kube.nodes.len() as u64,
                snapshot_bytes: 4128,
                snapshot_sha256: format!("{:08x}", self.backups.len()).repeat(8),
                recipients: disk
                    .backups
                    .iter()
                    .flat_map(|own| own.schedule.recipients.clone())
                    .collect(),
                kubernetes: None,
                upgrading_to: None,
            },
            kubeadm: cluster.kube.kubeadm.clone().expect("kubeadm-config"),
            etcd_version: self.etcd_version(node),
            members: members.into_keys().collect(),
            layout: Some(layout),
            lacks_kubeadm_config: false,
            alarms: cluster
                .alarms
                .iter()
                .map(|(kind, _)| kind.clone())
                .collect(),
            authority: disk
                .pki
                .authority
                .clone()
                .filter(|_| disk.pki.missing.is_empty()),
            cluster_ca: disk.pki.cluster_ca.clone(),
            addresses: [machine.address].into(),
            manifests: disk.observed_manifests(),
            settings: disk.maintenance.settings.clone(),
            images: disk.images.clone(),
            schedule: disk.backups.as_ref().map(|own| own.schedule.clone()),
        }
        .with_versions();
        let backup = Backup {
            pki: disk.pki.clone(),
            alarms: cluster.alarms.clone(),
            description: description.clone(),
            kube: cluster.kube.clone(),
        };
        self.backups
            .insert(description.summary.snapshot_sha256.clone(), backup);
        description
    }

    fn record(
        &mut self,
        node: &NodeName,
        restore: Restore,
        phase: RestorePhase,
        blocks_kubelet: bool,
    ) -> Applied {
        let record = RestoreRecord {
            restore,
            phase,
            blocks_kubelet,
        };
        self.machine_mut(node).disk.restore = Some(Box::new(record));
        Ok(())
    }
}

impl Effect for state::BackupsScheduled {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Some(schedule) = self.schedule else {
            let disk = &mut world.machine_mut(node).disk;
            disk.maintenance
                .kept_backups
                .extend(disk.backups.take().into_iter().flat_map(|own| own.stored));
            return Ok(());
        };
        world.own_kube(node)?;
        let mut own = Box::new(ScheduledBackups::new(schedule, self.binary));
        let before = world.machine_mut(node).disk.backups.replace(own.clone());
        own.stored.push(world.take_backup(node).summary);
        own.stored
            .extend(before.into_iter().flat_map(|before| before.stored));
        own.stored
            .append(&mut world.machine_mut(node).disk.maintenance.kept_backups);
        own.stored.truncate(own.schedule.keep.get().into());
        world.machine_mut(node).disk.backups = Some(own);
        Ok(())
    }
}

impl Effect for state::RestoreStaged {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let backup = world.backups.get(&self.restore.snapshot);
        let backup = backup.ok_or_else(|| failed("there is no such backup"))?;
        let (saved, manifests) = (backup.pki.clone(), backup.description.manifests.clone());
        let disk = &mut world.machine_mut(node).disk;
        disk.add_keys_of(manifests.get("kube-apiserver"), saved.encryption);
        if disk.pki.authority.is_none() {
            disk.pki.authority = saved.authority;
            disk.pki.missing = saved.missing;
            disk.pki.cluster_ca = saved.cluster_ca;
        }
        let blocks = disk
            .restore
            .as_ref()
            .is_some_and(|last| last.blocks_kubelet);
        world.record(node, self.restore, RestorePhase::Staged, blocks)
    }
}

impl Effect for state::RestoreStopped {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let machine = world.machine_mut(node);
        machine.disk.enabled.remove("kubelet");
        machine.memory.active.remove("kubelet");
        machine.memory.pods.clear();
        world.record(node, self.restore, RestorePhase::Stopped, true)
    }
}

impl Effect for state::RestoreInstalled {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let restore = *self.restore;
        let id = ClusterId(id_of(&restore.token()));
        let member = |peer: &Peer| MemberId(id_of(&format!("{id} {}", peer.peer_url())));
        // The operator has given up the data of all other clusters.
        for (_, old) in world.clusters.iter_mut().filter(|(old, _)| **old != id) {
            old.served = false;
        }
        world.machine_mut(node).disk.use_added_keys();
        if !restore.members.contains(&self.node) {
            let disk = &mut world.machine_mut(node).disk;
            disk.archived.extend(disk.etcd.take());
            disk.manifests.remove("etcd");
            disk.marker = None;
            return world.record(node, restore, RestorePhase::Installed, false);
        }
        let members = restore.members.iter().map(|peer| {
            let voter = RaftMember {
                name: peer.name.to_string(),
                peer_url: peer.peer_url(),
                client_url: None,
                learner: false,
                confirmed: 0,
                connected: 0,
            };
            (member(peer), voter)
        });
        let cluster = world.clusters.entry(id).or_insert_with(|| EtcdCluster {
            members: members.collect(),
            kube: world.backups[&restore.snapshot].kube.clone(),
            alarms: world.backups[&restore.snapshot].alarms.clone(),
            ..EtcdCluster::default()
        });
        let has_keys = world.machines[node].disk.pki.encryption.is_some();
        if has_keys && cluster.kube.stored_keys.is_empty() {
            let saved = world.backups[&restore.snapshot]
                .description
                .manifests
                .get("kube-apiserver");
            let saved = saved
                .and_then(|own| own.encryption_at_rest())
                .unwrap_or_default();
            cluster
                .kube
                .stored_keys
                .insert(saved.keys("secrets")[0].to_owned());
        }
        let own = member(&self.node);
        if cluster.members[&own].client_url.is_some() {
            cluster.amnesiacs.insert(own);
        }
        let initial = initial_cluster(&restore.members);
        let manifest = etcd_manifest(&self.settings, &self.node, &initial, "existing");
        let manifest = world.with_kubeadms_etcd(manifest, &self.settings);
        let disk = &mut world.machine_mut(node).disk;
        if !disk.manifests.contains_key("etcd") {
            disk.maintenance.settings.copy("etcd", &self.settings.extra);
        }
        let previous = disk.etcd.replace(EtcdDisk {
            cluster: id,
            member: own,
            index: 0,
        });
        disk.archived.extend(previous);
        disk.manifests.entry("etcd".into()).or_insert(manifest);
        world.record(node, restore, RestorePhase::Installed, true)
    }
}

impl Effect for state::RestoreStarted {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        if world.machine(node).disk.kubernetes.is_empty() {
            let kubelet = state::Kubelet {
                settings: self.settings,
                node: self.node,
            };
            kubelet.apply(world, node, given)?;
        }
        world.machine_mut(node).enable("kubelet");
        world.record(node, *self.restore, RestorePhase::Started, false)
    }
}

impl Effect for state::RestoreFinished {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let phase = self.phase();
        world.record(node, self.restore, phase, false)
    }
}

impl Effect for state::RestoreWritable {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let (id, own) = world
            .participant(node)
            .ok_or_else(|| not_yet("etcd does not run"))?;
        let cluster = world.clusters.get_mut(&id).expect("it has a member");
        cluster.alarms.retain(|(kind, member)| {
            cluster.members.contains_key(member) && (*member != own || kind != "NOSPACE")
        });
        Ok(())
    }
}
