//! What a host reports about itself: the same report that `quorate node serve` returns on a real host. Start at [`World::report`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use quorate_plan::{
    Missing, NodeName, Seen,
    control_plane::pods::STATIC_PODS,
    observation::{
        ApiView, EndpointAnswer, EndpointView, EtcdData, EtcdView, HostFacts, HostReport,
        HostsLine, Machine, Member, Power, StaticPod, Unit, Workload,
    },
};

use super::{
    BINARY, World,
    etcd::EtcdCluster,
    foreign::conversion_of_api,
    kube::Kube,
    machine::{Machine as Host, Pod},
};

impl World {
    /// Observes one host over a working connection.
    pub fn report(&self, node: &NodeName) -> Seen<HostReport> {
        let machine = self.machine(node);
        match (machine.power, machine.provided) {
            (Power::Running, _) if machine.unreachable => {
                Seen::Unknown(Missing::no_answer(format!("host {node}"), "no route to it"))
            }
            (Power::Running, _) if !machine.answers() => Seen::Unknown(Missing::not_yet(
                format!("host {node}"),
                "no SSH server listens on its port",
            )),
            (Power::Running, _) => Seen::now(self.host_report(node)),
            (Power::Absent, _) => Seen::now(HostReport {
                facts: HostFacts::empty(node),
                etcd: Seen::now(None),
                api: Seen::now(None),
            }),
            (Power::Off, true) => Seen::Unknown(Missing::not_looked(format!(
                "host {node}, whose machine is switched off,"
            ))),
            (Power::Frozen, true) => Seen::Unknown(Missing::not_looked(format!(
                "host {node}, whose machine is frozen,"
            ))),
            (Power::Off | Power::Frozen, false) => {
                Seen::Unknown(Missing::not_yet(format!("host {node}"), "no route to it"))
            }
        }
    }

    pub(super) fn host_report(&self, node: &NodeName) -> HostReport {
        HostReport {
            facts: self.facts(node),
            etcd: self.etcd_view(node),
            api: self.api_view(node),
        }
    }

    fn facts(&self, node: &NodeName) -> HostFacts {
        let machine = self.machine(node);
        let disk = &machine.disk;
        HostFacts {
            machine: Seen::now(self.hardware(node, machine)),
            booting: Seen::now(machine.memory.boot.is_some()),
            mark: Seen::now(disk.mark.clone()),
            fencing: Seen::now(self.fencing(node)),
            sysctls: Seen::now(disk.sysctls.clone()),
            hosts_file: Seen::now(disk.hosts_file.clone()),
            bundles: Seen::now(disk.bundles.clone()),
            components: Seen::now(disk.components.clone()),
            images: Seen::now(disk.images.clone()),
            damaged_images: super::images::damage(disk),
            units: Seen::now(units(machine)),
            kubelet: Seen::now(Some(disk.kubelet.clone())),
            pki: Seen::now(disk.pki.clone()),
            manifests: Seen::now(disk.observed_manifests()),
            static_pods: Seen::now(static_pods(machine)),
            manifest_faults: Seen::now(BTreeMap::new()),
            rendered: Seen::now(disk.rendered.clone()),
            kubeconfigs: Seen::now(disk.kubeconfigs.clone()),
            broken_files: Seen::now(super::lost::broken_files(disk)),
            etcd_lacks_leader: machine.memory.pods.get("etcd") == Some(&Pod::Starting)
                && self
                    .participant(node)
                    .is_some_and(|(id, _)| !self.quorum_at(id, node)),
            etcd_data: Seen::now(EtcdData {
                wal: disk.etcd.is_some(),
                marker: disk.marker.clone(),
            }),
            etcd_free_bytes: Seen::now(machine.hardware.etcd_free_bytes),
            held_mounts: Seen::now(machine.hardware.held_mounts.clone()),
            etcd_volume: Seen::now(super::volume::told(machine)),
            bootstrap: Seen::now(disk.bootstrap.clone()),
            balancer: Seen::now(disk.balancer.clone().map(|mut balancer| {
                balancer.up = self.up(node);
                balancer.active = machine.active("quorate-lb");
                balancer
            })),
            endpoint: Seen::now(Some(self.endpoint_view(node))),
            dns: Seen::now(self.dns.map(|dns| self.dns_view(node, dns))),
            listening: Seen::now(listening(machine)),
            conversion: Seen::now(self.conversion_of(node)),
            maintenance: Seen::now(quorate_plan::observation::Maintenance {
                proxy_mode: self.running_proxy_mode(node),
                ..disk.maintenance.clone()
            }),
            old_address: Seen::now(disk.foreign.old_address.clone()),
            sharing: Seen::now(self.sharing(node)),
            backups: Seen::now(disk.backups.clone()),
            restore: Seen::now(disk.restore.clone()),
        }
    }

    fn hardware(&self, node: &NodeName, machine: &Host) -> Machine {
        let hardware = &machine.hardware;
        let kind = hardware.kind;
        Machine {
            machine_id: format!("id-{node}"),
            boot_id: (machine.memory.boot_id.clone())
                .unwrap_or_else(|| format!("boot-{}", machine.boots)),
            hostname: node.to_string(),
            arch: hardware.arch.clone(),
            os: "debian 12".into(),
            kernel: "6.1.0".into(),
            systemd: hardware.systemd,
            cpus: hardware.cpus,
            memory_bytes: hardware.memory_bytes,
            disk_free_bytes: hardware.disk_free_bytes,
            disk_bytes: hardware.disk_bytes,
            cgroup: kind.cgroup,
            oom_score_adjustable: kind.oom_score_adjustable,
            swap: kind.swap,
            fixed_conntrack_limit: hardware.fixed_conntrack_limit,
            shared_disk: kind.shared_disk,
            lacks_runc: hardware.lacks_runc,
            just_booted: false,
            lacks_ctr: hardware.lacks_ctr,
            system: hardware.system.clone(),
            lacks_etcdutl: hardware.lacks_etcdutl,
            lacks_package_manager: hardware.lacks_package_manager,
            enforces_selinux: hardware.enforces_selinux,
            containerd: hardware.containerd.clone(),
            clock_ms: self.now_ms.saturating_add_signed(hardware.clock_off_ms),
            addresses: [machine.address].into(),
            ipv6_beside: match (machine.address, hardware.lacks_ipv6) {
                (std::net::IpAddr::V4(own), false) => {
                    let ipv6 = 0xfd00 << 112 | u128::from(own.to_bits());
                    [(machine.address, ipv6.into())].into()
                }
                _ => BTreeMap::new(),
            },
            binary: BINARY.into(),
        }
    }

    fn endpoint_view(&self, node: &NodeName) -> EndpointView {
        EndpointView {
            resolves: self.resolved(node),
            only_connects: false,
            answer: match self
                .through_endpoint(node)
                .and_then(|control_plane_node| self.readyz(&control_plane_node))
            {
                // Without a certificate authority to verify it, the server could be any process.
                Some(_) if self.machine(node).disk.pki.cluster_ca.is_none() => {
                    EndpointAnswer::Unverified
                }
                Some(readyz) => EndpointAnswer::Apiserver(readyz),
                None => EndpointAnswer::Nobody,
            },
            // Line 1 is that of localhost.
            hosts_lines: Seen::now(
                (2..)
                    .zip(self.machine(node).disk.hosts_lines.iter().copied())
                    .map(|(number, address)| HostsLine { number, address })
                    .collect(),
            ),
        }
    }

    /// Cluster DNS responds where kube-proxy runs, once CoreDNS has a ready node to run on.
    fn dns_view(&self, node: &NodeName, dns: IpAddr) -> BTreeSet<IpAddr> {
        let machine = self.machine(node);
        let answers = machine.active("kubelet")
            && self.clusters.values().any(|cluster| {
                let kube = &cluster.kube;
                kube.workloads.contains("kube-system/coredns")
                    && kube.crashing.is_empty()
                    && kube.nodes.get(node).is_some_and(|own| own.ready)
            });
        match dns {
            // The `kubernetes` service has the first address of the service network, cluster DNS the tenth.
            IpAddr::V4(dns) if answers => [IpAddr::V4(Ipv4Addr::from(u32::from(dns) - 9))].into(),
            _ => BTreeSet::new(),
        }
    }

    fn etcd_view(&self, node: &NodeName) -> Seen<Option<EtcdView>> {
        let machine = self.machine(node);
        if !machine.disk.manifests.contains_key("etcd") {
            return Seen::now(None);
        }
        if self.has_expired_etcd_ca(node) {
            return Seen::Unknown(Missing::no_answer(
                format!("etcd on {node}"),
                "certificate has expired",
            ));
        }
        let Some((id, member)) = self.participant(node).filter(|_| machine.serves("etcd")) else {
            let detail = match machine.memory.pods.get("etcd") {
                Some(Pod::Crashing(words)) => words.clone(),
                Some(Pod::Starting | Pod::Serving) | None => "connection refused".into(),
            };
            return Seen::Unknown(Missing::no_answer(format!("etcd on {node}"), detail));
        };
        let cluster = &self.clusters[&id];
        let index = machine.disk.etcd.as_ref().map_or(0, |disk| disk.index);
        let hardware = &machine.hardware;
        let learner = cluster.members[&member].learner;
        let reaches_leader = self
            .participants(id)
            .iter()
            .any(|(host, of)| Some(*of) == cluster.leader && self.peers(node, host));
        Seen::now(Some(EtcdView {
            cluster_id: id.to_string(),
            member,
            version: self.etcd_version(node),
            leader: cluster.leader.filter(|_| reaches_leader),
            raft_term: cluster.term,
            raft_index: index,
            raft_applied: index.saturating_sub(hardware.raft_lag),
            db_bytes: hardware.db_bytes,
            db_in_use_bytes: hardware.db_bytes / 2,
            db_quota_bytes: 2 << 30,
            round_trip_ms: Some(1),
            fsync_p99_ms: Seen::now(hardware.fsync_p99_ms),
            active_peers: if cluster.leader == Some(member) {
                let others = self.participants(id).into_iter();
                let received = others.filter(|(host, _)| host != node && self.peers(node, host));
                Seen::now(received.map(|(_, member)| member).collect())
            } else {
                Seen::Unknown(Missing::unreadable(
                    "etcd's active peers",
                    "only the leader has contact with all members",
                ))
            },
            linearizable: self.etcd_client(node).is_ok(),
            // A learner does not return the member list to clients.
            members: if learner {
                BTreeMap::new()
            } else {
                members(cluster)
            },
            alarms: cluster.alarms.clone(),
            errors: errors(cluster, reaches_leader),
        }))
    }

    fn api_view(&self, node: &NodeName) -> Seen<Option<ApiView>> {
        let machine = self.machine(node);
        let Some(manifest) = machine.disk.manifests.get("kube-apiserver") else {
            return Seen::now(None);
        };
        let Some(readyz) = self.readyz(node) else {
            return Seen::Unknown(Missing::no_answer(
                format!("the API on {node}"),
                "connection refused",
            ));
        };
        let version = manifest
            .image
            .rsplit_once(":v")
            .map_or_else(String::new, |(_, version)| version.to_owned());
        let kube = self.api_ready(node).map(|id| &self.clusters[&id].kube);
        let seen = |what: &str| {
            Missing::no_answer(
                format!("{what} from the API on {node}"),
                "/readyz is not ok",
            )
        };
        Seen::now(Some(ApiView {
            calico_guesses_addresses: false,
            served_not_after: None,
            compatibility: kube
                .filter(|kube| kube.foreign.has_true_etcd_tags)
                .map(|kube| Box::new(Seen::now(self.compatibility(kube)))),
            forbids_admin: kube
                .is_some_and(|kube| kube.deleted.contains(super::lost::ADMIN_BINDING)),
            unreachable_webhooks: told(
                kube,
                || seen("admission webhooks"),
                |kube| kube.dead_webhooks.clone(),
            ),
            absent_objects: told(kube, || seen("objects"), |kube| kube.deleted.clone()),
            proxy_sets_conntrack_limit: told(
                kube,
                || seen("kube-proxy's configuration"),
                |kube| kube.proxy_sets_conntrack_limit,
            ),
            proxy_mode: told(
                kube,
                || seen("kube-proxy's configuration"),
                Kube::stored_proxy_mode,
            ),
            readyz,
            version,
            nodes: told(kube, || seen("nodes"), |kube| kube.nodes(self.now_ms)),
            endpoints: told(kube, || seen("endpoints"), |kube| kube.endpoints.clone()),
            kubeadm: told(kube, || seen("kubeadm-config"), |kube| kube.kubeadm.clone()),
            cluster_info: told(
                kube,
                || seen("cluster-info"),
                |kube| kube.cluster_info.clone(),
            ),
            workloads: told(kube, || seen("workloads"), workloads),
            node_images: told(kube, || seen("images"), |kube| kube.foreign.images.clone()),
            cluster_dns: told(kube, || seen("where cluster DNS runs"), Kube::cluster_dns),
            notes: told(kube, || seen("notes"), |kube| kube.notes.clone()),
            tokens: told(kube, || seen("tokens"), |kube| kube.tokens.clone()),
            uploaded_certs: told(
                kube,
                || seen("uploaded certificates"),
                |kube| kube.uploaded_certs,
            ),
            conversion: conversion_of_api(self.foreign, kube, || seen("the conversion")),
        }))
    }
}

/// A value that only a ready API server can return.
fn told<T>(
    kube: Option<&Kube>,
    missing: impl Fn() -> Missing,
    read: impl Fn(&Kube) -> T,
) -> Seen<T> {
    kube.map_or_else(|| Seen::Unknown(missing()), |kube| Seen::now(read(kube)))
}

/// The errors in a member's status. They include the alarms of all members.
fn errors(cluster: &EtcdCluster, reaches_leader: bool) -> BTreeSet<String> {
    let alarms = cluster.alarms.iter().map(|(kind, of)| match of.0 {
        0 => format!("alarm:{kind} "),
        id => format!("memberID:{id} alarm:{kind} "),
    });
    let no_leader = (!reaches_leader).then(|| "etcdserver: no leader".to_owned());
    alarms.chain(no_leader).collect()
}

fn members(cluster: &EtcdCluster) -> BTreeMap<quorate_plan::MemberId, Member> {
    cluster
        .members
        .iter()
        .map(|(id, member)| {
            let told = Member {
                name: member.name.clone(),
                peer_urls: [member.peer_url.clone()].into(),
                client_urls: member.client_url.clone().into_iter().collect(),
                learner: member.learner,
            };
            (*id, told)
        })
        .collect()
}

fn workloads(kube: &Kube) -> BTreeMap<String, Workload> {
    let nodes = u32::try_from(kube.nodes.len()).unwrap_or(u32::MAX);
    let ready_nodes = kube.nodes.values().filter(|node| node.ready).count();
    let ready_nodes = u32::try_from(ready_nodes).unwrap_or(u32::MAX);
    kube.workloads
        .iter()
        .map(|name| {
            let workload = if name == "kube-system/coredns" {
                Workload {
                    wanted: 2,
                    ready: if kube.crashing.is_empty() {
                        kube.scheduled_dns_pods()
                    } else {
                        0
                    },
                    failing: None,
                }
            } else {
                Workload {
                    wanted: nodes,
                    // A crashing pod has no readiness probe, and has just been started again.
                    ready: ready_nodes,
                    failing: kube.crashing.get(name).map(|node| {
                        quorate_plan::observation::FailingPod {
                            node: node.clone(),
                            reason: "it exits with code 1: permission denied".into(),
                        }
                    }),
                }
            };
            (name.clone(), workload)
        })
        .collect()
}

fn static_pods(machine: &Host) -> BTreeMap<String, StaticPod> {
    let components = STATIC_PODS.iter().map(|name| (*name).to_owned());
    let with_manifest = components.filter(|name| machine.disk.manifests.contains_key(name));
    with_manifest
        .map(|name| {
            let pod = match machine.memory.pods.get(&name) {
                Some(Pod::Serving) => StaticPod::Running,
                Some(Pod::Starting) => StaticPod::Failing {
                    error: "connection refused".into(),
                },
                Some(Pod::Crashing(words)) => StaticPod::Failing {
                    error: words.clone(),
                },
                None => StaticPod::NotStarted {
                    error: "it does not run".into(),
                },
            };
            (name, pod)
        })
        .collect()
}

fn units(machine: &Host) -> BTreeMap<String, Unit> {
    let mut installed: BTreeSet<&str> = machine.disk.enabled.iter().map(String::as_str).collect();
    installed.extend(machine.memory.active.iter().map(String::as_str));
    if machine.disk.components.is_some() {
        installed.extend(["containerd", "kubelet"]);
    }
    installed
        .into_iter()
        .map(|name| {
            let active = machine.active(name);
            let unit = Unit {
                active,
                enabled: machine.disk.enabled.contains(name),
                state: if active {
                    "active/running"
                } else if machine.memory.active.contains(name) {
                    "activating/auto-restart"
                } else {
                    "inactive/dead"
                }
                .into(),
            };
            (name.to_owned(), unit)
        })
        .collect()
}

fn listening(machine: &Host) -> BTreeMap<u16, String> {
    let mut ports = machine.hardware.listening.clone();
    let mut listen = |open: bool, numbers: &[u16], process: &str| {
        if open {
            ports.extend(numbers.iter().map(|port| (*port, process.to_owned())));
        }
    };
    listen(machine.serves("etcd"), &[2379, 2380], "etcd");
    listen(machine.serves("kube-apiserver"), &[6443], "kube-apiserver");
    listen(machine.active("kubelet"), &[10250], "kubelet");
    if let Some(balancer) = &machine.disk.balancer {
        listen(
            machine.active("quorate-lb"),
            &[balancer.listen.port()],
            "quorate",
        );
    }
    ports
}
