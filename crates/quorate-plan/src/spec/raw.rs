//! Every key of the cluster file, declared once: its name, type and place, with its description in the reference. The parser, the JSON Schema and
//! `docs/reference/cluster-file.md` are generated from it.
//!
//! A key is only added together with the code that uses it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use schemars::JsonSchema;

pub(super) use super::read::At;
use super::{
    BringUp, LocalSystem,
    findings::Findings,
    kubelet::Config,
    labels::{Labels, Taints},
    read::{Group, Read, word},
    yaml::Node,
};
use crate::control_plane::{settings::proxy::ProxyMode, timers::EtcdTimersSpec};

/// A key's value. `None`: the key is missing, or was invalid and reported.
pub(super) type Key<T> = Option<At<T>>;

/// The position of a group of keys, in bytes.
pub(super) type Span = Range<usize>;

/// The URL of a mirror, by registry.
#[derive(Debug, JsonSchema)]
#[schemars(inline)]
pub(super) struct Mirrors(pub(super) BTreeMap<String, String>);

/// The value of `extraArgs`: names with their values.
#[derive(Debug)]
pub(super) struct ExtraArgs(pub(super) Vec<(At<String>, String)>);

/// Declares groups of keys. An entry: `field = "key": optional Type,`. Fields after `+` are no keys.
macro_rules! groups {
    ($($(#[$meta:meta])* $Group:ident $name:literal {
        $($(#[$key_meta:meta])* $field:ident = $key:literal: $need:ident $Type:ty,)*
    } $(+ { $($(#[$extra_meta:meta])* $extra:ident: $Extra:ty,)* })?)*) => {
        /// The keys of each group.
        pub(super) const KEYS: &[(&str, &[&str])] = &[$(($name, &[$($key),*])),*];

        $(
            #[derive(Debug, Default, JsonSchema)]
            #[schemars(deny_unknown_fields)]
            $(#[$meta])*
            pub(super) struct $Group {
                $($(#[$key_meta])* #[schemars(rename = $key)] pub(super) $field: Option<$Type>,)*
                $($($(#[$extra_meta])* #[schemars(skip)] pub(super) $extra: $Extra,)*)?
                /// Keys that are in the file, including those with invalid values.
                #[schemars(skip)]
                #[allow(dead_code, reason = "not every group is asked for it")]
                pub(super) written: BTreeSet<String>,
                /// The position of the group.
                #[schemars(skip)]
                #[allow(dead_code, reason = "not every group is asked for it")]
                pub(super) span: Span,
            }

            impl Read for $Group {
                fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
                    let mut group = Group::of(findings, node, $name, KEYS)?;
                    Some(Self {
                        $($field: group.$need($key),)*
                        $($($extra: Default::default(),)*)?
                        written: group.written(),
                        span: group.span(),
                    })
                }
            }
        )*
    };
}

/// Declares values that must be one of several words.
macro_rules! words {
    ($($(#[$meta:meta])* $Word:ident { $($(#[$value_meta:meta])* $Value:ident = $word:literal,)* })*) => {
        $(
            $(#[$meta])*
            #[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
            pub(super) enum $Word {
                $($(#[$value_meta])* #[schemars(rename = $word)] $Value,)*
            }

            impl Read for At<$Word> {
                fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
                    word(findings, node, &[$(($word, $Word::$Value)),*])
                }
            }
        )*
    };
}

groups! {
    /// A Quorate cluster file: one highly available kubeadm cluster.
    #[schemars(rename = "ClusterFile")]
    File "the cluster file" {
        /// The format of this file: `quorate/v1`.
        #[schemars(required)]
        #[expect(dead_code, reason = "one value is possible: it is read to be checked")]
        api_version = "apiVersion": required At<ApiVersion>,
        /// The cluster's name: 1 to 40 of a-z, 0-9 and `-`. Unique among the clusters of one operator.
        #[schemars(required)]
        name = "name": required At<String>,
        /// The exact Kubernetes version: 1.34.x to 1.38.x, or from 1.29.x on for a cluster of another tool. With a later one, only
        /// [some commands](../runbooks/unknown-version.md) work. Default: 1.35.4.
        kubernetes = "kubernetes": optional At<String>,
        /// The API's stable name, and the load balancer behind it.
        endpoint = "endpoint": optional Endpoint,
        /// The control-plane nodes: 1, 3, 5 or 7. Required unless Terraform's output names them.
        control_plane = "controlPlane": required_unless_terraform ControlPlane,
        /// The workers. Default: none.
        workers = "workers": optional Workers,
        /// Networks.
        network = "network": optional Network,
        /// Where the hosts come from.
        #[schemars(required)]
        provider = "provider": required Provider,
        /// Where Kubernetes' components come from.
        components = "components": optional Components,
        /// Settings of the API servers. `quorate tune` applies a change.
        api_server = "apiServer": optional ApiServer,
        /// Settings of the controller managers.
        controller_manager = "controllerManager": optional ControllerManager,
        /// Settings of the schedulers.
        scheduler = "scheduler": optional Scheduler,
        /// Settings of the kubelets on all nodes.
        kubelet = "kubelet": optional Kubelet,
        /// Settings of etcd.
        etcd = "etcd": optional Etcd,
        /// `true` [encrypts Secrets](security.md#encryption-at-rest) in etcd. `quorate tune` turns it on in a running cluster, and nothing turns it off.
        /// Default: `false`.
        encryption = "encryption": optional At<bool>,
        /// `true` sets [twelve controls](security.md#hardening) of the CIS benchmark, and implies `encryption` and `kubelet.servingCertificates`.
        /// `quorate tune` applies it. Default: `false`.
        hardening = "hardening": optional At<bool>,
        /// Scheduled backups. Without this key, `quorate apply` gives a new cluster the default schedule, and an existing cluster keeps what it has.
        /// `true` sets the default schedule. `false` sets none, not even in a new cluster, and does not remove one.
        backups = "backups": optional Switch<Backups>,
        /// The [monitor](monitoring.md) on the control-plane nodes. Without this key, a new cluster gets it, and an existing cluster keeps what it has.
        /// `true` adds it, and `false` removes it.
        monitoring = "monitoring": optional Switch<Monitoring>,
        /// What `quorate drill` expects of the cluster.
        drill = "drill": optional Drill,
    }

    /// The [objectives](drills.md#objectives) of drills, as times such as `500ms`, `3s` or `1m30s`.
    Drill "drill" {
        /// The longest time without a response on new connections to the endpoint. Default: 10s, and 5s for `power-loss` and `freeze`.
        new_connection_gap = "newConnectionGap": optional At<String>,
        /// The same for a connection that was open before the fault, with the same default.
        open_connection_gap = "openConnectionGap": optional At<String>,
        /// The longest time without an acknowledged write, with the same default.
        write_gap = "writeGap": optional At<String>,
        /// The longest time without an answer of cluster DNS. Default: 10s.
        dns_gap = "dnsGap": optional At<String>,
        /// From the fault until a new pod runs on another node. Default: 1m.
        new_pod = "newPod": optional At<String>,
        /// From the end of the fault until the cluster is healthy. Default: 5m.
        healthy = "healthy": optional At<String>,
        /// The image of that pod. It has to keep running as the user 65535. Default: the nodes' `pause`.
        image = "image": optional At<String>,
    }

    /// The control-plane nodes take verified, encrypted backups and keep them. `quorate apply` applies a change.
    Backups "backups" {
        /// The interval: 1, 2, 3, 4, 6, 8, 12 or 24. Default: 12.
        #[schemars(range(min = 1, max = 24))]
        every_hours = "everyHours": optional_hours At<u64>,
        /// How many backups each node keeps: 1 to 200. Default: 5.
        #[schemars(range(min = 1, max = 200))]
        keep = "keep": optional At<u64>,
        /// The public keys, `age1…`, `ssh-ed25519 …` or `ssh-rsa …`, whose private keys can decrypt them. Default: those that the nodes use already, or else a key that Quorate creates on this
        /// machine.
        recipients = "recipients": optional At<Vec<At<String>>>,
        /// The nodes also upload each backup here: `s3://BUCKET/PREFIX`, with `?region=REGION` and `&endpoint=URL` if needed.
        s3 = "s3": optional At<String>,
    }

    /// A timer on each control-plane node judges the control plane every minute. `quorate apply` applies a change. Files are relative to this file.
    Monitoring "monitoring" {
        /// A file with a URL that the nodes call every minute, while the cluster survives a loss and its scheduled backups are recent.
        heartbeat_url_file = "heartbeatUrlFile": optional At<String>,
        /// A file with a URL that gets a message when the verdict changes.
        webhook_url_file = "webhookUrlFile": optional At<String>,
        /// The format of that message. Default: `json`.
        webhook_format = "webhookFormat": optional At<FormatKey>,
        /// The networks or addresses that may read the [metrics](monitoring.md#metrics-of-the-components) of etcd, controller manager, scheduler
        /// and kube-proxy. Default: none.
        metrics_from = "metricsFrom": optional At<Vec<At<String>>>,
    }

    /// Settings of the API servers. Files are relative to this file, and may not contain secrets.
    ApiServer "apiServer" {
        /// Arguments without dashes: `{ NAME: VALUE }`, or `[{ name: NAME, value: VALUE }]`.
        extra_args = "extraArgs": optional ExtraArgs,
        /// Paths of the host that it [mounts](settings.md#volumes).
        extra_volumes = "extraVolumes": optional Vec<Volume>,
        /// A file with an audit `Policy`. The log is `/var/log/kubernetes/audit/audit.log`, and is rotated.
        audit_policy = "auditPolicy": optional At<String>,
        /// A file with an `AuthenticationConfiguration`, for OIDC.
        authentication_config = "authenticationConfig": optional At<String>,
        /// A file with an `AdmissionConfiguration`.
        admission_config = "admissionConfig": optional At<String>,
        /// Certificates and configuration files that arguments name as `/etc/kubernetes/settings/NAME`.
        extra_files = "extraFiles": optional At<Vec<At<String>>>,
        /// Additional DNS names and addresses in the API servers' certificates.
        cert_sans = "certSANs": optional At<Vec<At<String>>>,
    }

    /// Settings of the controller managers.
    ControllerManager "controllerManager" {
        /// Arguments without dashes: `{ NAME: VALUE }`, or `[{ name: NAME, value: VALUE }]`. `quorate tune` applies a change. Default: they stay as they are.
        extra_args = "extraArgs": optional ExtraArgs,
        /// Paths of the host that it [mounts](settings.md#volumes).
        extra_volumes = "extraVolumes": optional Vec<Volume>,
    }

    /// Settings of the schedulers.
    Scheduler "scheduler" {
        /// Arguments without dashes: `{ NAME: VALUE }`, or `[{ name: NAME, value: VALUE }]`. `quorate tune` applies a change. Default: they stay as they are.
        extra_args = "extraArgs": optional ExtraArgs,
        /// Paths of the host that it [mounts](settings.md#volumes).
        extra_volumes = "extraVolumes": optional Vec<Volume>,
    }

    /// A path of the host, as in kubeadm's `extraVolumes`.
    Volume "a volume" {
        /// Its name: up to 49 of a-z, 0-9 and `-`.
        #[schemars(required)]
        name = "name": required At<String>,
        /// The absolute path on each control-plane node.
        #[schemars(required)]
        host_path = "hostPath": required At<String>,
        /// The absolute path in the pod.
        #[schemars(required)]
        mount_path = "mountPath": required At<String>,
        /// Default: `false`.
        read_only = "readOnly": optional At<bool>,
        /// What the kubelet expects on the host. Default: anything.
        path_type = "pathType": optional At<PathType>,
    }

    /// Settings of the kubelets.
    Kubelet "kubelet" {
        /// `true`: the cluster's CA signs their [serving certificates](security.md#serving-certificates-of-kubelets), so that clients such as
        /// metrics-server can verify them. Default: `false`.
        serving_certificates = "servingCertificates": optional At<bool>,
        /// Arguments without dashes: `{ NAME: VALUE }`, or `[{ name: NAME, value: VALUE }]`. `quorate tune` applies a change. Default: they stay as they are.
        extra_args = "extraArgs": optional ExtraArgs,
        /// Fields of the [KubeletConfiguration](settings.md#the-kubelets-configuration) of all nodes, such as `maxPods`. `quorate tune` applies a change.
        config = "config": optional Config,
        /// Fields that replace those of `config` on control-plane nodes.
        control_plane_config = "controlPlaneConfig": optional Config,
        /// Fields that replace those of `config` on workers.
        worker_config = "workerConfig": optional Config,
    }

    /// Settings of etcd.
    Etcd "etcd" {
        /// Arguments without dashes: `{ NAME: VALUE }`, or `[{ name: NAME, value: VALUE }]`. `quorate tune` applies a change. Default: they stay as they are.
        extra_args = "extraArgs": optional ExtraArgs,
        /// How fast etcd replaces a failed leader. `quorate tune` applies a change. Default: the timers stay as they are.
        timers = "timers": optional At<EtcdTimersSpec>,
    }

    /// Your own timers.
    Timers "etcd.timers" {
        /// The time between heartbeats: 10 to 1000.
        #[schemars(required, range(min = 10, max = 1000))]
        heartbeat_ms = "heartbeatMs": required_ms At<u64>,
        /// The election timeout: 200 to 10000, and at least five heartbeats.
        #[schemars(required, range(min = 200, max = 10000))]
        election_ms = "electionMs": required_ms At<u64>,
    }

    /// The API's stable name, and the load balancer behind it.
    Endpoint "endpoint" {
        /// A DNS name that you own, or the address of a load balancer. It is in every certificate and kubeconfig, for the lifetime of the cluster.
        /// Default with local hosts: `api.NAME.internal`.
        host = "host": optional At<String>,
        /// The name or address at which this machine [reaches the endpoint](access.md#the-api) if `host` only works inside the cluster's network.
        /// No certificate needs it. Default: `operator_host` of Terraform's output, or else `host`.
        operator_host = "operatorHost": optional At<String>,
        /// TCP port. Default: 6443.
        #[schemars(range(min = 1))]
        port = "port": optional At<u16>,
        /// How the name resolves on the hosts. Default: `managed` for local hosts behind quorate's load balancer, otherwise `unmanaged`.
        hosts_file = "hostsFile": optional At<HostsFile>,
        /// The load balancer behind the name.
        balancer = "balancer": optional Balancer,
    }

    /// The load balancer behind the endpoint's name.
    Balancer "endpoint.balancer" {
        /// The kind of load balancer. Default: `quorate`.
        kind = "kind": optional At<BalancerKind>,
        /// Where Quorate's load balancer runs. Default: `hosts`.
        on = "on": optional At<BalancerOn>,
        /// Number of load balancer hosts that Quorate creates (local hosts only): 1 to 9. Default: 1.
        #[schemars(range(min = 1, max = 9))]
        count = "count": optional At<u64>,
        /// Existing load balancer hosts.
        hosts = "hosts": optional At<Vec<Host>>,
        /// With `on: controlPlane`: the address that the control-plane nodes share. It must be unused and in their network. keepalived assigns it to one of
        /// them.
        address = "address": optional At<String>,
    } + {
        /// The load balancer's target group, from Terraform's output.
        target_group: Option<super::TargetGroup>,
    }

    /// The control-plane nodes.
    ControlPlane "controlPlane" {
        /// Number of control-plane nodes that Quorate creates (local hosts only): 1, 3, 5 or 7, named cp-1, cp-2, …
        #[schemars(range(min = 1, max = 7))]
        count = "count": optional At<u64>,
        /// Existing hosts for control-plane nodes.
        hosts = "hosts": optional At<Vec<Host>>,
        /// Bootstrap a new cluster on all control-plane nodes together, or on the first one, which the others then join one by one.
        /// Default: `parallel` for local hosts, otherwise `serial`.
        bootstrap = "bootstrap": optional At<Bootstrap>,
        /// The earlier form of `bootstrap`.
        bring_up = "bringUp": optional At<BringUp>,
        /// How long the controller manager and the scheduler of a failed node stay the leaders: 5 to 300. `quorate tune` applies a change.
        /// Default: it stays as it is, which is 15 in a new cluster.
        #[schemars(range(min = 5, max = 300))]
        leader_lease_s = "leaderLeaseSeconds": optional_seconds At<u64>,
        /// `true`: they also run workloads, because they lack kubeadm's taint. Default: `false`.
        schedulable = "schedulable": optional At<bool>,
        /// [Labels](settings.md#labels-and-taints) of all control-plane nodes, as `{ KEY: VALUE }`. `quorate apply` applies a change.
        labels = "labels": optional Labels,
        /// Taints of all control-plane nodes, each as `KEY=VALUE:EFFECT`, or with `key`, `value` and `effect`.
        taints = "taints": optional Taints,
    }

    /// The workers.
    Workers "workers" {
        /// Number of workers that Quorate creates (local hosts only): 0 to 99, named w-1, w-2, …
        #[schemars(range(max = 99))]
        count = "count": optional At<u64>,
        /// Existing hosts for workers: up to 5000.
        hosts = "hosts": optional At<Vec<Host>>,
        /// [Labels](settings.md#labels-and-taints) of all workers, as `{ KEY: VALUE }`. `quorate apply` applies a change.
        labels = "labels": optional Labels,
        /// Taints of all workers, each as `KEY=VALUE:EFFECT`, or with `key`, `value` and `effect`.
        taints = "taints": optional Taints,
    }

    /// A host.
    Host "a host" {
        /// Node name and etcd member name, unique in the cluster: up to 253 of a-z, 0-9, `-` and `.`. It is converted to lower case. For an
        /// existing node, use its node name.
        #[schemars(required)]
        name = "name": required At<String>,
        /// The IPv4 address that the other hosts connect to. Optional for local
        /// hosts: cp-4 gets the address that it would have with `count`, and a host with another name gets an address by its position in the list.
        address = "address": optional At<String>,
        /// Failure zone, such as an availability zone or a rack. It becomes the label `topology.kubernetes.io/zone` of a node that has none.
        zone = "zone": optional At<String>,
        /// [Labels](settings.md#labels-and-taints) of its node, as `{ KEY: VALUE }`. `quorate apply` applies a change.
        labels = "labels": optional Labels,
        /// Taints of its node, each as `KEY=VALUE:EFFECT`, or with `key`, `value` and `effect`.
        taints = "taints": optional Taints,
        /// A dedicated block device for etcd's data, such as `/dev/disk/by-id/…`, for existing control-plane nodes. Quorate formats and mounts an
        /// empty device and refuses any other. With Terraform, the modules set it. Default: the disk of `/var/lib`.
        etcd_device = "etcdDevice": optional At<String>,
        /// The IPv4 address that this machine [connects to with SSH](access.md#ssh), such as a public one. Default: `address`.
        ssh_address = "sshAddress": optional At<String>,
        /// SSH user. Default: `provider.user`.
        user = "user": optional At<String>,
        /// SSH port. Default: `provider.port`.
        #[schemars(range(min = 1))]
        port = "port": optional At<u16>,
        /// SSH private key file on this machine. Default: `provider.identity`.
        identity = "identity": optional At<String>,
        /// Whether `sudo -n` is needed to become root. Default: `provider.sudo`.
        sudo = "sudo": optional At<bool>,
    } + {
        /// The same, as Terraform says it.
        etcd_volume: Option<super::EtcdDevice>,
    }

    /// Networks. They must not overlap with each other or with the hosts' addresses.
    Network "network" {
        /// The pod network's plugin. Default: `flannel`.
        cni = "cni": optional At<CniKey>,
        /// Whether Quorate installs kube-proxy. Set `false` if the pod network replaces it; an installed one is not deleted. A cluster of another
        /// tool never gets one. Default: `true`.
        kube_proxy = "kubeProxy": optional At<bool>,
        /// [Its mode](settings.md#kube-proxys-mode). `quorate tune` applies a change. Default: it stays as it is, which is `iptables` in a new cluster.
        kube_proxy_mode = "kubeProxyMode": optional At<ProxyMode>,
        /// Addresses of pods: an IPv4 network, and for [dual stack](dual-stack.md) an IPv6 network after it. Every node gets a /24 and a /64. Default: 10.244.0.0/16.
        #[schemars(extend("type" = ["string", "array"]))]
        pods = "pods": optional At<Vec<At<String>>>,
        /// Addresses of services, in the same form. Default: 10.96.0.0/12.
        #[schemars(extend("type" = ["string", "array"]))]
        services = "services": optional At<Vec<At<String>>>,
        /// The networks or addresses of all hosts. With this key, Quorate [opens the cluster's ports](hosts.md#firewalls) for them where firewalld or ufw is
        /// active, and the API's for everyone. Default: it changes no firewall.
        open_ports_for = "openPortsFor": optional At<Vec<At<String>>>,
    }

    /// Where the hosts come from.
    Provider "provider" {
        /// `local`, `ssh` or `terraform`.
        #[schemars(required)]
        kind = "kind": required At<ProviderKind>,
        /// The network of local hosts, a /24. Default: 10.177.64.0/24.
        subnet = "subnet": optional At<String>,
        /// The [operating system](local-hosts.md#systems) of local hosts. It cannot be changed later. Default: `debian-12`.
        system = "system": optional At<LocalSystem>,
        /// The directory of the Terraform configuration whose output `quorate_cluster` names hosts and endpoint, relative to this file.
        /// Default: the directory of this file.
        directory = "directory": optional At<String>,
        /// SSH user of hosts without their own `user`, or `ssh_user` in Terraform's output. Default: `root`.
        user = "user": optional At<String>,
        /// SSH port of hosts without their own `port`. Default: 22.
        #[schemars(range(min = 1))]
        port = "port": optional At<u16>,
        /// SSH private key file on this machine, for hosts without their own `identity`. Default: as your SSH agent and configuration decide.
        identity = "identity": optional At<String>,
        /// Whether `sudo -n` is needed to become root, on hosts without their own `sudo`. Default: yes, unless the user is `root`.
        sudo = "sudo": optional At<bool>,
    }

    /// Where Kubernetes' components come from.
    Components "components" {
        /// The source of programs and images. Default: `bundle`.
        source = "source": optional At<Source>,
        /// The bundle's directory, relative to this file. Default: the directory in which `quorate bundle` stores bundles.
        path = "path": optional At<String>,
        /// With `source: official`: the URL of a mirror of the Kubernetes package repositories, above `core:/stable:/`. Default: `https://pkgs.k8s.io`.
        /// With `source: packages`: the URL of one repository, that is, of the directory with `InRelease` and `Packages`.
        repository = "repository": optional At<String>,
        /// The file with the public key that signs the repository, in ASCII armour, relative to this file. Default with `source: official`: hosts fetch
        /// the key from the repository, which needs `https://`.
        key = "key": optional At<String>,
        /// The exact package version of kubelet, kubeadm and kubectl, such as 1.35.4-1.1. They are held at this version. Default with `source: official`:
        /// the newest revision of the version in `kubernetes`.
        version = "version": optional At<String>,
        /// With `source: official`: the repository of the package `containerd.io`, for distributions without containerd 2.
        containerd = "containerd": optional Containerd,
        /// With `source: official`: where Kubernetes' images are, as in kubeadm's configuration. Default: `registry.k8s.io`.
        image_repository = "imageRepository": optional At<String>,
        /// With `source: official`: the URL of a mirror for each registry, such as `docker.io: https://mirror.example.org`. containerd tries it first.
        mirrors = "mirrors": optional Mirrors,
        /// With `source: official`: the HTTP proxy through which hosts get packages and images.
        proxy = "proxy": optional Proxy,
    }

    /// The repository of containerd's vendor.
    Containerd "containerd" {
        /// The URL above `debian/`, `ubuntu/`, `rhel/` and `centos/`. Default: `https://download.docker.com/linux`.
        repository = "repository": optional At<String>,
        /// The file with the public key that signs it, in ASCII armour, relative to this file. Default: hosts fetch the key from the repository, which
        /// needs `https://`.
        key = "key": optional At<String>,
    }

    /// An HTTP proxy.
    Proxy "proxy" {
        /// Its URL, without credentials, such as `http://proxy.example.org:3128`.
        #[schemars(required)]
        url = "url": required At<String>,
        /// Names, domains and networks that are reached directly. Quorate adds the nodes, the endpoint, the pod network and the service network.
        no_proxy = "noProxy": optional At<Vec<At<String>>>,
    }
}

words! {
    /// How the endpoint's name resolves on the hosts.
    HostsFile {
        /// Quorate writes it into `/etc/hosts` of every host.
        Managed = "managed",
        /// You manage it in DNS. `apply` starts once it resolves on all hosts.
        Unmanaged = "unmanaged",
    }

    /// What a volume is on the host.
    PathType {
        /// A folder that exists.
        Directory = "Directory",
        /// A folder that the kubelet creates if it is missing.
        DirectoryOrCreate = "DirectoryOrCreate",
        /// A file that exists.
        File = "File",
        /// A file that the kubelet creates if it is missing.
        FileOrCreate = "FileOrCreate",
        /// A socket that exists.
        Socket = "Socket",
    }

    /// The format of a webhook's messages.
    FormatKey {
        /// One field for each fact.
        Json = "json",
        /// Text for an incoming webhook of Slack.
        Slack = "slack",
        /// The same for Mattermost.
        Mattermost = "mattermost",
    }

    /// A load balancer.
    BalancerKind {
        /// `quorate lb`, which Quorate installs.
        Quorate = "quorate",
        /// An existing one. Quorate does not change it, and shows which hosts you have to register.
        External = "external",
        /// The Network Load Balancer that Terraform created, with `provider.kind: terraform`. Quorate registers the control-plane nodes.
        Nlb = "nlb",
        /// None: the endpoint's name has an address record for every control-plane node. You manage the records; Quorate checks them and names the one
        /// to add or to remove.
        Dns = "dns",
    }

    /// Where Quorate's load balancer runs.
    BalancerOn {
        /// On separate hosts.
        Hosts = "hosts",
        /// On the control-plane nodes, which share an address. Not possible where an address cannot move between hosts, as in cloud networks.
        ControlPlane = "controlPlane",
        /// The earlier name of `controlPlane`.
        FormerName = "masters",
    }

    /// How a new cluster is bootstrapped.
    Bootstrap {
        /// All control-plane nodes bootstrap etcd together. This is fastest, and only possible if every host is known to be empty.
        Parallel = "parallel",
        /// The first control-plane node bootstraps the cluster, and the others join one by one.
        Serial = "serial",
    }

    /// Where hosts come from.
    ProviderKind {
        /// Local hosts: Debian systems in namespaces of this Linux machine, which Quorate creates and deletes.
        Local = "local",
        /// Existing hosts, reached over SSH.
        Ssh = "ssh",
        /// Hosts that Terraform created, reached over SSH. Names, addresses, zones and the endpoint come from its output `quorate_cluster`.
        Terraform = "terraform",
    }

    /// Where components come from.
    Source {
        /// kubelet, kubeadm, kubectl and CNI plugins from Kubernetes' apt or dnf repository, containerd 2 from the distribution or else from its vendor,
        /// and images from their registries. Needs no bundle.
        Official = "official",
        /// A verified directory of components, see `quorate bundle`.
        Bundle = "bundle",
        /// On Debian and its derivatives: kubelet, kubeadm, kubectl and CNI plugins from Kubernetes' package repository, and the distribution's containerd.
        /// Images and the pod network's manifest come from a bundle.
        Packages = "packages",
        /// None: the hosts have the components of the tool that created the cluster. A new node needs one of the other sources.
        Hosts = "hosts",
    }
}

/// `quorate/v1`
#[derive(Clone, Copy, Debug, JsonSchema)]
pub(super) enum ApiVersion {
    #[schemars(rename = "quorate/v1")]
    V1,
}

/// The pod network's plugin.
#[derive(Clone, Debug)]
pub(super) enum CniKey {
    /// Flannel with VXLAN.
    Flannel,
    /// None: you install one, and nodes are not Ready before that.
    None,
    /// Your own manifest: a file, relative to this one.
    Manifest(String),
}

/// A group of keys, or `true` for its defaults. `None`: it is `false`.
#[derive(Debug)]
pub(super) struct Switch<T>(pub(super) Option<T>);
