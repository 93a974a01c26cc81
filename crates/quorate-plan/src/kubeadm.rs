//! Renders kubeadm's configuration. It consists of files in `kubeadm.k8s.io/v1beta4`, never of flags: the text is the same on every machine,
//! `plan -v` shows it, and tests compare it. Start at [`ClusterSettings::init_configuration`].
//!
//! It contains no secrets. A bootstrap token arrives encrypted, and the host inserts it: see [`ClusterSettings::join_configuration`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    net::{IpAddr, Ipv6Addr},
};

use serde::{Deserialize, Serialize};

pub use crate::primitives::address::Peer;
use crate::{
    ClusterName,
    control_plane::{
        adopted::{self, Adopted},
        inheritance::KUBELET,
        kube_vip::KubeVip,
        pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
        settings::{ByHand, Settings, kubelet::Fields, proxy::ProxyMode},
        timers::TimerFlags,
    },
    observation::{Arguments, Kubelet, MachineKind},
    primitives::{address::EndpointName, families, image::Image, proxies},
    spec::Packages,
};

/// How containerd and the kubelet are configured on a machine of this kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuntimeSettings {
    /// The sandbox image of every pod.
    pub pause_image: String,
    /// The properties of the machine.
    pub kind: MachineKind,
}

impl RuntimeSettings {
    /// The value that a host records as [`crate::observation::Components::configuration`] after it was configured like this.
    pub fn digest(&self, packages: Option<&Packages>) -> String {
        match packages {
            None => crate::primitives::digest::digest(self),
            Some(packages) => crate::primitives::digest::digest(&(self, packages.without_nodes())),
        }
    }
}

/// The settings from which every host's kubeadm configuration is rendered.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSettings {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// Kubernetes version, without `v`.
    pub kubernetes: String,
    /// `controlPlaneEndpoint`.
    pub endpoint: EndpointName,
    /// Names and addresses that clients use for the API: the endpoint, its load balancers, every control-plane node.
    pub sans: BTreeSet<String>,
    /// Pod network.
    pub pods: String,
    /// Service network.
    pub services: String,
    /// Image references by role, as in [`crate::intent::BundleRef::images`].
    pub images: BTreeMap<String, String>,
    /// The properties of the machines that the kubelets' common settings are for. Each host puts its own into them.
    pub kind: MachineKind,
    /// The original configuration of a cluster that another tool created. Everything but the endpoint and the names comes from it. `None`: Quorate
    /// created the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted: Option<Box<Adopted>>,
    /// Flags that are added to the manifests that kubeadm renders.
    #[serde(default, skip_serializing_if = "TimerFlags::is_empty")]
    pub timers: TimerFlags,
    /// Arguments and files from the cluster file. An original configuration has those of the static pods already: `tune` stores them there.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub extra: Settings,
    /// Arguments for files with secrets, from the manifests. A cluster of another tool only has the one that Quorate manages here.
    #[serde(default, skip_serializing_if = "ByHand::is_empty")]
    pub by_hand: ByHand,
    /// Whether the pod network replaces kube-proxy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_kube_proxy: bool,
    /// Whether a node cannot change its connection tracking limit. Only set in the step that installs kube-proxy: it depends on all nodes, and other
    /// steps must stay the same while one does not respond.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fixed_conntrack_limit: bool,
    /// kube-proxy's mode in the cluster file. Only set in the step that installs kube-proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_mode: Option<ProxyMode>,
}

/// kubeadm's DaemonSet of kube-proxy, as in [`crate::observation::ApiView::workloads`].
pub const KUBE_PROXY: &str = "kube-system/kube-proxy";

/// kube-proxy's mode in a new cluster whose file names none.
///
/// The `nft` in kube-proxy's image comes from Debian 12. It crashes on hosts where a newer `nft` has written sets, as fail2ban does on Debian 13, and the
/// sets that a newer one writes crash the `nft` of Debian 12 hosts. iptables works together with both.
pub const PROXY_MODE: ProxyMode = ProxyMode::Iptables;

/// The kubelet's default limits are 10 % and 15 % of the disk. On a large disk that others fill too, the kubelet would take its node out of use while
/// dozens of gigabytes are still free. No image is removed, because there is no registry to pull it from again. Inodes have no limit: btrfs always
/// reports that none are free.
const SHARED_DISK: &str = "evictionHard:\n  imagefs.available: 1Gi\n  memory.available: 100Mi\n  nodefs.available: 1Gi\n  \
    nodefs.inodesFree: \"0%\"\nimageGCHighThresholdPercent: 100\n";

impl ClusterSettings {
    /// The value that a host records as [`crate::observation::DryRun::settings`] after it rendered manifests from these settings.
    pub fn digest(&self) -> String {
        crate::primitives::digest::digest(self)
    }

    /// Whether the cluster must have kube-proxy. In a cluster of another tool, that is the owner's choice.
    pub fn needs_kube_proxy(&self) -> bool {
        !self.without_kube_proxy && self.adopted.is_none()
    }

    /// Whether pods have IPv6 addresses, so that nodes have to forward that family.
    pub fn pods_have_ipv6(&self) -> bool {
        let pods = match &self.adopted {
            Some(adopted) => adopted
                .text(&["networking", "podSubnet"])
                .unwrap_or_default(),
            None => self.pods.clone(),
        };
        families::ipv6(&pods).is_some()
    }

    /// The value of a kubelet's `--node-ip`, on a host that has this IPv6 address beside that of the node.
    fn node_ip(&self, node: &Peer, ipv6: Option<Ipv6Addr>) -> String {
        let is_wanted = match &self.adopted {
            Some(adopted) => adopted.nodes_have_ipv6,
            None => self.pods_have_ipv6(),
        };
        match ipv6.filter(|_| is_wanted) {
            Some(ipv6) => format!("{},{ipv6}", node.address),
            None => node.address.to_string(),
        }
    }

    /// The kube-vip that new control-plane nodes get.
    pub fn kube_vip(&self) -> Option<&KubeVip> {
        self.adopted
            .as_ref()?
            .kube_vip
            .as_deref()
            .filter(|pod| pod.manifest.is_ok())
    }

    fn image(&self, role: &str) -> &str {
        self.images.get(role).map_or("", String::as_str)
    }

    /// The image repository of the control-plane components, which they all have in common.
    fn image_repository(&self) -> &str {
        Image::of(self.image(API_SERVER)).repository
    }

    /// The image that kubeadm writes into the manifest of a control-plane component. `None`: the bundle has no image with that name.
    pub fn component_image(&self, name: &str) -> Option<String> {
        match &self.adopted {
            None => self.images.get(name).cloned(),
            Some(adopted) => {
                let repository = adopted.image_repository();
                Some(format!("{repository}/{name}:v{}", self.kubernetes))
            }
        }
    }

    fn imaged(&self, out: &mut String, indent: &str, role: &str) {
        let Image {
            repository, tag, ..
        } = Image::of(self.image(role));
        writeln!(
            out,
            "{indent}imageRepository: {repository}\n{indent}imageTag: \"{tag}\""
        )
        .expect("a String takes everything");
    }

    /// The `InitConfiguration` and `ClusterConfiguration` of one control-plane node, with the configurations of kubelet and kube-proxy.
    ///
    /// The text only has settings that differ from kubeadm's defaults on purpose. The comments here have the reason for each. Only the host
    /// knows its `ipv6` address.
    pub fn init_configuration(&self, node: &Peer, ipv6: Option<Ipv6Addr>) -> String {
        let mut out = String::new();
        let Peer { name, address } = node;
        // The address is set because kubeadm would otherwise use that of the default route. The name is quoted because YAML reads `1.10` as a number.
        write!(
            out,
            "apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\n\
             localAPIEndpoint:\n  advertiseAddress: \"{address}\"\n  bindPort: 6443\n\
             nodeRegistration:\n  name: \"{name}\"\n  criSocket: unix:///run/containerd/containerd.sock\n  imagePullPolicy: IfNotPresent\n  \
             kubeletExtraArgs:\n  - name: node-ip\n    value: \"{}\"\n",
            self.node_ip(node, ipv6)
        )
        .expect("a String takes everything");
        for (name, value) in self.kubelet_arguments() {
            argument(&mut out, name, value);
        }
        out.push_str("---\n");
        out.push_str(&self.cluster_configuration_of(Some(*address)));
        out.push_str("---\n");
        out.push_str(&self.kubelet_configuration());
        out.push_str("---\n");
        out.push_str(&self.proxy_configuration());
        out
    }

    /// The additional arguments of a control-plane node's kubelet.
    fn kubelet_arguments(&self) -> impl Iterator<Item = (&String, &String)> {
        let own = self.extra.of(KUBELET);
        let inherited = self.adopted.iter().flat_map(|adopted| &adopted.arguments);
        inherited
            .filter(|(name, _)| !own.arguments.contains_key(*name))
            .chain(own.pairs())
    }

    /// The `ClusterConfiguration` alone, which is the same for every host.
    pub fn cluster_configuration(&self) -> String {
        self.cluster_configuration_of(None)
    }

    /// The `ClusterConfiguration` for the host with the address `own`. Arguments of its components may contain that address.
    fn cluster_configuration_of(&self, own: Option<IpAddr>) -> String {
        if let Some(adopted) = &self.adopted {
            let (endpoint, mut extra) = (self.endpoint.to_string(), self.extra.clone());
            for (name, value) in &self.by_hand.arguments {
                let server = extra.0.entry(API_SERVER.to_owned()).or_default();
                server.arguments.insert(name.clone(), vec![value.clone()]);
            }
            return adopted.cluster_configuration(
                &endpoint,
                &self.kubernetes,
                &self.sans,
                own,
                &extra,
            );
        }
        let mut out = String::new();
        let Self {
            cluster,
            kubernetes,
            endpoint,
            pods,
            services,
            ..
        } = self;
        write!(
            out,
            "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nclusterName: {cluster}\n\
             kubernetesVersion: v{kubernetes}\ncontrolPlaneEndpoint: \"{endpoint}\"\nimageRepository: {}\n\
             networking:\n  podSubnet: \"{pods}\"\n  serviceSubnet: \"{services}\"\n",
            self.image_repository()
        )
        .expect("a String takes everything");
        // With P-256 instead of RSA, creating the certificates of a host takes a tenth of the time.
        out.push_str("encryptionAlgorithm: ECDSA-P256\n");
        out.push_str("apiServer:\n  certSANs:\n");
        for san in &self.sans {
            writeln!(out, "  - \"{san}\"").expect("a String takes everything");
        }
        out.push_str(&self.by_hand.lines(self.extra.of(API_SERVER), "  "));
        for (key, pod) in [
            ("controllerManager", CONTROLLER_MANAGER),
            ("scheduler", SCHEDULER),
        ] {
            let lines = self.extra.of(pod).lines("  ");
            if !lines.is_empty() {
                write!(out, "{key}:\n{lines}").expect("a String takes everything");
            }
        }
        out.push_str("etcd:\n  local:\n");
        out.push_str(&self.extra.of("etcd").lines("    "));
        self.imaged(&mut out, "    ", "etcd");
        out.push_str("dns:\n");
        self.imaged(&mut out, "  ", "coredns");
        if self.without_kube_proxy {
            // Otherwise `kubeadm upgrade` by hand would install it.
            out.push_str("proxy:\n  disabled: true\n");
        }
        out
    }

    /// The kubelet's configuration, with the fields of the cluster file.
    pub fn kubelet_configuration(&self) -> String {
        let (text, own) = (self.kubelet_defaults(), self.extra.of(KUBELET).config.own());
        if own.is_empty() {
            return text;
        }
        // The configuration that we render is always a mapping.
        let mut fields: serde_json::Map<_, _> = serde_saphyr::from_str(&text).unwrap_or_default();
        fields.extend(own);
        adopted::block(
            "KubeletConfiguration",
            "kubelet.config.k8s.io/v1beta1",
            fields,
        )
    }

    fn kubelet_defaults(&self) -> String {
        if let Some(text) = self
            .adopted
            .as_ref()
            .and_then(|adopted| adopted.kubelet_configuration(self.kind.cgroup))
        {
            return text;
        }
        format!(
            "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n{}",
            machine_lines(self.kind)
        )
    }

    /// The merge patch that adapts the kubelets' common configuration to a machine. That of another tool's cluster only gets the cgroup driver.
    pub fn kubelet_patch(&self, own: MachineKind) -> String {
        let mut out = own.cgroup.kubelet_settings();
        if self.adopted.is_none() {
            // Swap stays allowed, because the owner may have allowed it.
            out.push_str(if own.swap { "failSwapOn: false\n" } else { "" });
            out.push_str(match (self.kind.shared_disk, own.shared_disk) {
                (false, true) => SHARED_DISK,
                (true, false) => "evictionHard: null\nimageGCHighThresholdPercent: null\n",
                (false, false) | (true, true) => "",
            });
        }
        out
    }

    /// The kubelet settings of a control-plane node that result from all this.
    pub fn kubelet(&self) -> Kubelet {
        let configuration = serde_saphyr::from_str(&self.kubelet_configuration());
        let flags: Vec<String> = self
            .kubelet_arguments()
            .map(|(name, value)| format!("--{name}={value}"))
            .collect();
        Kubelet {
            told: Arguments::read(flags.iter().map(String::as_str)),
            // The configuration that we render is always a mapping.
            configuration: Kubelet::configured(&configuration.unwrap_or_default()),
            ..Kubelet::default()
        }
    }

    /// Environment variables with which kubeadm is called on that host. Its static pods then use the same proxy as those of the existing
    /// control-plane nodes, but connect to the control plane directly.
    pub fn proxies(&self, node: &Peer) -> BTreeMap<String, String> {
        let inherited = self.adopted.as_ref().map(|adopted| &adopted.proxies);
        let mut proxies = inherited.cloned().unwrap_or_default();
        if proxies.is_empty() {
            return proxies;
        }
        let is_address = |san: &&String| san.parse::<IpAddr>().is_ok();
        let mut direct: BTreeSet<String> = self.sans.iter().filter(is_address).cloned().collect();
        direct.extend([node.address.to_string(), self.endpoint.host.clone()]);
        let given = proxies.keys().find(|name| proxies::is_no_proxy(name));
        let given = given.cloned().unwrap_or_else(|| "NO_PROXY".to_owned());
        let list = proxies.entry(given).or_default();
        for host in direct {
            if !proxies::is_direct(list, &host) {
                if !list.is_empty() {
                    list.push(',');
                }
                list.push_str(&host);
            }
        }
        proxies
    }

    /// kube-proxy's configuration.
    pub fn proxy_configuration(&self) -> String {
        let mut out = format!(
            "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: {}\n",
            self.proxy_mode.unwrap_or(PROXY_MODE),
        );
        if self.fixed_conntrack_limit {
            // kube-proxy exits if it cannot write the limit or the size of the hash table; 0 skips both. Each network namespace has its own timeouts.
            out.push_str("conntrack:\n  maxPerCore: 0\n");
        }
        out
    }

    /// A worker's `JoinConfiguration`. `token` and `ca_hash` are inserted by the host that they were encrypted for, into a file that only root can
    /// read.
    pub fn join_configuration(
        &self,
        node: &Peer,
        ipv6: Option<Ipv6Addr>,
        token: &str,
        ca_hash: &str,
    ) -> String {
        let (name, address) = (&node.name, self.node_ip(node, ipv6));
        let mut text = format!(
            "apiVersion: kubeadm.k8s.io/v1beta4\nkind: JoinConfiguration\n\
             discovery:\n  bootstrapToken:\n    apiServerEndpoint: \"{}\"\n    token: \"{token}\"\n    caCertHashes:\n    - \"{ca_hash}\"\n\
             nodeRegistration:\n  name: \"{name}\"\n  criSocket: unix:///run/containerd/containerd.sock\n  imagePullPolicy: IfNotPresent\n  \
             kubeletExtraArgs:\n  - name: node-ip\n    value: \"{address}\"\n",
            self.endpoint
        );
        // Without `cloud-provider` a node does not belong to any instance of the cloud. Workers do not inherit the other arguments of the
        // control-plane nodes.
        let own = &self.extra.of(KUBELET).arguments;
        for (name, value) in self.kubelet_arguments() {
            if name == "cloud-provider" || own.contains_key(name) {
                argument(&mut text, name, value);
            }
        }
        text
    }

    /// The address of cluster DNS: the tenth one of the service network, by kubeadm's own rule. `None` if the network is too small for it.
    pub fn dns_address(&self) -> Option<IpAddr> {
        dns_address(&self.services)
    }
}

/// The fields that a kubelet gets on a machine of this kind, unless the cluster file has them.
pub fn machine_fields(kind: MachineKind) -> Fields {
    serde_saphyr::from_str(&machine_lines(kind)).unwrap_or_default()
}

fn machine_lines(kind: MachineKind) -> String {
    let mut out = kind.cgroup.kubelet_settings();
    if kind.swap {
        out.push_str("failSwapOn: false\n");
    }
    if kind.shared_disk {
        out.push_str(SHARED_DISK);
    }
    out
}

/// Adds an entry to `kubeletExtraArgs`. Its value is written as JSON, which is also valid YAML.
fn argument(out: &mut String, name: &str, value: &str) {
    let value = serde_json::Value::from(value);
    writeln!(out, "  - name: {name}\n    value: {value}").expect("a String takes everything");
}

/// The tenth address of a service network, which kubeadm uses for cluster DNS.
pub fn dns_address(services: &str) -> Option<IpAddr> {
    families::ipv4(services)?
        .parse::<ipnet::Ipv4Net>()
        .ok()?
        .hosts()
        .nth(9)
        .map(IpAddr::V4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::Cgroup;

    fn adopted(arguments: &[(&str, &str)], proxies: &[(&str, &str)]) -> ClusterSettings {
        let map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            let pairs = pairs.iter();
            pairs.map(|(a, b)| (a.to_string(), b.to_string())).collect()
        };
        let text = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n\
                    scheduler: { extraArgs: [{ name: bind-address, value: 10.0.0.11 }] }\n";
        let adopted = Adopted {
            arguments: map(arguments),
            proxies: map(proxies),
            ..Adopted::read(text, Some("resolvConf: /run/systemd/resolve/resolv.conf")).unwrap()
        };
        ClusterSettings {
            timers: Default::default(),
            by_hand: Default::default(),
            without_kube_proxy: false,
            fixed_conntrack_limit: false,
            proxy_mode: None,
            extra: Default::default(),
            cluster: "demo".parse().unwrap(),
            kubernetes: "1.35.4".into(),
            endpoint: EndpointName {
                host: "api.demo.internal".into(),
                port: 6443,
            },
            sans: ["api.demo.internal", "cp-1", "10.0.0.11"]
                .map(str::to_owned)
                .into(),
            pods: String::new(),
            services: String::new(),
            images: BTreeMap::new(),
            kind: MachineKind {
                cgroup: Cgroup::V2,
                oom_score_adjustable: true,
                swap: false,
                shared_disk: false,
            },
            adopted: Some(Box::new(adopted)),
        }
    }

    fn second() -> Peer {
        Peer {
            name: "cp-2".parse().unwrap(),
            address: "10.0.0.12".parse().unwrap(),
        }
    }

    #[test]
    fn a_new_control_plane_node_of_an_existing_cluster() {
        let labels = "a=b,c=\"d\"";
        let settings = adopted(
            &[("cloud-provider", "external"), ("node-labels", labels)],
            &[],
        );
        let text = settings.init_configuration(&second(), None);
        let documents: Vec<serde_json::Value> = serde_saphyr::from_multiple(&text).unwrap();
        let of = |kind: &str| documents.iter().find(|one| one["kind"] == kind).unwrap();
        assert_eq!(
            of("InitConfiguration")["nodeRegistration"]["kubeletExtraArgs"],
            serde_json::json!([
                { "name": "node-ip", "value": "10.0.0.12" },
                { "name": "cloud-provider", "value": "external" },
                { "name": "node-labels", "value": labels },
            ])
        );
        let scheduler = &of("ClusterConfiguration")["scheduler"]["extraArgs"][0];
        assert_eq!(scheduler["value"], "10.0.0.12");
        assert!(of("KubeletConfiguration").get("resolvConf").is_none());
        // Of a control-plane node's arguments, a worker only gets the cloud provider.
        let text = settings.join_configuration(&second(), None, "t", "h");
        assert!(
            text.ends_with("- name: cloud-provider\n    value: \"external\"\n"),
            "{text}"
        );
        assert!(!text.contains("node-labels"), "{text}");
    }

    #[test]
    fn static_pods_ask_the_control_plane_directly() {
        let proxy = ("HTTPS_PROXY", "http://proxy:3128");
        let of = |proxies: &[(&str, &str)]| adopted(&[], proxies).proxies(&second());
        assert!(of(&[]).is_empty());
        let all = "10.0.0.11,10.0.0.12,api.demo.internal";
        assert_eq!(of(&[proxy])["NO_PROXY"], all);
        assert_eq!(
            of(&[proxy, ("no_proxy", "localhost,10.0.0.0/24")])["no_proxy"],
            "localhost,10.0.0.0/24,api.demo.internal"
        );
    }

    /// Kubernetes accepts any name of digits and dots, but YAML reads some of them as numbers.
    #[test]
    fn a_nodes_name_stays_a_text() {
        let settings = adopted(&[], &[]);
        for name in ["1.10", "1e3", "cp-1.example.org"] {
            let node = Peer {
                name: name.parse().unwrap(),
                address: "10.0.0.11".parse().unwrap(),
            };
            let init = settings.init_configuration(&node, None);
            let (init, _) = init.split_once("---\n").unwrap();
            for text in [
                init,
                &settings.join_configuration(&node, None, "token", "hash"),
            ] {
                let read: serde_json::Value = serde_saphyr::from_str(text).unwrap();
                assert_eq!(read["nodeRegistration"]["name"], name);
            }
        }
    }

    #[test]
    fn a_worker_gets_the_settings_for_its_own_machine() {
        let mut settings = adopted(&[], &[]);
        let server = settings.kind;
        let container = MachineKind {
            swap: true,
            shared_disk: true,
            ..server
        };
        assert_eq!(settings.kubelet_patch(container), "cgroupDriver: systemd\n");
        settings.adopted = None;
        assert!(
            settings
                .kubelet_patch(container)
                .contains("failSwapOn: false\nevictionHard:\n")
        );
        settings.kind = container;
        assert!(
            settings
                .kubelet_patch(server)
                .contains("evictionHard: null")
        );
    }

    #[test]
    fn dns_is_the_tenth_address() {
        assert_eq!(
            dns_address("10.96.0.0/12,fd00:10:96::/112"),
            Some("10.96.0.10".parse().unwrap())
        );
        assert_eq!(dns_address("10.96.0.0/29"), None);
    }
}
