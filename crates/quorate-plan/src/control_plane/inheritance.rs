//! Decides which settings a new control-plane node copies from the existing ones, and which are its own. One table has all rules, [`SETTINGS`].
//! `adopt` assesses clusters by it, configurations of new nodes are rendered by it ([`crate::control_plane::adopted`]), and the results are compared by it before
//! etcd is changed ([`crate::derived::dry_run`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use crate::{
    NodeName,
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
};

/// The source of a setting on a new control-plane node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The existing nodes.
    Cluster,
    /// The existing nodes, but with the new node's own address in place of theirs.
    Address,
    /// kubeadm, or the machine. Each node has its own value, which is never copied to another node.
    Node,
    /// kubeadm, for the first start of the etcd member. Later starts ignore the setting.
    Start,
    /// The owner of the node, who has to set it on a new node manually.
    Owner,
    /// No source: the components of all supported versions no longer know the setting.
    Gone,
}

/// Arguments of the kubelet.
pub const KUBELET: &str = "kubelet";
/// Fields of the KubeletConfiguration.
pub const KUBELET_CONFIGURATION: &str = "kubelet-config";
/// kubeadm's own feature gates.
pub const KUBEADM_GATES: &str = "kubeadm feature gate";
/// Keys of a node's labels and taints. A key that ends with a slash matches all keys with that prefix. Keys that are not in the table are inherited if
/// a kubelet argument sets them. If only the Node object has them, they are reported like those of [`Origin::Owner`].
pub const MARKS: &str = "label or taint";

/// Component, source, and names of settings. Arguments of static pods that are not in the table are [`Origin::Cluster`]. Of a kubelet's settings,
/// only those in the table are read on a host. Others may contain secrets, so only their names are reported.
pub const SETTINGS: &[(&str, Origin, &[&str])] = &[
    (
        API_SERVER,
        Origin::Address,
        &["bind-address", "etcd-servers"],
    ),
    (API_SERVER, Origin::Node, &["advertise-address"]),
    (CONTROLLER_MANAGER, Origin::Address, &["bind-address"]),
    (SCHEDULER, Origin::Address, &["bind-address"]),
    (
        "etcd",
        Origin::Address,
        &["listen-client-urls", "listen-metrics-urls"],
    ),
    (
        "etcd",
        Origin::Node,
        &["advertise-client-urls", "listen-peer-urls", "name"],
    ),
    (
        "etcd",
        Origin::Start,
        &[
            "initial-advertise-peer-urls",
            "initial-cluster",
            "initial-cluster-state",
        ],
    ),
    (
        KUBELET,
        Origin::Cluster,
        &[
            "allowed-unsafe-sysctls",
            "anonymous-auth",
            "authentication-token-webhook",
            "authorization-mode",
            "cloud-provider",
            "cluster-dns",
            "cluster-domain",
            "container-log-max-files",
            "container-log-max-size",
            "cpu-cfs-quota",
            "cpu-manager-policy",
            "enable-controller-attach-detach",
            "enforce-node-allocatable",
            "event-burst",
            "event-qps",
            "eviction-hard",
            "eviction-max-pod-grace-period",
            "eviction-minimum-reclaim",
            "eviction-pressure-transition-period",
            "eviction-soft",
            "eviction-soft-grace-period",
            "fail-swap-on",
            "feature-gates",
            "image-gc-high-threshold",
            "image-gc-low-threshold",
            "kube-api-burst",
            "kube-api-qps",
            "kube-reserved",
            "kubelet-cgroups",
            "log-flush-frequency",
            "logging-format",
            "make-iptables-util-chains",
            "max-open-files",
            "max-pods",
            "maximum-dead-containers",
            "maximum-dead-containers-per-container",
            "memory-manager-policy",
            "minimum-image-ttl-duration",
            "node-labels",
            "node-status-update-frequency",
            "pod-max-pids",
            "pods-per-core",
            "protect-kernel-defaults",
            "read-only-port",
            "register-with-taints",
            "registry-burst",
            "registry-qps",
            "rotate-certificates",
            "rotate-server-certificates",
            "runtime-cgroups",
            "runtime-request-timeout",
            "seccomp-default",
            "serialize-image-pulls",
            "streaming-connection-idle-timeout",
            "sync-frequency",
            "system-reserved",
            "tls-cipher-suites",
            "tls-min-version",
            "topology-manager-policy",
            "topology-manager-scope",
            "v",
            "vmodule",
            "volume-plugin-dir",
            "volume-stats-agg-period",
        ],
    ),
    (
        KUBELET,
        Origin::Node,
        &[
            "address",
            "bootstrap-kubeconfig",
            "cgroup-driver",
            "config",
            "container-runtime",
            "container-runtime-endpoint",
            "healthz-bind-address",
            "hostname-override",
            "image-service-endpoint",
            "kubeconfig",
            "node-ip",
            "pod-infra-container-image",
            "provider-id",
            "resolv-conf",
        ],
    ),
    (
        KUBELET,
        Origin::Owner,
        &[
            "cert-dir",
            "config-dir",
            "image-credential-provider-bin-dir",
            "image-credential-provider-config",
            "reserved-cpus",
            "root-dir",
            "tls-cert-file",
            "tls-private-key-file",
        ],
    ),
    (
        KUBELET_CONFIGURATION,
        Origin::Cluster,
        &[
            "allowedUnsafeSysctls",
            "containerLogMaxFiles",
            "containerLogMaxSize",
            "cpuManagerPolicy",
            "evictionHard",
            "evictionSoft",
            "failSwapOn",
            "featureGates",
            "kubeReserved",
            "maxPods",
            "memoryManagerPolicy",
            "podPidsLimit",
            "protectKernelDefaults",
            "readOnlyPort",
            "seccompDefault",
            "serverTLSBootstrap",
            "systemReserved",
            "tlsCipherSuites",
            "tlsMinVersion",
            "topologyManagerPolicy",
        ],
    ),
    (
        KUBELET_CONFIGURATION,
        Origin::Node,
        &[
            "address",
            "cgroupDriver",
            "containerRuntimeEndpoint",
            "failCgroupV1",
            "imageServiceEndpoint",
            "providerID",
            "resolvConf",
        ],
    ),
    (
        KUBEADM_GATES,
        Origin::Gone,
        &[
            "Auditing",
            "CoreDNS",
            "DynamicKubeletConfig",
            "EtcdLearnerMode",
            "HighAvailability",
            "IPv6DualStack",
            "SelfHosting",
            "StoreCertsInSecrets",
            "UnversionedKubeletConfigMap",
            "UpgradeAddonsBeforeControlPlane",
        ],
    ),
    (
        MARKS,
        Origin::Node,
        &[
            "beta.kubernetes.io/arch",
            "beta.kubernetes.io/instance-type",
            "beta.kubernetes.io/os",
            "failure-domain.beta.kubernetes.io/",
            "kubernetes.io/arch",
            "kubernetes.io/hostname",
            "kubernetes.io/os",
            "node-role.kubernetes.io/control-plane",
            "node.cloudprovider.kubernetes.io/",
            "node.kubernetes.io/",
            "topology.kubernetes.io/",
        ],
    ),
    // Other roles. A kubelet may not give itself these labels. The first row that matches a key counts.
    (MARKS, Origin::Owner, &["node-role.kubernetes.io/"]),
];

/// The source of that setting on a new node. `None`: the table does not have it.
pub fn origin(of: &str, name: &str) -> Option<Origin> {
    let known = |known: &&str| *known == name || (known.ends_with('/') && name.starts_with(*known));
    SETTINGS
        .iter()
        .filter(|(part, ..)| *part == of)
        .find(|(.., names)| names.iter().any(known))
        .map(|(_, origin, _)| *origin)
}

/// Files with which distributions configure a host's own resolver. A new node uses its own file. Any other file was written for the kubelets by an
/// administrator.
const RESOLVERS: [&str; 3] = [
    "/etc/resolv.conf",
    "/run/systemd/resolve/resolv.conf",
    "/run/systemd/resolve/stub-resolv.conf",
];

/// Whether a kubelet with this resolver file uses the same DNS servers as its host.
pub fn is_hosts_resolver(file: &str) -> bool {
    file.is_empty() || RESOLVERS.contains(&file)
}

/// Calls `other` for each IPv4 address in a text, and replaces the address with the result.
fn replaced(text: &str, mut other: impl FnMut(Ipv4Addr) -> Option<String>) -> String {
    let part_of_one = |c: char| c.is_ascii_digit() || c == '.';
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find(part_of_one) {
        let (before, from) = rest.split_at(start);
        let end = from.find(|c| !part_of_one(c)).unwrap_or(from.len());
        let (word, after) = from.split_at(end);
        out.push_str(before);
        let in_a_name = |c: char| c.is_ascii_alphanumeric() || c == '-';
        let alone = !out.ends_with(in_a_name) && !after.starts_with(in_a_name);
        let address = word.parse().ok().filter(|_| alone);
        out.push_str(&address.and_then(&mut other).unwrap_or_else(|| word.into()));
        rest = after;
    }
    out + rest
}

/// Whether the address belongs to a single host: it is neither a loopback address nor 0.0.0.0.
fn is_a_hosts(address: Ipv4Addr) -> bool {
    !address.is_loopback() && !address.is_unspecified()
}

/// The value of an [`Origin::Address`] setting on the host with the address `own`.
pub fn at_home(value: &str, own: IpAddr) -> String {
    replaced(value, |address| {
        is_a_hosts(address).then(|| own.to_string())
    })
}

/// Addresses of hosts in the value of a setting.
pub fn hosts_in(value: &str) -> BTreeSet<Ipv4Addr> {
    let mut found = BTreeSet::new();
    replaced(value, |address| {
        found.extend(is_a_hosts(address).then_some(address));
        None
    });
    found
}

/// The value of a static pod's argument in a form that can be compared between hosts: the name and the addresses of `node` are replaced. Listening on
/// all addresses counts as listening on the node's own. `None`: the argument does not affect how the component runs.
pub fn comparable(
    file: &str,
    flag: &str,
    value: &str,
    node: &NodeName,
    addresses: &BTreeSet<IpAddr>,
) -> Option<String> {
    match origin(file, flag) {
        Some(Origin::Start) => return None,
        Some(Origin::Address | Origin::Node) => {}
        Some(Origin::Cluster | Origin::Owner | Origin::Gone) | None => return Some(value.into()),
    }
    const OWN: &str = "(its address)";
    let named = |part: &str| {
        let part = replaced(part, |address| {
            let own = address.is_unspecified() || addresses.contains(&IpAddr::V4(address));
            own.then(|| OWN.to_owned())
        });
        // The name of a member, or a host name in a URL.
        match part.split_once("://") {
            None if part == node.as_str() => "(its name)".to_owned(),
            Some((scheme, rest))
                if rest.split([':', '/']).next().is_some_and(|host| {
                    host == node.as_str() || host.split('.').next() == Some(node.as_str())
                }) =>
            {
                let end = rest.find([':', '/']).unwrap_or(rest.len());
                format!("{scheme}://(its name){}", &rest[end..])
            }
            _ => part,
        }
    };
    let parts: BTreeSet<String> = value.split(',').map(named).collect();
    let at_own = |part: &String| parts.contains(&part.replace("127.0.0.1", OWN));
    let told = parts
        .iter()
        .filter(|part| !part.contains("127.0.0.1") || !at_own(part));
    Some(told.cloned().collect::<Vec<_>>().join(","))
}

/// Kubelet arguments that are lists. If one is given twice, both values count.
const LISTS: [&str; 10] = [
    "eviction-hard",
    "eviction-minimum-reclaim",
    "eviction-soft",
    "eviction-soft-grace-period",
    "feature-gates",
    "kube-reserved",
    "node-labels",
    "register-with-taints",
    "system-reserved",
    "vmodule",
];

/// Whether a kubelet combines repeated values of this argument.
pub(crate) fn is_list(argument: &str) -> bool {
    LISTS.contains(&argument)
}

/// The kubelet arguments that a new node copies, each in a form that can be compared.
pub fn inherited(arguments: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let kept = arguments.iter().filter_map(|(name, value)| {
        let value = match name.as_str() {
            "resolv-conf" if !is_hosts_resolver(value) => value.clone(),
            "node-labels" => {
                let own = |label: &&str| {
                    let key = label.split('=').next().unwrap_or_default();
                    origin(MARKS, key.trim()).is_none()
                };
                sorted(value.split(',').filter(own))
            }
            _ if origin(KUBELET, name) != Some(Origin::Cluster) => return None,
            list if is_list(list) => sorted(value.split(',')),
            _ => value.clone(),
        };
        (!value.is_empty()).then(|| (name.clone(), value))
    });
    kept.collect()
}

fn sorted<'a>(parts: impl Iterator<Item = &'a str>) -> String {
    let parts: BTreeSet<&str> = parts.map(str::trim).filter(|one| !one.is_empty()).collect();
    parts.into_iter().collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_setting_is_decided_twice() {
        let mut seen = BTreeSet::new();
        for (part, _, names) in SETTINGS {
            for name in *names {
                assert!(seen.insert((part, name)), "{part} {name}");
            }
        }
    }

    #[test]
    fn an_address_gives_way_to_a_hosts_own() {
        let own = "10.0.0.12".parse().unwrap();
        for (value, expected) in [
            ("10.0.0.11", "10.0.0.12"),
            ("0.0.0.0", "0.0.0.0"),
            ("127.0.0.1", "127.0.0.1"),
            (
                "http://127.0.0.1:2381,http://10.0.0.11:2381",
                "http://127.0.0.1:2381,http://10.0.0.12:2381",
            ),
            (
                "https://ip-10.0.0.11.example:1",
                "https://ip-10.0.0.11.example:1",
            ),
            ("v1.2.3", "v1.2.3"),
            ("", ""),
        ] {
            assert_eq!(at_home(value, own), expected);
        }
        assert_eq!(
            hosts_in("http://127.0.0.1:2381,http://10.0.0.11:2381"),
            ["10.0.0.11".parse().unwrap()].into()
        );
    }

    #[test]
    fn hosts_are_compared_without_what_is_their_own() {
        let of = |file: &str, flag: &str, value: &str, name: &str, address: &str| {
            let addresses = [address.parse().unwrap()].into();
            comparable(file, flag, value, &name.parse().unwrap(), &addresses)
        };
        let same = |flag, a, b| {
            let (a, b) = (
                of("etcd", flag, a, "cp-1", "10.0.0.1"),
                of("etcd", flag, b, "cp-11", "10.0.0.11"),
            );
            assert_eq!(a, b, "{flag}");
        };
        same("name", "cp-1", "cp-11");
        same("initial-cluster-state", "new", "existing");
        same(
            "listen-peer-urls",
            "https://10.0.0.1:2380",
            "https://10.0.0.11:2380",
        );
        same(
            "advertise-client-urls",
            "https://cp-1.example.org:2379",
            "https://cp-11:2379",
        );
        // One host listens on all addresses, the other one where kubeadm configures it to listen.
        same(
            "listen-client-urls",
            "https://0.0.0.0:2379",
            "https://127.0.0.1:2379,https://10.0.0.11:2379",
        );
        let loopback = of(
            "kube-scheduler",
            "bind-address",
            "127.0.0.1",
            "cp-1",
            "10.0.0.1",
        );
        assert_eq!(loopback.as_deref(), Some("127.0.0.1"));
        let other = of(
            "kube-apiserver",
            "oidc-issuer-url",
            "https://10.0.0.1",
            "cp-1",
            "10.0.0.1",
        );
        assert_eq!(other.as_deref(), Some("https://10.0.0.1"));
    }

    #[test]
    fn a_kubelets_arguments_that_are_its_own_stay_with_it() {
        let told = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            let pairs = pairs.iter();
            pairs.map(|(a, b)| (a.to_string(), b.to_string())).collect()
        };
        let all = told(&[
            ("cloud-provider", "external"),
            ("node-ip", "10.0.0.11"),
            ("hostname-override", "cp-1"),
            ("provider-id", "aws:///eu-central-1a/i-0"),
            ("resolv-conf", "/run/systemd/resolve/resolv.conf"),
            (
                "node-labels",
                "tier=gold,topology.kubernetes.io/zone=a,env=prod",
            ),
            ("root-dir", "/data/kubelet"),
        ]);
        assert_eq!(
            inherited(&all),
            told(&[
                ("cloud-provider", "external"),
                ("node-labels", "env=prod,tier=gold")
            ])
        );
        let written = told(&[("resolv-conf", "/etc/kubernetes/resolv.conf")]);
        assert_eq!(inherited(&written), written);
    }
}
