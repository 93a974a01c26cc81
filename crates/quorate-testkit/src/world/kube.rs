//! The rules of a kubeadm control plane: when an API server is ready, which clients reach it, and what it stores. Start at [`World::api_ready`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use quorate_plan::{
    NodeName,
    kubeadm::Peer,
    observation::{ClusterDns, KubeadmConfig, Node, Readyz},
};

use super::{
    ClusterId, World,
    act::{ActError, failed},
    foreign::ForeignKube,
};

/// What Kubernetes stores in etcd.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Kube {
    /// Node objects.
    pub nodes: BTreeMap<NodeName, Node>,
    /// The `kubeadm-config` ConfigMap.
    pub kubeadm: Option<KubeadmConfig>,
    /// The server in the `cluster-info` ConfigMap.
    pub cluster_info: Option<String>,
    /// DaemonSets and Deployments.
    pub workloads: BTreeSet<String>,
    /// kube-proxy's configuration has no value for `conntrack.maxPerCore`.
    pub proxy_sets_conntrack_limit: bool,
    /// The mode in kube-proxy's configuration. `None`: the default.
    pub proxy_mode: Option<String>,
    /// The modes of its pods that have started before that was changed.
    pub earlier_proxy_modes: BTreeMap<NodeName, String>,
    /// The node that all pods of cluster DNS were scheduled on. `None`: they run on two nodes, as soon as there are two.
    pub dns_on: Option<NodeName>,
    /// Cluster DNS has Quorate's spread constraint: the scheduler puts at most one of its two pods on a node.
    pub dns_has_constraint: bool,
    /// DaemonSets whose pod on that node exits after each start.
    pub crashing: BTreeMap<String, NodeName>,
    /// The notes that Quorate stores in the cluster.
    pub notes: Option<BTreeMap<String, String>>,
    /// Bootstrap tokens that Quorate has created.
    pub tokens: BTreeSet<String>,
    /// Number of tokens ever created. It makes each token unique.
    pub tokens_made: u32,
    /// Addresses of the `kubernetes` service.
    pub endpoints: BTreeSet<IpAddr>,
    /// Those of the addresses whose API servers ended without deregistering. No component removes them.
    pub stale_endpoints: BTreeSet<IpAddr>,
    /// Since when a node's kubelet has not renewed its lease, in milliseconds of [`World::now_ms`]. Kubelets of other nodes renew theirs.
    pub silent_since: BTreeMap<NodeName, u64>,
    /// Objects of kubeadm and the add-ons that were deleted.
    pub deleted: BTreeSet<String>,
    /// Admission webhooks that cannot be called, with the reason.
    pub dead_webhooks: BTreeMap<String, String>,
    /// Drained nodes.
    pub drained: BTreeSet<NodeName>,
    /// The Secret `kubeadm-certs` exists.
    pub uploaded_certs: bool,
    /// The keys with which Secrets are stored. Empty: Quorate has managed none.
    pub stored_keys: BTreeSet<String>,
    /// State that only a conversion uses.
    pub foreign: ForeignKube,
}

impl Kube {
    /// The nodes on which cluster DNS runs.
    pub fn cluster_dns(&self) -> ClusterDns {
        ClusterDns {
            nodes: self.dns_nodes(),
            has_own_constraint: self.dns_has_constraint,
            is_unschedulable: self.scheduled_dns_pods() < 2,
            cordoned: self.drained.clone(),
            drained: self.drained.clone(),
            ..ClusterDns::default()
        }
    }

    /// The number of pods of cluster DNS for which the scheduler finds a node.
    pub(super) fn scheduled_dns_pods(&self) -> u32 {
        let ready = self.nodes.iter().filter(|(_, object)| object.ready);
        match ready
            .filter(|(node, _)| !self.drained.contains(*node))
            .count()
        {
            0 => 0,
            1 if self.dns_has_constraint => 1,
            _ => 2,
        }
    }

    fn dns_nodes(&self) -> BTreeSet<NodeName> {
        let ready = self.nodes.iter().filter(|(_, object)| object.ready);
        let ready: Vec<&NodeName> = ready.map(|(node, _)| node).collect();
        match &self.dns_on {
            _ if !self.workloads.contains("kube-system/coredns") => BTreeSet::new(),
            _ if self.scheduled_dns_pods() == 0 => BTreeSet::new(),
            Some(node) if ready.contains(&node) => [node.clone()].into(),
            Some(_) | None => ready.into_iter().take(2).cloned().collect(),
        }
    }

    /// Node objects as an API server returns them at that time.
    pub fn nodes(&self, now_ms: u64) -> BTreeMap<NodeName, Node> {
        let mut nodes = self.nodes.clone();
        for (node, object) in &mut nodes {
            let since = self.silent_since.get(node).copied().unwrap_or(now_ms);
            object.heartbeat = Some(Duration::from_millis(now_ms.saturating_sub(since)));
        }
        nodes
    }
}

impl World {
    /// The cluster that this host's API server serves. `None` unless its `/readyz` reports ok: it runs, and its own etcd member is a
    /// started voter with a quorum.
    pub fn api_ready(&self, node: &NodeName) -> Option<ClusterId> {
        let machine = self.machine(node);
        if !machine.serves("kube-apiserver") {
            return None;
        }
        self.etcd_client(node).ok().map(|(cluster, _)| cluster)
    }

    /// Hosts whose API servers are ready.
    pub fn ready(&self) -> BTreeSet<NodeName> {
        self.machines
            .keys()
            .filter(|node| self.api_ready(node).is_some())
            .cloned()
            .collect()
    }

    /// The state to which a ready API server on that host writes.
    pub fn kube_mut(&mut self, node: &NodeName) -> Option<&mut Kube> {
        let id = self.api_ready(node)?;
        let cluster = self.clusters.get_mut(&id)?;
        cluster.index += 1;
        Some(&mut cluster.kube)
    }

    /// The response of an API server to `/readyz`. `None`: no process listens.
    pub fn readyz(&self, node: &NodeName) -> Option<Readyz> {
        if !self.machine(node).serves("kube-apiserver") {
            return None;
        }
        Some(match self.api_ready(node) {
            Some(_) => Readyz {
                ready: true,
                status: 200,
                failing: BTreeSet::new(),
            },
            None => Readyz {
                ready: false,
                status: 500,
                failing: ["etcd".to_owned()].into(),
            },
        })
    }

    /// Makes a load balancer forward to that API server. It verifies the API server with the CA that it received, or with the one that a
    /// control-plane node already has.
    ///
    /// # Errors
    /// If there is no load balancer, or no CA to verify with.
    pub(super) fn backend(
        &mut self,
        node: &NodeName,
        backend: Peer,
        address: SocketAddr,
        ca: Option<String>,
    ) -> Result<(), ActError> {
        let disk = &mut self.machine_mut(node).disk;
        let config = disk
            .balancer
            .as_mut()
            .ok_or_else(|| failed("there is no balancer here"))?;
        let known = ca.or_else(|| config.cluster_ca.clone());
        let known = known.or_else(|| disk.pki.cluster_ca.clone());
        let known = known.ok_or_else(|| failed("the cluster's CA was not handed over"))?;
        config.cluster_ca = Some(known);
        config.backends.insert(backend.name.clone(), address);
        self.forwarded_to(&backend.name);
        Ok(())
    }

    /// Control-plane nodes to which a load balancer sends new connections: configured, ready, and with the CA that it verifies with.
    pub fn up(&self, balancer: &NodeName) -> BTreeSet<NodeName> {
        let machine = self.machine(balancer);
        let Some(config) = &machine.disk.balancer else {
            return BTreeSet::new();
        };
        if !machine.active("quorate-lb") {
            return BTreeSet::new();
        }
        config
            .backends
            .keys()
            .filter(|node| {
                self.machines.contains_key(*node)
                    && self.connected(balancer, node)
                    && self.api_ready(node).is_some()
                    && self.machine(node).disk.pki.cluster_ca == config.cluster_ca
            })
            .cloned()
            .collect()
    }

    /// What the endpoint's name resolves to on that host.
    pub fn resolved(&self, node: &NodeName) -> BTreeSet<IpAddr> {
        let host = &self.endpoint.host;
        if let Ok(address) = host.parse() {
            return [address].into();
        }
        let disk = &self.machine(node).disk;
        let mut listed = disk.hosts_lines.clone();
        listed.extend(disk.hosts_file.get(host));
        if listed.is_empty() {
            self.resolves.clone()
        } else {
            listed
        }
    }

    /// The address that a client on that host connects to: the first one that forwards to an API server, otherwise the first one.
    pub fn tried_first(&self, node: &NodeName) -> Option<IpAddr> {
        let addresses = self.resolved(node);
        let leads = |address: &&IpAddr| self.through(node, **address).is_some();
        let forwards = addresses.iter().find(leads);
        forwards.or(addresses.first()).copied()
    }

    /// The control-plane node that a connection from that host through the endpoint reaches.
    pub fn through_endpoint(&self, node: &NodeName) -> Option<NodeName> {
        let addresses = self.resolved(node);
        addresses
            .into_iter()
            .find_map(|address| self.through(node, address))
    }

    fn through(&self, node: &NodeName, address: IpAddr) -> Option<NodeName> {
        if let Some(holder) = self.holder(node, address) {
            let up = self.up(holder).into_iter().next();
            return up.or_else(|| self.open_way(holder));
        }
        match self.at(address) {
            Some((there, machine)) if self.connected(node, there) => {
                // On a control-plane node this port belongs to the API server, even if a load balancer runs there too.
                if machine.disk.balancer.is_some() && machine.disk.sharing.share.is_none() {
                    let up = self.up(there).into_iter().next();
                    up.or_else(|| self.open_way(there))
                } else {
                    self.api_ready(there).map(|_| there.clone())
                }
            }
            Some(_) => None,
            // A load balancer that Quorate does not manage knows every ready API server.
            None => match &self.nlb {
                Some(nlb) => self.through_nlb(nlb),
                None => {
                    let leads = |to: &NodeName| self.users_balancer && (self.hairpin || to != node);
                    self.ready().into_iter().find(leads)
                }
            },
        }
    }

    /// If no API server is ready, the load balancer fails open: it forwards to any backend that accepts a connection.
    fn open_way(&self, balancer: &NodeName) -> Option<NodeName> {
        let machine = self.machine(balancer);
        let config = machine.disk.balancer.as_ref()?;
        let mut backends = config.backends.keys();
        backends
            .find(|node| {
                machine.active("quorate-lb")
                    && self.machines.contains_key(*node)
                    && self.connected(balancer, node)
                    && self.readyz(node).is_some()
            })
            .cloned()
    }
}
