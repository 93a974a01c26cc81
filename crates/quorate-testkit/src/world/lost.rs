//! Files, units and objects that a running cluster loses, and the end states that restore them. Start at [`World::lose_file`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    HostState, NodeName,
    control_plane::{encryption, pods::STATIC_PODS},
    derived::next_boot,
    observation::{BrokenFile, Certificate, FileFault, FileKind, Owner},
    state,
};

use super::{
    World,
    act::{Applied, Effect, failed},
    effects::CERTIFICATE_SECONDS,
    gate::Contents,
    leave::control_plane_manifests,
    machine::Disk,
};

/// The rule that authorizes admin.conf.
pub(super) const ADMIN_BINDING: &str = "clusterrolebinding/kubeadm:cluster-admins";

const BALANCER_CA: &str = "/etc/quorate/ca.crt";

fn is_of_balancer(path: &str) -> bool {
    path.ends_with("quorate-lb.service") || path.starts_with("/var/lib/quorate/bin/")
}

fn is_of_shared_address(path: &str) -> bool {
    ["keepalived", "shared-address", "balancer-serves"]
        .iter()
        .any(|word| path.contains(word))
}

pub(super) fn broken_files(disk: &Disk) -> BTreeMap<String, BrokenFile> {
    // A voter whose control plane was stopped has no manifests either.
    let stopped = STATIC_PODS
        .iter()
        .filter(|name| disk.marker.is_some() && !disk.manifests.contains_key(**name));
    let stopped = stopped.map(|name| {
        (
            format!("/etc/kubernetes/manifests/{name}.yaml"),
            FileFault::Missing,
        )
    });
    let described = |(path, fault): (String, FileFault)| {
        let kind = FileKind::of(&path);
        (path, BrokenFile { fault, kind })
    };
    stopped.chain(disk.lost.clone()).map(described).collect()
}

impl World {
    /// Deletes or empties a file that the host needs.
    pub fn lose_file(&mut self, node: &NodeName, path: &str, fault: FileFault) {
        let disk = &mut self.machine_mut(node).disk;
        let name = path.rsplit('/').next().unwrap_or(path);
        let below = path.trim_start_matches("/etc/kubernetes/");
        // Without these, the host does not know that it needs anything.
        match name {
            encryption::FILE => disk.pki.encryption = None,
            "mark.json" => return disk.mark = None,
            "etcd-member.json" => return disk.marker = None,
            "lb.json" => return disk.balancer = None,
            "shared-address.json" => return disk.sharing.share = None,
            _ if name.contains("backup") => return disk.backups = None,
            _ => {}
        }
        match (
            FileKind::of(path),
            &mut disk.balancer,
            &mut disk.sharing.share,
        ) {
            (FileKind::Authority, ..) if disk.etcd.is_some() => {
                disk.pki.authority = None;
                disk.pki.missing.insert(below.to_owned());
                // No component reads the keys of the other CAs.
                if fault == FileFault::Missing && name.ends_with("ca.key") && below != "pki/ca.key"
                {
                    return;
                }
            }
            (FileKind::Manifest | FileKind::EtcdManifest, ..) => {
                drop(disk.manifests.remove(name.trim_end_matches(".yaml")))
            }
            (FileKind::Issued | FileKind::KubeletCredentials, ..) => {
                disk.kubeconfigs.remove(name);
                disk.pki.certificates.remove(&below.replace(".key", ".crt"));
            }
            (_, Some(balancer), _) if path == BALANCER_CA => balancer.cluster_ca = None,
            (_, Some(balancer), _) if is_of_balancer(path) => balancer.binary.clear(),
            (_, _, Some(share)) if is_of_shared_address(path) => share.intact = false,
            (FileKind::Component, ..) => {
                if let Some(components) = &mut disk.components {
                    components.differing.insert(path.to_owned());
                }
            }
            _ => {}
        }
        disk.lost.insert(path.to_owned(), fault);
    }

    /// Deletes an object, which is named as `kind/name` or `namespace/kind/name`.
    ///
    /// # Panics
    /// If the name of a Node is invalid.
    pub fn delete_object(&mut self, object: &str) {
        let node = object.strip_prefix("node/").map(crate::fixture::node);
        let workload = object
            .replace("/daemonset/", "/")
            .replace("/deployment/", "/");
        for kube in self.clusters.values_mut().map(|cluster| &mut cluster.kube) {
            if let Some(node) = &node {
                kube.nodes.remove(node);
            } else if !kube.workloads.remove(&workload) {
                kube.deleted.insert(object.to_owned());
            }
        }
        if let Some(node) = &node {
            self.machine_mut(node).memory.unregistered = true;
        }
    }

    /// Lets the kubelet's certificate expire. The kubelet exits after every start then.
    pub fn expire_kubelet(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        let expired = Certificate {
            not_after: 0,
            sans: BTreeSet::new(),
            digest: None,
        };
        machine
            .disk
            .pki
            .certificates
            .insert("kubelet.conf".into(), expired);
        machine.memory.crashing.insert("kubelet".into());
    }

    /// Starts etcd on that host as a cluster of its own, as a manual restore of a snapshot does.
    ///
    /// # Panics
    /// If the host runs no etcd.
    pub fn restore_by_hand(&mut self, node: &NodeName) {
        let (old, _) = self.participant(node).expect("a member");
        let machine = self.machine_mut(node);
        machine.disk.etcd = None;
        machine.memory.pods.clear();
        let alone = format!("--initial-cluster={node}=https://{}:2380", machine.address);
        self.edit_manifest(node, "etcd", &alone);
        self.edit_manifest(node, "etcd", "--initial-cluster-state=new");
        self.settle();
        let (new, _) = self.participant(node).expect("it has started");
        let kube = self.clusters[&old].kube.clone();
        self.clusters.get_mut(&new).expect("it has a member").kube = kube;
    }

    /// Forgets the losses that this end state makes up for.
    pub(super) fn restore_lost(&mut self, node: &NodeName, ensure: &HostState) {
        let machine = self.machine(node);
        if machine.memory.unregistered
            && matches!(
                ensure,
                HostState::Registered(_) | HostState::Worker(_) | HostState::Reset(_)
            )
        {
            self.machine_mut(node).memory.unregistered = false;
        }
        if !self.machine(node).disk.lost.is_empty() {
            self.machine_mut(node)
                .disk
                .lost
                .retain(|path, _| !writes(ensure, path));
        }
        let owners: &[Owner] = match ensure {
            HostState::ClusterConfig(_) => &[Owner::Kubeadm, Owner::KubeProxy],
            HostState::Registered(_) => &[Owner::KubeletClient],
            HostState::ClusterDns(_) => &[Owner::CoreDns],
            HostState::Network(_) => &[Owner::Flannel],
            _ => return,
        };
        for cluster in self.clusters.values_mut() {
            cluster.kube.deleted.retain(|object| {
                !owners
                    .iter()
                    .any(|owner| owner.objects().contains(&object.as_str()))
            });
        }
    }
}

/// Whether a lost file is written, or no longer needed, after this end state.
fn writes(ensure: &HostState, path: &str) -> bool {
    let kind = FileKind::of(path);
    let is_of_endpoint = is_of_balancer(path) || is_of_shared_address(path) || path == BALANCER_CA;
    match ensure {
        HostState::FilesRestored(restored) => restored.files.contains(path),
        HostState::Authority(_) => kind == FileKind::Authority,
        HostState::KubeletCredentials(_) => kind == FileKind::KubeletCredentials,
        HostState::Prepared(_) => kind == FileKind::KernelSettings,
        HostState::Guarded(_) => kind == FileKind::Guard,
        HostState::Components(_) => kind == FileKind::Component && !is_of_endpoint,
        HostState::LoadBalancer(_) => is_of_balancer(path),
        HostState::Backend(_) => path == BALANCER_CA,
        HostState::SharedAddress(_) => is_of_shared_address(path),
        HostState::Reset(_) => kind != FileKind::Component || is_of_endpoint,
        _ => false,
    }
}

impl Effect for state::FilesRestored {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        if self
            .files
            .iter()
            .any(|path| FileKind::of(path) == FileKind::Issued)
        {
            world.certificates(node, &self.settings, &self.node)?;
        }
        for (name, mut manifest) in control_plane_manifests(&self.settings, &self.node) {
            for (flag, values) in self
                .peers
                .get(&name)
                .iter()
                .flat_map(|common| &common.flags)
            {
                if manifest.flag(flag) != values.last().map(String::as_str) {
                    manifest
                        .flags
                        .extend(values.iter().map(|value| format!("--{flag}={value}")));
                }
            }
            if self
                .files
                .contains(&format!("/etc/kubernetes/manifests/{name}.yaml"))
            {
                world
                    .machine_mut(node)
                    .disk
                    .manifests
                    .insert(name, manifest);
            }
        }
        Ok(())
    }
}

impl Effect for state::KubeletCredentials {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        let not_after = (world.now_ms / 1000).cast_signed() + CERTIFICATE_SECONDS;
        let server = match (given, &world.machine(node).disk.pki.authority) {
            (Some(Contents::JoinToken { .. }), _) => format!("https://{}", world.endpoint),
            (_, Some(_)) => format!("https://{}:6443", self.node.address),
            (_, None) => return Err(failed("there is neither a CA nor a token")),
        };
        let machine = world.machine_mut(node);
        machine
            .disk
            .kubeconfigs
            .entry("kubelet.conf".into())
            .or_insert(server);
        if let Some(certificate) = machine.disk.pki.certificates.get_mut("kubelet.conf") {
            certificate.not_after = not_after;
        }
        machine.memory.crashing.remove("kubelet");
        machine.memory.active.insert("kubelet".into());
        Ok(())
    }
}

impl Effect for state::UnitsStarted {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let facts = world.host_report(node).facts;
        let machine = world.machine_mut(node);
        if machine.guard_holds() {
            return Err(failed("this host was a voter and its etcd data is gone"));
        }
        let disabled = next_boot::disabled_units(&facts).unwrap_or_default();
        machine
            .disk
            .enabled
            .extend(disabled.into_iter().map(str::to_owned));
        machine.memory.active.extend(
            next_boot::stopped_units(&facts)
                .into_iter()
                .map(str::to_owned),
        );
        Ok(())
    }
}

impl Effect for state::AdminAuthorized {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.own_kube(node)?.deleted.remove(ADMIN_BINDING);
        Ok(())
    }
}
