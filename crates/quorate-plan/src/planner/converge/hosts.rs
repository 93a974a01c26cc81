//! Prepares every host before the first one is changed for the cluster. Start at [`Convergence::hosts`].

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use super::Convergence;
use crate::{
    Goal, NodeName, Refusal,
    derived::edited,
    kubeadm::RuntimeSettings,
    observation::MachineKind,
    planner::{draft::Draft, old_address_rule, preflight, situation, system},
    refusal::RefusalCode,
    spec::{Role, ports},
    state::{self, HostState},
    step::{Place, Reason, Step},
};

impl Convergence<'_> {
    /// Prepares all hosts before the first one is changed for the cluster, so that host 3 has its images before host 2 joins.
    pub(in crate::planner) fn hosts(&self, draft: &mut Draft) {
        for address in state::Prepared::hosts_file(self.spec).values() {
            if let Some(refusal) = self.line_cuts_off(*address) {
                draft.refuse(refusal);
            }
        }
        if let Some(refusal) = self.other_image_source() {
            draft.refuse(refusal);
        }
        let mut steps = Vec::new();
        for (node, _, role) in self.spec.machines() {
            if !self.meant(node) {
                continue;
            }
            let prepared = HostState::Prepared(state::Prepared {
                sysctls: self.sysctls(draft, node, role),
                ..state::Prepared::marked(self.spec, node)
            });
            let states =
                [prepared]
                    .into_iter()
                    .chain(system::steps(self.intent, self.seen, node, role));
            steps.extend(states.map(|state| self.host(node, state, Reason::Prerequisite)));
            if role == Role::ControlPlane && !self.in_place {
                steps.extend(self.own_balancer(node));
            }
            match role {
                Role::Balancer => steps.push(self.load_balancer(node, Reason::Prerequisite)),
                // Another tool installed the node on this host. It already runs and stays as it is, unless this plan resets the host.
                Role::ControlPlane | Role::Worker
                    if situation::foreign(self.seen, node)
                        && !draft.to_be_removed.contains(node) => {}
                Role::ControlPlane | Role::Worker => {
                    // The disk comes first, because its content may be a reason to refuse. etcd still lists the old member of a reinstalled initial
                    // member, so its disk is prepared later.
                    if !self.late.contains(node) {
                        steps.extend(self.etcd_volume(node));
                    }
                    self.components(draft, &mut steps, node, role);
                }
            }
        }
        // If a new host cannot get its images, a conversion ends before it has changed an existing node.
        let converts = matches!(self.intent.goal, Goal::Convert { .. });
        let (existing, new): (Vec<Step>, Vec<Step>) = steps.into_iter().partition(|step| {
            converts && matches!(&step.on, Place::Host(node) if situation::foreign(self.seen, node))
        });
        draft.stage(self.seen, "Prepare the hosts", None, new);
        draft.stage(self.seen, "Prepare the existing nodes", None, existing);
        system::test_shared_address(self.intent, self.seen, draft);
        old_address_rule::follow(self.intent, self.seen, draft);
    }

    /// What a control-plane node needs to share the endpoint's address. Empty if no address is shared.
    pub(super) fn own_balancer(&self, node: &NodeName) -> Vec<Step> {
        if self.spec.shared_address().is_none() {
            return Vec::new();
        }
        let keepalived = HostState::Keepalived(state::Keepalived {});
        vec![
            self.host(node, keepalived, Reason::Prerequisite),
            self.load_balancer(node, Reason::Prerequisite),
        ]
    }

    /// The step that starts the load balancer of a host, from this run's binary.
    pub(in crate::planner) fn load_balancer(&self, node: &NodeName, because: Reason) -> Step {
        let port = if self.spec.control_plane.contains_key(node) {
            ports::BALANCER_ON_CONTROL_PLANE
        } else {
            self.spec.endpoint.port
        };
        let balancer = state::LoadBalancer {
            listen: SocketAddr::new([0, 0, 0, 0].into(), port),
            binary: self.intent.binary_for(node, self.seen).to_owned(),
        };
        self.host(node, balancer.into(), because)
    }

    /// Refuses to point a name that running nodes use to an address that does not serve them. The line is not postponed either: no node has tried that
    /// address before the line exists, and no rollback removes the line.
    fn line_cuts_off(&self, address: IpAddr) -> Option<Refusal> {
        let endpoint = &self.spec.endpoint;
        let config = self.seen.api().ok()??.kubeadm.get().ok()?.as_ref()?;
        let used = config.endpoint.as_str();
        let (name, port) = used.rsplit_once(':').unwrap_or((used, "6443"));
        let same_port = port.parse() == Ok(endpoint.port);
        if !name.eq_ignore_ascii_case(&endpoint.host) || (same_port && self.forwards_at(address)) {
            return None;
        }
        let redirected = |node: &NodeName| {
            let facts = self.seen.host(node).ok()?;
            let view = facts.endpoint.get().ok()?.as_ref()?;
            // The owner's lines come before Quorate's, so clients keep their address.
            let listed = view.hosts_lines.get().is_ok_and(|lines| !lines.is_empty());
            Some(!listed && !view.resolves.is_empty() && !view.resolves.contains(&address))
        };
        let nodes = self
            .spec
            .control_plane
            .keys()
            .chain(self.spec.workers.keys());
        let nodes: Vec<&str> = nodes
            .filter(|node| self.meant(node) && situation::foreign(self.seen, node))
            .filter(|node| redirected(node) == Some(true))
            .map(NodeName::as_str)
            .collect();
        if nodes.is_empty() {
            return None;
        }
        let way = if same_port {
            "write `hostsFile: unmanaged`, and change the name's DNS record when the load balancer forwards".to_owned()
        } else {
            format!("write `port: {port}`, or choose another name for the endpoint")
        };
        Some(Refusal::NotConvertible {
            what: "endpoint.hostsFile of the cluster file".into(),
            seen: format!(
                "`managed` would point `{}` to {address} on {}, but the cluster uses that name, and no API server responds at {address}:{port}",
                endpoint.host,
                nodes.join(", ")
            ),
            way,
            fixable: true,
        })
    }

    /// Whether one of Quorate's load balancers forwards from that address to an API server.
    fn forwards_at(&self, address: IpAddr) -> bool {
        self.spec.balancers().any(|(node, machine)| {
            self.seen.host(node).is_ok_and(|facts| {
                let shares = facts.sharing.get().is_ok_and(|own| own.share.is_some());
                let up = matches!(facts.balancer.get(), Ok(Some(own)) if own.active && !own.up.is_empty());
                up && (shares || machine.address == address)
            })
        })
    }

    /// Kernel settings of a host. Without the bridge setting, kube-proxy's rules do not apply when pods on the same node connect to each other
    /// through a service. The setting loads a kernel module, so a host whose node already runs and stays is not changed.
    fn sysctls(&self, draft: &Draft, node: &NodeName, role: Role) -> BTreeMap<String, String> {
        let mut settings = sysctls(role);
        let joined = self.seen.host(node).is_ok_and(|facts| {
            matches!(facts.kubeconfigs.get(), Ok(files) if files.contains_key("kubelet.conf"))
        });
        let runs = joined && !draft.to_be_removed.contains(node);
        if role != Role::Balancer && !runs {
            settings.insert("net.bridge.bridge-nf-call-iptables".into(), "1".into());
        }
        // The pod network of another tool's node may not need them, and its owner may have turned IPv6 off.
        let is_theirs = runs && situation::foreign(self.seen, node);
        let has_ipv6 = self.settings.adopted.as_ref().is_none_or(|adopted| {
            let machine = self.seen.host(node).and_then(|facts| facts.machine.get());
            adopted.nodes_have_ipv6
                || machine.is_ok_and(|own| own.addresses.iter().any(IpAddr::is_ipv6))
        });
        if role != Role::Balancer && self.settings.pods_have_ipv6() && has_ipv6 && !is_theirs {
            settings.insert(state::Prepared::IPV6_FORWARDING.into(), "1".into());
            settings.extend(
                (!runs).then(|| ("net.bridge.bridge-nf-call-ip6tables".into(), "1".into())),
            );
        }
        settings
    }

    /// The separate disk for etcd on a control-plane node, if the file names one. `None` also if an operator accepted by name that the disk cannot be
    /// used.
    pub(super) fn etcd_volume(&self, node: &NodeName) -> Option<Step> {
        let machine = self.spec.control_plane.get(node)?;
        let refused = self
            .seen
            .host(node)
            .and_then(|facts| preflight::etcd_volume(node, facts));
        if let Ok(Some(refusal)) = refused
            && refusal.accepted(&self.intent.accepted)
        {
            return None;
        }
        let volume = HostState::EtcdVolume(state::EtcdVolume {
            node: self.peer(node),
            device: machine.etcd_device.clone()?,
        });
        Some(self.host(node, volume, Reason::Prerequisite))
    }

    fn components(&self, draft: &mut Draft, steps: &mut Vec<Step>, node: &NodeName, role: Role) {
        if self.spec.installs_nothing {
            draft.refuse(Refusal::UnfitHost {
                node: node.clone(),
                expected: "a source of components to install".into(),
                seen: "`components: { source: hosts }` in the cluster file".into(),
            });
            return;
        }
        let mut ensures = Vec::from_iter(self.bundle());
        // Components on hosts of a serving cluster are updated one host after the other: see [`super::renewing`].
        if draft.to_be_removed.contains(node) || !self.serves_with_others(node) {
            ensures.push(self.installed(node).into());
        }
        match self.images(draft, node, role) {
            Ok(images) => ensures.extend(images),
            Err(missing) => draft.refuse(missing.into()),
        }
        ensures.extend(self.etcdutl(node).filter(|_| role == Role::ControlPlane));
        let ensures = ensures.into_iter();
        steps.extend(ensures.map(|ensure| self.host(node, ensure, Reason::Prerequisite)));
    }

    /// The end state that the bundle is on a host. Official components have none.
    pub(in crate::planner) fn bundle(&self) -> Option<HostState> {
        let id = self.intent.bundle.id.clone();
        let has_bundle = self.spec.official().is_none();
        has_bundle.then_some(HostState::Bundle(state::Bundle { id }))
    }

    /// The end state that the components in the cluster file are installed on that host.
    pub(in crate::planner) fn installed(&self, node: &NodeName) -> state::Components {
        let facts = self.seen.host(node).ok();
        let replaces = facts
            .filter(|_| self.intent.accepts(RefusalCode::FileEdited, node))
            .map(|facts| edited::of_components(self.spec, facts));
        state::Components {
            bundle: self.intent.bundle.id.clone(),
            runtime: self.runtime(node),
            packages: self.spec.packages.clone(),
            replaces: replaces.unwrap_or_default(),
        }
    }

    /// The settings of the container runtime, from the host's own facts. A host that has components keeps its cgroup driver.
    fn runtime(&self, node: &NodeName) -> RuntimeSettings {
        let of = |kind| RuntimeSettings {
            pause_image: self.bundled("pause"),
            kind,
        };
        let mut own = situation::kind_of(self.seen, node).unwrap_or(self.settings.kind);
        // Hosts have recorded digests in which only the provider `local` has a shared disk.
        own.shared_disk = self.settings.kind.shared_disk && self.spec.local();
        let components = self
            .seen
            .host(node)
            .and_then(|facts| facts.components.get());
        let Ok(Some(installed)) = components else {
            return of(own);
        };
        own.cgroup = installed.configured_for.unwrap_or(own.cgroup);
        // No setting of the runtime depends on swap or the disk, and earlier releases have recorded the properties of the first node.
        for oom_score_adjustable in [
            own.oom_score_adjustable,
            self.settings.kind.oom_score_adjustable,
        ] {
            for (swap, shared_disk) in [(false, false), (false, true), (true, false), (true, true)]
            {
                let recorded = of(MachineKind {
                    oom_score_adjustable,
                    swap,
                    shared_disk,
                    ..own
                });
                if recorded.digest(self.spec.packages.as_ref()) == installed.configuration {
                    return recorded;
                }
            }
        }
        of(own)
    }
}

/// Kernel settings that a role needs.
fn sysctls(role: Role) -> BTreeMap<String, String> {
    let settings: &[(&str, &str)] = match role {
        // kubeadm's preflight checks require IP forwarding. With low inotify limits, the kubelet of a busy host silently stops noticing changes to
        // its manifests.
        Role::ControlPlane | Role::Worker => &[
            ("net.ipv4.ip_forward", "1"),
            ("fs.inotify.max_user_instances", "8192"),
            ("fs.inotify.max_user_watches", "1048576"),
        ],
        Role::Balancer => &[],
    };
    settings
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}
