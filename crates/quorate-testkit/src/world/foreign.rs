//! An existing cluster that Quorate did not create. Start at [`World::existing_cluster`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use quorate_plan::{
    Missing, NodeName, Seen,
    control_plane::adopted::Adopted,
    kubeadm::KUBE_PROXY,
    observation::{
        ApiConversion, Backup, Certificate, ConnectedClient, HostConversion, KubeadmConfig,
        Kubelet, OldAddress, Receipt, Stored,
    },
};

use super::{World, kube::Kube, leave::in_repository};

/// The pod network of the existing cluster.
const FLANNEL: &str = "kube-flannel/kube-flannel-ds";

/// The pod network of one without kube-proxy.
const CILIUM: &str = "kube-system/cilium";

/// Images that the cluster's owner left to the defaults of kubeadm and Flannel, by their official names.
const IMAGES: [&str; 3] = [
    "registry.k8s.io/kube-proxy:v1",
    "registry.k8s.io/coredns/coredns:v1",
    "ghcr.io/flannel-io/flannel:v1",
];

/// Kubeconfigs of a control-plane node's own components.
const OWN_COMPONENTS: [&str; 2] = ["controller-manager.conf", "scheduler.conf"];

/// The directory of the kubeconfigs.
pub(super) const FOLDER: &str = "/etc/kubernetes/";

/// What a conversion stores on a disk, and which programs on the host use the old address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct ForeignDisk {
    /// The backup of the original state.
    pub backup: Option<Backup>,
    /// The receipt for the copy of the backup on another machine.
    pub off_host: Option<Receipt>,
    /// The rule for clients of the old address, and what it recorded.
    pub old_address: Option<OldAddress>,
    /// The serving certificate in the backup.
    pub serving: Option<Certificate>,
    /// Other programs on this host that are connected to the old address.
    pub remaining_clients: BTreeSet<String>,
    /// Whether this host cannot reach any registry.
    pub no_registry: bool,
}

/// Cluster state that only a conversion uses.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct ForeignKube {
    /// The API's name in the existing cluster, if it has one. The cluster's hosts resolve it to the control-plane node's address.
    pub name: Option<String>,
    /// The server in kube-proxy's ConfigMap.
    pub proxy: Option<String>,
    /// The server that each kube-proxy has read from there.
    pub proxies: BTreeMap<NodeName, String>,
    /// Objects of other owners that contain the old address.
    pub stored: BTreeSet<Stored>,
    /// The DaemonSets of its pod network.
    pub networks: BTreeSet<String>,
    /// Images of the pods that run on every control-plane node besides the static pods.
    pub images: BTreeSet<String>,
    /// Those of these images whose pods have not run on any node.
    pub never_pulled: BTreeSet<String>,
    /// The image of the pod network. `None`: Flannel's.
    pub network_image: Option<String>,
    /// APIs in use, with the minor versions that remove them.
    pub deprecated_apis: BTreeMap<String, u32>,
    /// Members report the versions in their tags, not those of their machines.
    pub has_true_etcd_tags: bool,
    /// Whether all nodes have lost the configuration of the pod network.
    pub has_lost_network: bool,
}

/// Identifies a certificate by its names: certificates with the same names count as the same.
pub(super) fn digest(certificate: &Certificate) -> String {
    let names: Vec<&str> = certificate.sans.iter().map(String::as_str).collect();
    names.join(" ")
}

/// The configuration of an owner who leaves most settings to kubeadm.
fn plain(kubernetes: &str) -> Adopted {
    let text = format!(
        "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: v{kubernetes}\n\
         networking:\n  podSubnet: 10.244.0.0/16\n  serviceSubnet: 10.96.0.0/12\n"
    );
    Adopted::read(&text, None).expect("it is kubeadm's")
}

impl World {
    /// Lets Cilium replace the kube-proxy of an existing cluster.
    pub fn replace_kube_proxy(&mut self) {
        for cluster in self.clusters.values_mut() {
            let kube = &mut cluster.kube;
            kube.workloads.remove(KUBE_PROXY);
            kube.workloads.remove(FLANNEL);
            kube.workloads.insert(CILIUM.into());
            kube.foreign.networks = [CILIUM.to_owned()].into();
            kube.foreign.proxy = None;
            kube.foreign.proxies.clear();
        }
    }

    /// Turns the running cluster with one control-plane node into an existing one, created with `kubeadm init`, whose clients use the
    /// node's own address. No host and no object in the cluster refers to Quorate afterwards.
    ///
    /// # Panics
    /// If no control-plane node serves.
    pub fn existing_cluster(&mut self) {
        let ready = self.ready();
        let control_plane_node = ready.first().expect("a ready control-plane node").clone();
        let server = format!("https://{}:6443", self.machine(&control_plane_node).address);
        self.foreign = true;
        let nodes: Vec<NodeName> = self.machines.keys().cloned().collect();
        for node in &nodes {
            let machine = self.machine_mut(node);
            let disk = &mut machine.disk;
            disk.mark = None;
            disk.components = None;
            disk.bootstrap = None;
            disk.marker = None;
            disk.bundles.clear();
            disk.images.clear();
            disk.sysctls.clear();
            disk.hosts_file.clear();
            for own in disk.kubeconfigs.values_mut() {
                own.clone_from(&server);
            }
            if let Some(serving) = disk.pki.certificates.get_mut("pki/apiserver.crt") {
                let own = [control_plane_node.to_string(), machine.address.to_string()];
                serving.sans = own.into();
            }
        }
        let kubernetes = self.machine(&control_plane_node).disk.kubernetes.clone();
        let made_with = plain(&kubernetes);
        self.takes_images_from(&control_plane_node, &made_with.image_repository());
        let kube = self.kube_mut(&control_plane_node).expect("it serves");
        kube.notes = None;
        kube.workloads.insert(FLANNEL.into());
        kube.cluster_info = Some(server.clone());
        kube.kubeadm = Some(KubeadmConfig {
            adopted: Some(Box::new(made_with)),
            kubernetes,
            endpoint: String::new(),
        });
        kube.dns_on = Some(control_plane_node);
        kube.foreign = ForeignKube {
            name: None,
            proxy: Some(server.clone()),
            proxies: kube
                .nodes
                .keys()
                .map(|node| (node.clone(), server.clone()))
                .collect(),
            stored: BTreeSet::new(),
            networks: [FLANNEL.to_owned()].into(),
            images: IMAGES.map(str::to_owned).into(),
            ..ForeignKube::default()
        };
    }

    /// Gives the static pods of that control-plane node images from this repository.
    pub(super) fn takes_images_from(&mut self, control_plane_node: &NodeName, repository: &str) {
        for manifest in self
            .machine_mut(control_plane_node)
            .disk
            .manifests
            .values_mut()
        {
            manifest.image = in_repository(&manifest.image, repository);
        }
    }

    /// Makes the cluster run these images. Each static pod on the control-plane node gets the one with its name.
    pub(crate) fn runs_images(&mut self, control_plane_node: &NodeName, images: &BTreeSet<String>) {
        let mut others = images.clone();
        for (name, manifest) in &mut self.machine_mut(control_plane_node).disk.manifests {
            let of_it = |image: &&String| {
                let (path, _) = image.rsplit_once(':').unwrap_or((image, ""));
                path.ends_with(&format!("/{name}"))
            };
            if let Some(image) = images.iter().find(of_it) {
                manifest.image.clone_from(image);
                others.remove(image);
            }
        }
        if let Some(kube) = self.kube_mut(control_plane_node) {
            kube.foreign.images = others;
        }
    }

    /// Sets the configuration that the cluster was created with. If it names an endpoint, all clients on the hosts use that name for the
    /// control-plane node.
    ///
    /// # Panics
    /// If that control-plane node does not serve.
    pub fn was_made_with(&mut self, control_plane_node: &NodeName, adopted: &Adopted) {
        let kubernetes = self.machine(control_plane_node).disk.kubernetes.clone();
        self.takes_images_from(control_plane_node, &adopted.image_repository());
        // kubeadm wrote the kubelet's configuration file from the same configuration.
        let kubelet = adopted.kubelet.as_deref().unwrap_or("null");
        self.machine_mut(control_plane_node)
            .disk
            .kubelet
            .configuration =
            Kubelet::configured(&serde_json::from_str(kubelet).expect("it was read"));
        let kube = self.kube_mut(control_plane_node).expect("it serves");
        let endpoint = adopted.text(&["controlPlaneEndpoint"]);
        let endpoint = endpoint.unwrap_or_default();
        kube.kubeadm = Some(KubeadmConfig {
            kubernetes,
            endpoint: endpoint.clone(),
            adopted: Some(Box::new(adopted.clone())),
        });
        let Some((name, _)) = endpoint.rsplit_once(':') else {
            return;
        };
        let server = format!("https://{endpoint}");
        kube.foreign.name = Some(name.to_owned());
        kube.cluster_info = Some(server.clone());
        kube.foreign.proxy = Some(server.clone());
        for read in kube.foreign.proxies.values_mut() {
            read.clone_from(&server);
        }
        let nodes: Vec<NodeName> = self.machines.keys().cloned().collect();
        for node in nodes {
            let files = self.machine_mut(&node).disk.kubeconfigs.iter_mut();
            // A control-plane node's own components connect to the API server on the same node.
            for (_, own) in files.filter(|(file, _)| !OWN_COMPONENTS.contains(&file.as_str())) {
                own.clone_from(&server);
            }
        }
    }

    /// The address and port of a server URL, as that host resolves it.
    fn reached(&self, node: &NodeName, server: &str) -> Option<SocketAddr> {
        let (host, port) = server.strip_prefix("https://")?.rsplit_once(':')?;
        let address = match host.parse() {
            Ok(address) => address,
            Err(_) if host == self.endpoint.host => self.tried_first(node)?,
            Err(_) if self.calls_it(host) => self.first()?,
            Err(_) => return None,
        };
        Some(SocketAddr::new(address, port.parse().ok()?))
    }

    /// Whether this is the name that the cluster's owner uses for the control-plane node.
    fn calls_it(&self, host: &str) -> bool {
        let mut names = (self.clusters.values()).map(|cluster| &cluster.kube.foreign.name);
        names.any(|name| name.as_deref() == Some(host))
    }

    /// The address of the first control-plane node.
    fn first(&self) -> Option<IpAddr> {
        let first = self.machines.values().find(|machine| {
            let etcd = machine.disk.manifests.get("etcd");
            etcd.is_some_and(|etcd| etcd.flag("initial-cluster-state") == Some("new"))
        });
        first.map(|machine| machine.address)
    }

    /// The control-plane node to whose own address a server URL points, if its API server is ready.
    pub(super) fn control_plane_node_at(&self, node: &NodeName, server: &str) -> Option<NodeName> {
        if !self.foreign {
            return None;
        }
        let (control_plane_node, _) = self.at(self.reached(node, server)?.ip())?;
        self.api_ready(control_plane_node)
            .map(|_| control_plane_node.clone())
    }

    pub(super) fn kubeconfigs(&self, node: &NodeName) -> BTreeMap<String, BTreeSet<String>> {
        let files = self.machine(node).disk.kubeconfigs.iter();
        files
            .map(|(name, server)| (format!("{FOLDER}{name}"), [server.clone()].into()))
            .collect()
    }

    /// What a conversion needs to know about a host. `None`: there is no cluster to convert.
    pub(super) fn conversion_of(&self, node: &NodeName) -> Option<Box<HostConversion>> {
        if !self.foreign {
            return None;
        }
        let machine = self.machine(node);
        let disk = &machine.disk;
        let serving = disk.pki.certificates.get("pki/apiserver.crt").map(digest);
        let mut connections = BTreeMap::new();
        let mut connected_clients = BTreeSet::new();
        let kubelet = disk.kubeconfigs.get("kubelet.conf");
        if let Some(server) = kubelet.filter(|_| machine.active("kubelet")) {
            let to = self.reached(node, server);
            connections.insert("kubelet".to_owned(), to.into_iter().collect());
            connected_clients.extend(to.map(|to| ("kubelet".to_owned(), to)));
        }
        let proxies = self.clusters.values().find_map(|cluster| {
            let kube = &cluster.kube.foreign;
            kube.proxies.get(node)
        });
        if let Some(server) = proxies {
            let to = self.reached(node, server);
            connections.insert("kube-proxy".to_owned(), to.into_iter().collect());
            connected_clients.extend(to.map(|to| ("kube-proxy".to_owned(), to)));
        }
        let old = self.first().map(|address| SocketAddr::new(address, 6443));
        for remaining_client in &disk.foreign.remaining_clients {
            connected_clients.extend(old.map(|old| (remaining_client.clone(), old)));
        }
        let connected_clients = connected_clients
            .into_iter()
            .filter(|(_, to)| Some(*to) == old)
            .map(|(process, to)| ConnectedClient {
                to,
                from: machine.address,
                process: Some(process),
            })
            .collect();
        Some(Box::new(HostConversion {
            kubeconfigs: Seen::now(self.kubeconfigs(node)),
            homes: Seen::now(BTreeMap::new()),
            served: Seen::now(serving.clone()),
            serving: Seen::now(serving),
            leads: Seen::now(
                self.through_endpoint(node)
                    .and_then(|control_plane_node| self.readyz(&control_plane_node))
                    .filter(|_| disk.pki.cluster_ca.is_some()),
            ),
            proxy_healthy: Seen::now(proxies.map(|_| true)),
            connections: Seen::now(connections),
            began_with: Seen::now(
                kubelet
                    .filter(|_| machine.active("kubelet"))
                    .map(|server| ("kubelet", server))
                    .into_iter()
                    .chain(proxies.map(|server| ("kube-proxy", server)))
                    .map(|(process, server)| (process.to_owned(), Some([server.clone()].into())))
                    .collect(),
            ),
            connected_clients: Seen::now(connected_clients),
            backup: Seen::now(disk.foreign.backup.clone()),
            off_host: Seen::now(disk.foreign.off_host.clone()),
            kubeadm: Seen::now(Some(disk.kubernetes.clone())),
            blocked: Seen::now(BTreeMap::new()),
            data_mount: Seen::now(None),
        }))
    }
}

/// What a conversion needs to know about the cluster.
pub(super) fn conversion_of_api(
    foreign: bool,
    kube: Option<&Kube>,
    missing: impl Fn() -> Missing,
) -> Seen<Option<Box<ApiConversion>>> {
    let Some(kube) = kube else {
        return Seen::Unknown(missing());
    };
    Seen::now(foreign.then(|| {
        Box::new(ApiConversion {
            unsigned: Seen::now(BTreeSet::new()),
            proxy: Seen::now(kube.foreign.proxy.clone()),
            stored: Seen::now(kube.foreign.stored.clone()),
            networks: Seen::now(kube.foreign.networks.clone()),
            sockets: Seen::now(BTreeMap::new()),
            marks: Seen::now(BTreeMap::new()),
        })
    }))
}
