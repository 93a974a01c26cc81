//! The effects of the end states that remove a control-plane node, and of the dry run before a join. The longest is [`World::reset`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    MemberId, NodeName,
    kubeadm::{ClusterSettings, Peer},
    observation::{DryRun, Manifest, Pki},
    state::{self},
};

use super::{
    World,
    act::{ActError, Applied, Effect, failed, not_yet},
    gate::Contents,
};

/// Static pods of a control plane besides etcd.
pub(super) const CONTROL_PLANE: [&str; 3] = [
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
];

/// The image that kubeadm writes for a component. etcd has its own version tags; here they are those of the bundle.
fn image(settings: &ClusterSettings, name: &str) -> String {
    if name != "etcd" {
        return settings.component_image(name).unwrap_or_default();
    }
    let own = settings.images.get(name).cloned().unwrap_or_default();
    match &settings.adopted {
        Some(adopted) => super::old::pinned_etcd(adopted)
            .unwrap_or_else(|| in_repository(&own, &adopted.image_repository())),
        None => own,
    }
}

/// The image with the same name and tag in another repository.
pub(super) fn in_repository(image: &str, repository: &str) -> String {
    let (_, name) = image.rsplit_once('/').unwrap_or(("", image));
    format!("{repository}/{name}")
}

fn with_settings(settings: &ClusterSettings, pod: &str, mut flags: Vec<String>) -> Vec<String> {
    flags.extend(
        settings
            .timers
            .of(pod)
            .map(|(name, value)| format!("--{name}={value}")),
    );
    flags.extend(settings.extra.of(pod).flags());
    flags
}

/// etcd's static pod manifest on a host.
pub(super) fn etcd_manifest(
    settings: &ClusterSettings,
    peer: &Peer,
    initial: &str,
    state: &str,
) -> Manifest {
    Manifest {
        image: image(settings, "etcd"),
        flags: with_settings(
            settings,
            "etcd",
            vec![
                format!("--name={}", peer.name),
                "--data-dir=/var/lib/etcd".to_owned(),
                format!("--initial-advertise-peer-urls={}", peer.peer_url()),
                format!("--initial-cluster={initial}"),
                format!("--initial-cluster-state={state}"),
            ],
        ),
        mounts: ["/etc/kubernetes/pki/etcd", "/var/lib/etcd"]
            .map(str::to_owned)
            .into(),
        files: BTreeMap::new(),
        encryption: None,
        added_mounts: Default::default(),
        container: Default::default(),
        proxies: BTreeMap::new(),
    }
}

/// The manifests of a control plane besides etcd.
pub(super) fn control_plane_manifests(
    settings: &ClusterSettings,
    peer: &Peer,
) -> BTreeMap<String, Manifest> {
    CONTROL_PLANE
        .into_iter()
        .map(|name| {
            let flags = if name == "kube-apiserver" {
                vec![
                    format!("--advertise-address={}", peer.address),
                    format!("--service-cluster-ip-range={}", settings.services),
                ]
            } else if name == "kube-controller-manager" {
                vec![format!("--cluster-cidr={}", settings.pods)]
            } else {
                Vec::new()
            };
            let mut manifest = Manifest {
                image: image(settings, name),
                flags: with_settings(settings, name, flags),
                mounts: BTreeSet::new(),
                files: BTreeMap::new(),
                encryption: None,
                added_mounts: Default::default(),
                container: Default::default(),
                proxies: settings.proxies(peer),
            };
            if name == "kube-apiserver" {
                let arguments = settings.by_hand.arguments.iter();
                let flags = arguments.map(|(name, value)| format!("--{name}={value}"));
                manifest.flags.extend(flags);
                manifest.mounts.clone_from(&settings.by_hand.mounts);
            }
            (name.to_owned(), manifest)
        })
        .collect()
}

impl Effect for state::ManifestsRendered {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            settings,
            node: peer,
        } = &self;
        world.render_manifests(node, settings, peer)
    }
}

impl Effect for state::LeaderMoved {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { member, to } = &self;
        world.move_leader(node, *member, to)
    }
}

impl Effect for state::BackendRemoved {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { backend } = &self;
        if let Some(balancer) = &mut world.machine_mut(node).disk.balancer {
            balancer.backends.remove(backend);
        }
        Ok(())
    }
}

impl Effect for state::ControlPlaneStopped {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.end_control_plane(node)
    }
}

impl Effect for state::MemberRemoved {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { member, .. } = &self;
        world.member_removed(node, *member)
    }
}

impl Effect for state::NodeDeleted {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { node: gone } = &self;
        let kube = world.own_kube(node)?;
        kube.nodes.remove(gone);
        kube.drained.remove(gone);
        kube.silent_since.remove(gone);
        Ok(())
    }
}

impl Effect for state::EndpointRemoved {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { addresses } = &self;
        let kube = world.own_kube(node)?;
        for address in addresses {
            kube.stale_endpoints.remove(address);
            kube.endpoints.remove(address);
        }
        Ok(())
    }
}

impl Effect for state::Reset {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.reset(node)
    }
}

impl Effect for state::UploadedCertsDeleted {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.own_kube(node)?.uploaded_certs = false;
        Ok(())
    }
}

impl World {
    /// Uses the etcd image that kubeadm chooses by default. Only a control-plane node for which kubeadm wrote a manifest shows which one
    /// that is.
    pub(super) fn with_kubeadms_etcd(
        &self,
        mut manifest: Manifest,
        settings: &ClusterSettings,
    ) -> Manifest {
        let Some(adopted) = &settings.adopted else {
            return manifest;
        };
        let repository = adopted.image_repository();
        let mut images = self.machines.values().filter_map(|machine| {
            let etcd = machine.disk.manifests.get("etcd")?;
            Some(&etcd.image)
        });
        if let Some(image) = images.find(|image| image.starts_with(&repository)) {
            manifest.image.clone_from(image);
        }
        manifest
    }

    fn render_manifests(
        &mut self,
        node: &NodeName,
        settings: &ClusterSettings,
        peer: &Peer,
    ) -> Result<(), ActError> {
        let mut manifests = control_plane_manifests(settings, peer);
        let own = format!("{}={}", peer.name, peer.peer_url());
        let etcd = self.with_kubeadms_etcd(etcd_manifest(settings, peer, &own, "new"), settings);
        manifests.insert("etcd".into(), etcd);
        let machine = self.machine_mut(node);
        if machine.disk.components.is_none() {
            return Err(failed("kubeadm is not installed"));
        }
        machine.disk.rendered = Some(DryRun {
            settings: settings.digest(),
            manifests,
            kubelet: settings.adopted.as_ref().map(|_| settings.kubelet()),
        });
        Ok(())
    }

    /// `move-leader`: only the leader accepts it, and only for a voter.
    fn move_leader(
        &mut self,
        node: &NodeName,
        member: MemberId,
        to: &BTreeSet<Peer>,
    ) -> Result<(), ActError> {
        let (id, own) = self.etcd_client(node).map_err(not_yet)?;
        if own != member {
            return Err(failed(format!("etcd here is member {own}")));
        }
        if self.clusters[&id].leader != Some(own) {
            return Ok(());
        }
        let target = self
            .participants(id)
            .into_iter()
            .filter(|(host, of)| {
                let found = &self.clusters[&id].members[of];
                !found.learner
                    && self.peers(node, host)
                    && to.iter().any(|peer| peer.peer_url() == found.peer_url)
            })
            .map(|(_, of)| of)
            .next();
        let target = target.ok_or_else(|| not_yet("none of those who may lead takes part"))?;
        let cluster = self.clusters.get_mut(&id).expect("a client has a cluster");
        cluster.led_by(target);
        Ok(())
    }

    /// Removes the manifests, so that the kubelet stops the pods. An API server that ends gracefully removes itself from the `kubernetes`
    /// service.
    fn end_control_plane(&mut self, node: &NodeName) -> Result<(), ActError> {
        let machine = self.machine_mut(node);
        for name in CONTROL_PLANE {
            machine.disk.manifests.remove(name);
        }
        if machine.memory.pods.contains_key("kube-apiserver") {
            return Err(not_yet("the apiserver has not ended yet"));
        }
        Ok(())
    }

    fn member_removed(&mut self, node: &NodeName, member: MemberId) -> Result<(), ActError> {
        match self.remove_member(node, member) {
            // Disarming its alarms is a separate request, and anything may happen before it.
            Ok(()) if self.raises_alarm(member) => Err(not_yet("its alarm is still raised")),
            Ok(()) => Ok(()),
            Err(words) if words.contains("member not found") => {
                self.disarm_those_who_left(node).map_err(not_yet)
            }
            // A voter counts as connected only after 5 s.
            Err(words) if words.contains("unhealthy cluster") => Err(not_yet(words)),
            Err(words) if words.contains("no leader") || words.contains("connection refused") => {
                Err(not_yet(words))
            }
            Err(words) => Err(failed(words)),
        }
    }

    fn raises_alarm(&self, member: MemberId) -> bool {
        let clusters = self.clusters.values();
        let mut alarms = clusters.flat_map(|cluster| &cluster.alarms);
        alarms.any(|(_, of)| *of == member)
    }

    /// Removes everything of the cluster from the host. Data and keys are archived, and the ownership marker is removed last.
    fn reset(&mut self, node: &NodeName) -> Result<(), ActError> {
        let machine = self.machine_mut(node);
        if machine.disk.mark.is_none() {
            return Err(failed(
                "expected a host that carries the cluster's mark: what lies here is somebody else's",
            ));
        }
        if let Some(place) = machine.hardware.held_mounts.keys().next() {
            return Err(failed(format!("{place} is in use and cannot be unmounted")));
        }
        machine.memory.active.remove("kubelet");
        machine.disk.enabled.remove("kubelet");
        machine.memory.pods.clear();
        machine.disk.manifests.clear();
        machine.disk.kubeconfigs.clear();
        machine.disk.kubernetes.clear();
        machine.disk.kubelet.told = Default::default();
        machine.disk.kubelet.configuration.clear();
        let data = machine.disk.etcd.take();
        machine.disk.archived.extend(data);
        machine.disk.marker = None;
        machine.disk.bootstrap = None;
        machine.disk.backups = None;
        machine.disk.restore = None;
        machine.disk.maintenance.upgrade = None;
        machine.disk.maintenance.monitor = None;
        machine.disk.maintenance.unloaded = Default::default();
        machine.disk.maintenance.key_change = None;
        machine.disk.maintenance.is_hardened = false;
        machine.disk.maintenance.shared_metrics = None;
        machine.disk.maintenance.settings = Default::default();
        machine.disk.rendered = None;
        machine.disk.pki = Pki::default();
        if let Some(volume) = &mut machine.volume
            && machine.disk.volume_in_place
        {
            volume.mark = None;
        }
        machine.disk.mark = None;
        self.unshare(node);
        Ok(())
    }

    /// Edits a static pod manifest on that host, as a manual change.
    ///
    /// # Panics
    /// If there is no such manifest.
    pub fn edit_manifest(&mut self, node: &NodeName, file: &str, flag: &str) {
        let manifests = &mut self.machine_mut(node).disk.manifests;
        let manifest = manifests
            .get_mut(file)
            .unwrap_or_else(|| panic!("{node} has no {file}.yaml"));
        manifest.flags.push(flag.to_owned());
    }
}
