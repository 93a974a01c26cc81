//! Generates a host's configuration for every combination of its properties, from the files in which the kernel shows them. Each setting is compared
//! with a value that only names the properties it may depend on.

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt as _, path::Path};

use quorate_plan::kubeadm::{ClusterSettings, RuntimeSettings};
use serde_json::{Value, json};

use super::{components, load_balancer, worker};
use crate::{
    facts,
    runtime::containerd,
    system::confinement::Confinement,
    testing::{self, Machine},
};

#[derive(Clone, Copy, Debug)]
struct Host {
    cgroup_v2: bool,
    controllers: bool,
    capability: bool,
    user_namespace: bool,
    network_namespace: bool,
    conntrack_loaded: bool,
    container: bool,
    disk_is_folder: bool,
    swap: bool,
    kernel_config: bool,
    few_files: bool,
}

impl Host {
    fn all() -> impl Iterator<Item = Self> {
        (0..1_u32 << 11).map(|bits| {
            let bit = |number: u32| bits >> number & 1 == 1;
            Self {
                cgroup_v2: bit(0),
                controllers: bit(1),
                capability: bit(2),
                user_namespace: bit(3),
                network_namespace: bit(4),
                conntrack_loaded: bit(5),
                container: bit(6),
                disk_is_folder: bit(7),
                swap: bit(8),
                kernel_config: bit(9),
                few_files: bit(10),
            }
        })
    }

    fn machine(self) -> Machine {
        const LIMIT: &str = "/proc/sys/net/netfilter/nf_conntrack_max";
        let either = |condition, yes, no| if condition { yes } else { no };
        let machine = testing::machine();
        for (path, text) in [
            ("/etc/machine-id", "0123\n"),
            ("/etc/os-release", "ID=debian\n"),
            ("/proc/meminfo", "MemTotal: 2048 kB\n"),
            ("/proc/sys/kernel/random/boot_id", "b\n"),
            ("/proc/sys/kernel/hostname", "cp-1\n"),
            ("/proc/sys/kernel/osrelease", "6.1.0\n"),
            ("/var/lib/x", ""),
        ] {
            machine.write(path, text);
        }
        let capabilities = either(self.capability, "1ffffffffff", "1fffeffffff");
        machine.write("/proc/self/status", format!("CapEff:\t{capabilities}\n"));
        let users = either(self.user_namespace, "100000 65536", "0 4294967295");
        machine.write("/proc/self/uid_map", format!("   0 {users}\n"));
        let root = either(self.disk_is_folder, "/srv/host", "/");
        let mount = format!("30 20 8:1 {root} / rw - btrfs /dev/sda1 rw\n");
        machine.write("/proc/self/mountinfo", mount);
        let swap = either(self.swap, "/swapfile file 1 0 -2\n", "");
        machine.write("/proc/swaps", format!("Filename\n{swap}"));
        let files = either(self.few_files, "20000", "1073741816");
        let limits =
            format!("Max processes 500 900 processes\nMax open files 1024 {files} files\n");
        machine.write("/proc/1/limits", limits);
        let controllers = either(self.controllers, "cpuset cpu io memory pids\n", "\n");
        for (exists, path, text) in [
            (
                self.cgroup_v2,
                "/sys/fs/cgroup/cgroup.controllers",
                controllers,
            ),
            (
                !self.network_namespace,
                "/proc/sys/net/core/netdev_max_backlog",
                "1000\n",
            ),
            (self.conntrack_loaded, LIMIT, "65536\n"),
            (self.container, "/run/systemd/container", "lxc\n"),
            (self.kernel_config, "/boot/config-6.1.0", ""),
        ] {
            if exists {
                machine.write(path, text);
            }
        }
        if self.conntrack_loaded && self.network_namespace {
            let read_only = fs::Permissions::from_mode(0o444);
            fs::set_permissions(machine.paths.at(LIMIT), read_only).unwrap();
        }
        machine
    }

    fn is_privileged(self) -> bool {
        self.capability && !self.user_namespace
    }

    fn lowers_oom_scores(self) -> bool {
        self.is_privileged() && !self.container
    }
}

/// The settings in a unit's section `[Service]`.
fn service(unit: &str) -> BTreeMap<&str, &str> {
    let lines = unit.lines().skip_while(|line| *line != "[Service]").skip(1);
    let lines = lines.take_while(|line| !line.starts_with('['));
    lines.filter_map(|line| line.split_once('=')).collect()
}

#[test]
fn every_setting_follows_its_own_facts() {
    let balancer = quorate_lb::unit(Path::new("/quorate"), Path::new("/lb.json")).unwrap();
    let mut others = None;
    for host in Host::all() {
        let machine = host.machine();
        let seen = facts::machine::look(&machine.paths, "hash").unwrap();
        let confinement = Confinement::read(&machine.paths).unwrap();
        let settings = ClusterSettings {
            kind: seen.kind(),
            fixed_conntrack_limit: seen.fixed_conntrack_limit,
            ..crate::kubernetes::kubeadm::tests::settings()
        };
        let independent = check_kubeadm(host, &settings);
        assert_eq!(*others.get_or_insert(independent.clone()), independent);
        let runtime = RuntimeSettings {
            pause_image: "pause:3".into(),
            kind: seen.kind(),
        };
        check_containerd(host, &runtime, confinement);
        check_containerd_units(host, confinement);

        let unit = load_balancer::for_host(&balancer, confinement);
        let mut expected = service(&balancer);
        if !host.lowers_oom_scores() {
            assert_eq!(expected.remove("OOMScoreAdjust"), Some("-900"));
        }
        assert_eq!(service(&unit), expected, "{host:?}");

        components::restrict_kubelet(&machine.paths).unwrap();
        let drop_in = fs::read_to_string(machine.paths.at(components::KUBELET_OOM_DROP_IN));
        assert_eq!(
            service(&drop_in.unwrap_or_default()).get("CapabilityBoundingSet"),
            (host.is_privileged() && host.container).then_some(&"~CAP_SYS_RESOURCE"),
            "{host:?}"
        );
        assert_eq!(
            worker::can_verify_system(&machine.paths).unwrap(),
            host.cgroup_v2 && host.controllers && host.kernel_config,
            "{host:?}"
        );
    }
}

/// Checks the configurations of kubelet and kube-proxy. Returns kubeadm's own documents, which depend on no property.
fn check_kubeadm(host: Host, settings: &ClusterSettings) -> Vec<Value> {
    let node = testing::peer("cp-1");
    let join = settings.join_configuration(&node, None, "token", "hash");
    let text = format!("{join}---\n{}", settings.init_configuration(&node, None));
    let mut documents: Vec<Value> = serde_saphyr::from_multiple(&text).unwrap();

    let mut proxy = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "mode": "iptables",
    });
    if host.network_namespace || host.user_namespace {
        proxy["conntrack"] = json!({ "maxPerCore": 0 });
    }
    assert_eq!(documents.pop(), Some(proxy), "{host:?}");

    let mut kubelet = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": if host.cgroup_v2 { "systemd" } else { "cgroupfs" },
    });
    if !host.cgroup_v2 {
        kubelet["failCgroupV1"] = false.into();
    }
    if host.swap {
        kubelet["failSwapOn"] = false.into();
    }
    if host.container && host.disk_is_folder {
        kubelet["imageGCHighThresholdPercent"] = 100.into();
        kubelet["evictionHard"] = json!({
            "imagefs.available": "1Gi",
            "memory.available": "100Mi",
            "nodefs.available": "1Gi",
            "nodefs.inodesFree": "0%",
        });
    }
    assert_eq!(documents.pop(), Some(kubelet), "{host:?}");
    documents
}

fn check_containerd(host: Host, runtime: &RuntimeSettings, confinement: Confinement) {
    let own = containerd::containerd_config(runtime, confinement);
    let packaged = containerd::packaged_config(runtime, confinement);
    for (text, plugin) in [
        (own, "io.containerd.cri.v1.runtime"),
        (packaged, "io.containerd.grpc.v1.cri"),
    ] {
        let config: toml::Value = toml::from_str(&text).unwrap();
        let plugin = &config["plugins"][plugin];
        let options = &plugin["containerd"]["runtimes"]["runc"]["options"];
        let systemd = options["SystemdCgroup"].as_bool();
        assert_eq!(systemd, Some(host.cgroup_v2), "{host:?}");
        let restricts = plugin.get("restrict_oom_score_adj");
        assert_eq!(
            restricts.and_then(toml::Value::as_bool),
            (!host.lowers_oom_scores()).then_some(true),
            "{host:?}"
        );
    }
}

fn check_containerd_units(host: Host, confinement: Confinement) {
    let (lowers, raises) = (host.lowers_oom_scores(), host.is_privileged());
    let files = match host.few_files && !raises {
        true => "20000",
        false => "1048576",
    };
    let unit = containerd::containerd_unit(confinement);
    let drop_in = containerd::drop_in(confinement).unwrap_or_default();
    let (unit, drop_in) = (service(&unit), service(&drop_in));
    for (key, of_unit, of_drop_in) in [
        (
            "OOMScoreAdjust",
            lowers.then_some("-999"),
            (!lowers).then_some(""),
        ),
        ("LimitNOFILE", Some(files), (!raises).then_some(files)),
        (
            "LimitNPROC",
            raises.then_some("infinity"),
            (!raises).then_some("900"),
        ),
        (
            "LimitCORE",
            raises.then_some("infinity"),
            (!raises).then_some("infinity"),
        ),
    ] {
        assert_eq!(unit.get(key).copied(), of_unit, "{key} {host:?}");
        assert_eq!(drop_in.get(key).copied(), of_drop_in, "{key} {host:?}");
    }
}
