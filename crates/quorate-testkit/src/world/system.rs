//! What differs between servers: `nft`, kernel modules, firewalls, networks that fix addresses, and the address that Flannel chooses.

use quorate_plan::{
    Ensure, HostState, Intent, NodeName, Place, Plan,
    control_plane::kube_vip::KubeVip,
    observation::{Firewall, Nft, System},
    protocol::wire::PortQuestion,
    spec::ports::{Probe, Protocol},
    state,
};

use super::{
    World,
    act::{Applied, Effect, failed},
    gate::Contents,
    kube::Kube,
};

impl Effect for state::Nftables {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.system(node).nft = Nft::Installed;
        Ok(())
    }
}

impl Effect for state::PortsOpened {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let system = world.system(node);
        system.opened = system.firewall.map(|firewall| self.digest(firewall));
        world.machine_mut(node).hardware.closed_ports.clear();
        Ok(())
    }
}

impl Effect for state::AddressTested {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        if world.machine(node).hardware.has_fixed_address {
            return Err(failed("the shared address cannot move to this host"));
        }
        world.system(node).tested_address = Some(self.address);
        Ok(())
    }
}

impl Effect for state::FlannelAddresses {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        give_addresses(world.own_kube(node)?);
        Ok(())
    }
}

pub(super) fn give_addresses(kube: &mut Kube) {
    kube.notes
        .get_or_insert_default()
        .insert(state::FlannelAddresses::NOTE.into(), "status.hostIP".into());
    kube.nodes
        .values_mut()
        .for_each(|node| node.other_flannel_address = None);
}

impl World {
    pub(super) fn system(&mut self, node: &NodeName) -> &mut System {
        self.machine_mut(node)
            .hardware
            .system
            .get_or_insert_default()
    }

    /// The probes that fail. Only the receiver notices a lost packet.
    pub(crate) fn failing(&self, question: PortQuestion) -> Vec<Probe> {
        let sends = matches!(question, PortQuestion::Send(_));
        let (PortQuestion::Send(mut probes) | PortQuestion::Receive(mut probes)) = question;
        let closed: Vec<_> = self
            .machines
            .values()
            .flat_map(|machine| {
                machine
                    .hardware
                    .closed_ports
                    .iter()
                    .map(|port| (machine.address, *port).into())
            })
            .collect();
        probes.retain(|probe| {
            sends == (probe.protocol == Protocol::Tcp) && closed.contains(&probe.to)
        });
        probes
    }

    /// For `set` in scripts: `nft=missing`, `lacks-modules=A,B`, `firewall=ufw`, `closed=PORT,PORT`, `address=fixed`, `flannel=ADDRESS`, `runtime=SOCKET`,
    /// `containerd=VERSION`, `kube-vip=ADDRESS`, `calico=ADDRESS`, `lost-at-boot=SETTING`, `cgroup-driver=other`, and
    /// for checks `pods=fail`, `pods=after-boot`, `pods=tainted`, `network=fail`, `names=fail`, `webhook=STATUS`, `api=GROUP/VERSION` and `lease=COMPONENT`.
    pub(crate) fn set_system(&mut self, node: &NodeName, key: &str, value: &str) {
        let items = value.split_terminator(',');
        match key {
            "containerd" => self.machine_mut(node).hardware.containerd = Some(value.into()),
            "runtime" => self.system(node).other_runtime = items.map(Into::into).next(),
            "kube-vip" => {
                self.give_kube_vip(
                    node,
                    items
                        .map(|address| KubeVip {
                            address: address.into(),
                            image: "ghcr.io/kube-vip/kube-vip:v0.8.9".into(),
                            manifest: Ok(
                                r#"{"hostPath":{"path":"/etc/kubernetes/admin.conf"}}"#.into()
                            ),
                        })
                        .next(),
                )
            }
            "nft" => self.system(node).nft = Nft::Missing,
            "lacks-modules" => self.system(node).missing_modules = items.map(Into::into).collect(),
            "lacks-ipv6" => self.machine_mut(node).hardware.lacks_ipv6 = items.count() > 0,
            "firewall" => {
                self.system(node).firewall = [Firewall::Firewalld, Firewall::Ufw]
                    .into_iter()
                    .find(|one| one.name() == value)
            }
            "closed" => {
                self.machine_mut(node).hardware.closed_ports =
                    items.map(|port| port.parse().expect("a port")).collect()
            }
            "address" => self.machine_mut(node).hardware.has_fixed_address = value == "fixed",
            "flannel" => {
                for object in self
                    .clusters
                    .values_mut()
                    .filter_map(|cluster| cluster.kube.nodes.get_mut(node))
                {
                    object.other_flannel_address = value.parse().ok();
                }
            }
            "pods" | "lease" | "api" | "network" | "names" => {
                let boot = self.boot_id(node);
                let value = value.replace("after-boot", &format!("after {boot}"));
                self.machine_mut(node)
                    .hardware
                    .faults
                    .insert(key.to_owned(), value);
            }
            "webhook" => {
                let monitor = self
                    .machine_mut(node)
                    .disk
                    .maintenance
                    .monitor
                    .as_mut()
                    .expect("a monitor");
                let failure = (
                    quorate_plan::observation::Receiver::Webhook,
                    format!("the server answers {value}"),
                );
                monitor.failures = [failure]
                    .into_iter()
                    .filter(|_| !value.is_empty())
                    .collect();
            }
            "calico" => {
                let clusters = self.clusters.values_mut();
                for object in clusters.filter_map(|cluster| cluster.kube.nodes.get_mut(node)) {
                    object.other_calico_address = value.parse().ok();
                }
            }
            "lost-at-boot" => {
                let lost = items.map(|name| format!("no file sets {name} at boot"));
                self.machine_mut(node).disk.maintenance.lost_at_boot = lost.collect();
            }
            "cgroup-driver" => {
                self.edit_file(node, "/etc/containerd/config.toml", &["SystemdCgroup"]);
                let components = self.machine_mut(node).disk.components.as_mut();
                components.expect("a host with components").drivers_differ = true;
            }
            _ => panic!("a host has no `{key}`"),
        }
    }

    /// Gives the hosts the systems for which a plan has its steps. No journal records them.
    pub(crate) fn systems_like(&mut self, intent: &Intent, plan: &Plan) {
        for (node, ..) in intent.spec.machines() {
            *self.system(node) = System {
                tested_address: intent.spec.shared_address(),
                ..System::default()
            };
        }
        for step in plan.steps() {
            let (Ensure::Host(ensure), Place::Host(node)) = (&step.ensure, &step.on) else {
                continue;
            };
            match ensure {
                HostState::Nftables(_) => self.system(node).nft = Nft::Missing,
                HostState::PortsOpened(_) => self.system(node).firewall = Some(Firewall::Ufw),
                HostState::AddressTested(_) => self.system(node).tested_address = None,
                _ => {}
            }
        }
    }
}
