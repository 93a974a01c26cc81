//! The effects of the end states that prepare hosts and create a control plane.

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    NodeName, Refusal,
    kubeadm::{ClusterSettings, KUBE_PROXY, Peer},
    observation::{Balancer, Bootstrap, Certificate, KubeadmConfig, Kubelet, MemberMark},
    state,
    state::PodNetwork,
};

use super::{
    World,
    act::{ActError, Applied, Effect, failed, not_yet},
    gate::{Contents, cluster_ca},
    leave::{control_plane_manifests, etcd_manifest},
};
/// Lifetime of the leaf certificates that kubeadm issues: one year, in seconds.
pub(super) const CERTIFICATE_SECONDS: i64 = 365 * 86_400;

impl Effect for state::Prepared {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            mark,
            sysctls,
            hosts_file,
        } = self;
        let disk = &mut world.machine_mut(node).disk;
        disk.mark = Some(mark);
        disk.sysctls.extend(sysctls);
        disk.hosts_file.extend(hosts_file);
        Ok(())
    }
}

impl Effect for state::EtcdVolume {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.etcd_volume(node)
    }
}

impl Effect for state::Bundle {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { id } = self;
        world.machine_mut(node).disk.bundles.insert(id);
        Ok(())
    }
}

impl Effect for state::LoadBalancer {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { listen, binary } = self;
        let machine = world.machine_mut(node);
        let old = machine.disk.balancer.take();
        machine.disk.balancer = Some(Balancer {
            listen,
            binary,
            backends: old
                .as_ref()
                .map(|old| old.backends.clone())
                .unwrap_or_default(),
            cluster_ca: old.and_then(|old| old.cluster_ca),
            up: BTreeSet::new(),
            active: false,
        });
        machine.enable("quorate-lb");
        Ok(())
    }
}

impl Effect for state::Authority {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        let Self { bootstrap, of } = self;
        world.authority(node, bootstrap, of, given)?;
        Ok(())
    }
}

impl Effect for state::BootstrapArchived {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { bootstrap } = self;
        world.bootstrap_archived(node, &bootstrap)?;
        Ok(())
    }
}

impl Effect for state::Certificates {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            settings,
            node: peer,
        } = self;
        world.certificates(node, &settings, &peer)?;
        Ok(())
    }
}

impl Effect for state::EtcdMember {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            settings,
            node: peer,
            initial_members,
        } = self;
        world.etcd_manifest(node, &settings, &peer, &initial_members)
    }
}

impl Effect for state::ControlPlane {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            settings,
            node: peer,
        } = self;
        if let Some(pod) = settings.kube_vip() {
            world.give_kube_vip(node, Some(pod.clone()));
        }
        world.control_plane(node, &settings, &peer)
    }
}

impl Effect for state::Kubelet {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { settings, .. } = self;
        world.kubelet(node, &settings)
    }
}

impl Effect for state::Serving {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world
            .api_ready(node)
            .ok_or_else(|| not_yet("etcd and the apiserver do not serve yet"))?;
        Ok(())
    }
}

impl Effect for state::Backend {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        let Self { backend, address } = self;
        let ca = match given {
            Some(Contents::ClusterCa { ca }) => Some(ca),
            Some(_) | None => None,
        };
        world.backend(node, backend, address, ca)?;
        Ok(())
    }
}

impl Effect for state::ClusterConfig {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { settings, .. } = self;
        world.cluster_config(node, &settings)?;
        Ok(())
    }
}

impl Effect for state::ConntrackUnmanaged {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.own_kube(node)?.proxy_sets_conntrack_limit = false;
        Ok(())
    }
}

impl Effect for state::ClusterDns {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let claim = world.machine(node).disk.claim.as_ref();
        let spreads = claim.is_some_and(|claim| claim.intent.spec.control_plane.len() > 1);
        let kube = world.own_kube(node)?;
        kube.workloads.insert("kube-system/coredns".into());
        kube.dns_has_constraint = spreads;
        Ok(())
    }
}

impl Effect for state::DnsConstraintRemoved {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let kube = world.own_kube(node)?;
        kube.dns_has_constraint = false;
        // The new pods stay on the only node when others join.
        if kube.nodes.len() == 1 {
            kube.dns_on = Some(node.clone());
        }
        Ok(())
    }
}

impl Effect for state::Registered {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { node: peer, .. } = self;
        let kube = world.own_kube(node)?;
        let object = kube
            .nodes
            .get_mut(&peer.name)
            .ok_or_else(|| not_yet("the kubelet has not registered its node yet"))?;
        object.control_plane = true;
        object.tainted = true;
        Ok(())
    }
}

impl Effect for state::Guarded {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.guard(node)
    }
}

impl Effect for state::BootstrapFinished {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.bootstrap_finished(node)?;
        Ok(())
    }
}

impl Effect for state::Learner {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { joining_node } = self;
        world.learner(node, &joining_node)
    }
}

impl Effect for state::Voter {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { joining_node } = self;
        world.voter(node, &joining_node)
    }
}

impl Effect for state::Network {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { network } = self;
        world.network(node, &network)
    }
}

impl Effect for state::Worker {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        let Self {
            settings,
            node: peer,
            taints: _,
        } = self;
        let applied = &mut world.machine_mut(node).disk.maintenance.settings;
        applied.copy("kubelet", &settings.extra);
        world.worker(node, &settings, &peer, given)
    }
}

impl Effect for state::TokensDeleted {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.own_kube(node)?.tokens.clear();
        Ok(())
    }
}

impl World {
    /// The state to which this host's own, ready API server writes.
    pub(super) fn own_kube(&mut self, node: &NodeName) -> Result<&mut super::kube::Kube, ActError> {
        self.kube_mut(node)
            .ok_or_else(|| not_yet("the apiserver of this host is not ready"))
    }

    fn authority(
        &mut self,
        node: &NodeName,
        bootstrap: Option<Bootstrap>,
        of: Option<NodeName>,
        given: Option<Contents>,
    ) -> Result<(), ActError> {
        let number = self.authorities + 1;
        let disk = &mut self.machine_mut(node).disk;
        // Write the bootstrap record first: without it, the next observation would attribute the CA set to another cluster.
        if let Some(bootstrap) = bootstrap {
            match &disk.bootstrap {
                Some(old) if old.nodes != bootstrap.nodes => {
                    return Err(failed("another bootstrap is recorded here"));
                }
                Some(_) => {}
                None => disk.bootstrap = Some(bootstrap),
            }
        }
        let authority = match (of, given) {
            (None, _) => match disk.pki.authority.clone() {
                Some(authority) => authority,
                None => {
                    self.authorities = number;
                    format!("authority {number}")
                }
            },
            (Some(_), Some(Contents::CaSet { authority })) => authority,
            (Some(of), _) => return Err(failed(format!("the CA set of {of} was not handed over"))),
        };
        let pki = &mut self.machine_mut(node).disk.pki;
        if pki.authority.as_ref().is_some_and(|own| *own != authority) {
            return Err(failed("another CA set lies here"));
        }
        pki.cluster_ca = Some(cluster_ca(&authority));
        if pki.authority.is_none() {
            pki.missing.clear();
        }
        pki.authority = Some(authority);
        Ok(())
    }

    pub(super) fn certificates(
        &mut self,
        node: &NodeName,
        settings: &ClusterSettings,
        peer: &Peer,
    ) -> Result<(), ActError> {
        let not_after = (self.now_ms / 1000) as i64 + CERTIFICATE_SECONDS;
        let disk = &mut self.machine_mut(node).disk;
        if disk.pki.authority.is_none() {
            return Err(failed("there is no CA set to issue from"));
        }
        let own = [peer.name.to_string(), peer.address.to_string()];
        let serving: BTreeSet<String> = settings.sans.iter().chain(&own).cloned().collect();
        for leaf in [
            "pki/apiserver.crt",
            "pki/apiserver-etcd-client.crt",
            "pki/apiserver-kubelet-client.crt",
            "pki/front-proxy-client.crt",
            "pki/etcd/server.crt",
            "pki/etcd/peer.crt",
            "pki/etcd/healthcheck-client.crt",
        ] {
            let sans = if leaf == "pki/apiserver.crt" {
                serving.clone()
            } else {
                own.clone().into()
            };
            let certificate = Certificate {
                not_after,
                sans,
                digest: None,
            };
            disk.pki.certificates.insert(leaf.into(), certificate);
            if quorate_plan::control_plane::certificates::signable()
                .any(|(file, ca)| file == leaf && disk.pki.missing.contains(ca.key))
            {
                disk.pki.unsigned.insert(leaf.into());
            }
        }
        let local = format!("https://{}:6443", peer.address);
        for (name, server) in [
            ("admin.conf", format!("https://{}", settings.endpoint)),
            ("controller-manager.conf", local.clone()),
            ("scheduler.conf", local.clone()),
            ("kubelet.conf", local),
        ] {
            disk.kubeconfigs.insert(name.into(), server);
        }
        Ok(())
    }

    fn etcd_manifest(
        &mut self,
        node: &NodeName,
        settings: &ClusterSettings,
        peer: &Peer,
        initial_members: &BTreeSet<Peer>,
    ) -> Result<(), ActError> {
        let issued = &self.machine(node).disk.pki.certificates;
        if !issued.contains_key("pki/etcd/peer.crt") {
            return Err(failed("etcd's certificates are not issued"));
        }
        let data = self.machine(node).disk.etcd.is_some();
        let (initial, state) = if initial_members.is_empty() {
            let url = peer.peer_url();
            let cluster = self
                .clusters
                .values()
                .find(|cluster| cluster.leader.is_some() && cluster.by_peer_url(&url).is_some());
            let cluster =
                cluster.ok_or_else(|| failed(format!("no member for {url} was added")))?;
            let (member, own) = cluster.by_peer_url(&url).expect("found by it");
            let manifest = self.machine(node).disk.manifests.get("etcd");
            let joins = manifest
                .is_some_and(|manifest| manifest.flag("initial-cluster-state") == Some("existing"));
            match (data, joins) {
                (true, true) => return Ok(()),
                (true, false) => return Err(failed("data of another member lies here")),
                // The member's log is lost. With an empty one it would vote in ignorance of what it had confirmed.
                (false, _) if !own.learner && !own.name.is_empty() => {
                    let node = node.clone();
                    return Err(Refusal::DataLost { node, member }.into());
                }
                (false, _) => (cluster.initial_cluster_for(peer), "existing"),
            }
        } else {
            let entries: Vec<String> = initial_members
                .iter()
                .map(|initial_member| {
                    format!("{}={}", initial_member.name, initial_member.peer_url())
                })
                .collect();
            (entries.join(","), "new")
        };
        let manifest = etcd_manifest(settings, peer, &initial, state);
        let manifest = self.with_kubeadms_etcd(manifest, settings);
        let disk = &mut self.machine_mut(node).disk;
        disk.maintenance.settings.copy("etcd", &settings.extra);
        disk.manifests.insert("etcd".into(), manifest);
        Ok(())
    }

    fn control_plane(
        &mut self,
        node: &NodeName,
        settings: &ClusterSettings,
        peer: &Peer,
    ) -> Result<(), ActError> {
        let disk = &mut self.machine_mut(node).disk;
        if !disk.pki.certificates.contains_key("pki/apiserver.crt") {
            return Err(failed("the apiserver's certificate is not issued"));
        }
        for (name, manifest) in control_plane_manifests(settings, peer) {
            // An existing manifest keeps its manual changes.
            let there = disk.manifests.get(&name);
            if there.is_none_or(|there| there.image != manifest.image) {
                disk.maintenance.settings.copy(&name, &settings.extra);
                disk.maintenance.settings.copy("kubelet", &settings.extra);
                disk.manifests.insert(name, manifest);
            }
        }
        Ok(())
    }

    fn kubelet(&mut self, node: &NodeName, settings: &ClusterSettings) -> Result<(), ActError> {
        let machine = self.machine_mut(node);
        if machine.disk.components.is_none() {
            return Err(failed("the kubelet is not installed"));
        }
        if !machine.disk.kubeconfigs.contains_key("kubelet.conf") {
            return Err(failed("there is no kubelet.conf"));
        }
        if machine.guard_holds() {
            return Err(failed("this host was a voter and its etcd data is gone"));
        }
        machine.disk.kubernetes.clone_from(&settings.kubernetes);
        machine.disk.kubelet = Kubelet {
            own: std::mem::take(&mut machine.disk.kubelet.own),
            ..super::kubelet_of(settings)
        };
        machine.enable("kubelet");
        Ok(())
    }

    fn cluster_config(
        &mut self,
        node: &NodeName,
        settings: &ClusterSettings,
    ) -> Result<(), ActError> {
        let kube = self.own_kube(node)?;
        kube.kubeadm = Some(KubeadmConfig {
            kubernetes: settings.kubernetes.clone(),
            endpoint: settings.endpoint.to_string(),
            adopted: None,
        });
        kube.cluster_info = Some(format!("https://{}", settings.endpoint));
        if settings.needs_kube_proxy() && kube.workloads.insert(KUBE_PROXY.into()) {
            kube.proxy_sets_conntrack_limit = !settings.fixed_conntrack_limit;
            kube.proxy_mode = settings.proxy_mode.map(|mode| mode.to_string());
        }
        Ok(())
    }

    fn guard(&mut self, node: &NodeName) -> Result<(), ActError> {
        let (cluster, member) = self.etcd_client(node).map_err(not_yet)?;
        let disk = &mut self.machine_mut(node).disk;
        disk.marker = Some(MemberMark {
            cluster_id: cluster.to_string(),
            member,
        });
        Ok(())
    }

    fn learner(&mut self, node: &NodeName, joining_node: &Peer) -> Result<(), ActError> {
        let (cluster, _) = self.etcd_client(node).map_err(not_yet)?;
        let url = joining_node.peer_url();
        if self.clusters[&cluster].by_peer_url(&url).is_some() {
            return Ok(());
        }
        match self.add_learner(node, &url) {
            Ok(_) => Ok(()),
            // The newest voter counts as connected only after 5 s.
            Err(words) if words.contains("unhealthy cluster") => Err(not_yet(words)),
            Err(words) => Err(failed(words)),
        }
    }

    fn voter(&mut self, node: &NodeName, joining_node: &Peer) -> Result<(), ActError> {
        let (cluster, _) = self.etcd_client(node).map_err(not_yet)?;
        let (member, found) = self.clusters[&cluster]
            .by_peer_url(&joining_node.peer_url())
            .ok_or_else(|| failed("no learner was added for it"))?;
        if !found.learner {
            return Ok(());
        }
        // etcd promotes even a dead learner. It may have died since the request was admitted, so check it again now.
        let answers = self
            .participants(cluster)
            .iter()
            .any(|(host, of)| *of == member && self.peers(node, host));
        if !answers {
            return Err(not_yet("the learner does not answer"));
        }
        match self.promote(node, member) {
            Ok(()) => Ok(()),
            Err(words) if words.contains("in sync") => Err(not_yet(words)),
            Err(words) => Err(failed(words)),
        }
    }

    fn network(&mut self, node: &NodeName, network: &PodNetwork) -> Result<(), ActError> {
        // The pods of the network reach the API servers through kube-proxy, which reaches them through the endpoint.
        if self.through_endpoint(node).is_none() {
            return Err(not_yet("kube-proxy reaches no apiserver"));
        }
        let kube = self.own_kube(node)?;
        let note = ("network".to_owned(), network.digest());
        kube.notes.get_or_insert_with(BTreeMap::new).extend([note]);
        match network {
            PodNetwork::Flannel { .. } => {
                kube.workloads.insert("kube-flannel/kube-flannel-ds".into());
                super::system::give_addresses(kube);
            }
            PodNetwork::Manifest { .. } => {}
        }
        Ok(())
    }

    fn worker(
        &mut self,
        node: &NodeName,
        settings: &ClusterSettings,
        peer: &Peer,
        given: Option<Contents>,
    ) -> Result<(), ActError> {
        let machine = self.machine(node);
        if machine.disk.components.is_none() {
            return Err(failed("the kubelet is not installed"));
        }
        if !machine.disk.kubeconfigs.contains_key("kubelet.conf") {
            let Some(Contents::JoinToken { id, ca }) = given else {
                return Err(failed("no join token was handed over"));
            };
            let api = self
                .through_endpoint(node)
                .ok_or_else(|| not_yet("nobody answers at the endpoint"))?;
            let kube = self.api_ready(&api).map(|id| &self.clusters[&id].kube);
            if !kube.is_some_and(|kube| kube.tokens.contains(&id)) {
                return Err(failed("the join token is not known"));
            }
            let disk = &mut self.machine_mut(node).disk;
            disk.pki.cluster_ca = Some(ca);
            let server = format!("https://{}", settings.endpoint);
            disk.kubeconfigs.insert("kubelet.conf".into(), server);
        }
        let machine = self.machine_mut(node);
        machine.disk.kubernetes.clone_from(&settings.kubernetes);
        machine.enable("kubelet");
        let registered = self
            .clusters
            .values()
            .any(|cluster| cluster.kube.nodes.contains_key(&peer.name));
        if registered {
            Ok(())
        } else {
            Err(not_yet("the kubelet has not registered its node yet"))
        }
    }
}
