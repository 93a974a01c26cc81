//! The effects of the end states that maintain, reboot and upgrade nodes.

use quorate_plan::{
    NodeName,
    control_plane::pods::STATIC_PODS,
    observation::{UpgradePart, UpgradeRecord},
    state,
};

use super::{
    World,
    act::{Applied, Effect, failed, not_yet},
    gate::Contents,
};

impl Effect for state::Drained {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.own_kube(node)?.drained.insert(self.node);
        Ok(())
    }
}

impl Effect for state::Uncordoned {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let kube = world.own_kube(node)?;
        if !kube
            .nodes
            .get(&self.node)
            .is_some_and(|object| object.ready)
        {
            return Err(not_yet(format!("{} is not Ready", self.node)));
        }
        kube.drained.remove(&self.node);
        Ok(())
    }
}

impl Effect for state::Rebooted {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.machine_mut(node).disk.maintenance.reboot_required = false;
        world.power_off(node);
        world.power_on(node);
        Ok(())
    }
}

impl Effect for state::Maintained {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        if self.command.words == ["false"] {
            return Err(failed("the command failed"));
        }
        let maintenance = &mut world.machine_mut(node).disk.maintenance;
        maintenance.reboot_required |= self.command.words == ["touch", "/run/reboot-required"];
        maintenance.completed = Some(self.command.id);
        Ok(())
    }
}

impl Effect for state::UpgradeStaged {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let disk = &mut world.machine_mut(node).disk;
        if !self.bundle.is_empty() && !disk.bundles.contains(&self.bundle) {
            return Err(failed("the bundle is not on the host"));
        }
        disk.images.extend(
            disk.claim
                .iter()
                .flat_map(|claim| claim.intent.bundle.images.values().cloned()),
        );
        disk.maintenance.upgrade = Some(UpgradeRecord {
            version: self.version,
            bundle: self.bundle,
            has_upgraded: false,
            unverified: None,
            has_lost_etcd: false,
        });
        Ok(())
    }
}

/// Records that a part is being replaced, or with `None` that it is healthy. Returns whether that is news.
fn record(
    world: &mut World,
    node: &NodeName,
    unverified: Option<UpgradePart>,
) -> Result<bool, super::act::ActError> {
    let upgrade = world.machine_mut(node).disk.maintenance.upgrade.as_mut();
    let upgrade = upgrade.ok_or_else(|| failed("no upgrade is staged"))?;
    upgrade.has_upgraded |= unverified.is_none();
    upgrade.has_lost_etcd = false;
    Ok(std::mem::replace(&mut upgrade.unverified, unverified) != unverified)
}

impl Effect for state::ControlPlaneUpgraded {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let etcd = world.upgraded_etcd(node, &self.version)?;
        if record(world, node, Some(UpgradePart::ControlPlane))? {
            let machine = world.machine_mut(node);
            let bundled = machine
                .disk
                .claim
                .as_ref()
                .map(|claim| claim.intent.bundle.images.clone())
                .unwrap_or_default();
            for name in STATIC_PODS {
                let manifest = machine
                    .disk
                    .manifests
                    .get_mut(name)
                    .ok_or_else(|| failed("a manifest is missing"))?;
                let (repository, _) = manifest.image.rsplit_once(':').unwrap_or_default();
                match etcd
                    .as_ref()
                    .filter(|_| name == "etcd")
                    .or(bundled.get(name))
                    .filter(|image| image.starts_with(repository))
                {
                    Some(image) => manifest.image.clone_from(image),
                    None if name == "etcd" => {}
                    None => manifest.image = format!("{repository}:v{}", self.version),
                }
                machine.memory.pods.remove(name);
            }
        }
        world
            .api_ready(node)
            .ok_or_else(|| not_yet("the API server is not ready"))?;
        record(world, node, None).map(drop)
    }
}

impl Effect for state::AddonsUpgraded {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        if let Some(etcd) = world.upgraded_etcd(node, &self.version)? {
            world.own_kube(node)?.pin_etcd(&etcd);
        }
        let config = world.own_kube(node)?.kubeadm.as_mut();
        config
            .ok_or_else(|| failed("there is no kubeadm-config"))?
            .kubernetes = self.version;
        Ok(())
    }
}

impl Effect for state::PeerProxyRecorded {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let notes = world.own_kube(node)?.notes.get_or_insert_default();
        notes.insert(Self::NOTE.to_owned(), self.version);
        Ok(())
    }
}

impl Effect for state::KubeletUpgraded {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        if record(world, node, Some(UpgradePart::Kubelet))? {
            if self.version.as_str() >= "1.36" {
                world.machine_mut(node).hardware.containerd = None;
            }
            if let Some(components) = self.components {
                components.apply(world, node, None)?;
            }
            world
                .machine_mut(node)
                .disk
                .kubernetes
                .clone_from(&self.version);
        }
        let mut objects = world
            .clusters
            .values()
            .filter_map(|cluster| cluster.kube.nodes.get(node));
        if !objects.any(|object| object.ready && object.kubelet == self.version) {
            return Err(not_yet("the new kubelet has not reported"));
        }
        record(world, node, None).map(drop)
    }
}

impl Effect for state::UpgradeFinished {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.machine_mut(node).disk.maintenance.upgrade = None;
        world.machine_mut(node).disk.maintenance.upgrade_has_renewed = false;
        Ok(())
    }
}

impl Effect for state::Defragmented {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let machine = world.machine_mut(node);
        // Hosts report half of it as in use.
        machine.hardware.db_bytes /= 2;
        machine.disk.maintenance.completed = Some(self.id);
        Ok(())
    }
}

impl Effect for state::SpaceAlarmsDisarmed {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let (id, _) = world
            .participant(node)
            .ok_or_else(|| not_yet("etcd does not run"))?;
        world
            .clusters
            .get_mut(&id)
            .expect("it has a member")
            .alarms
            .retain(|(kind, _)| kind != "NOSPACE");
        Ok(())
    }
}

impl Effect for state::Tuned {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let machine = world.machine_mut(node);
        let applied = machine.disk.maintenance.settings.clone();
        let differing = self.settings.differing(&applied, &machine.disk.manifests);
        for name in Vec::from_iter(differing.map(str::to_owned)) {
            machine
                .disk
                .maintenance
                .settings
                .copy(&name, &self.settings);
            if let Some(manifest) = machine.disk.manifests.get_mut(&name) {
                let old = Vec::from_iter(applied.of(&name).flags());
                manifest.flags.retain(|flag| !old.contains(flag));
                manifest.flags.extend(self.settings.of(&name).flags());
                machine.memory.pods.remove(name.as_str());
                machine.disk.maintenance.restarts_pods = true;
            }
        }
        let Some(certificate) = machine.disk.pki.certificates.get_mut("pki/apiserver.crt") else {
            // A worker has no static pods.
            return Ok(());
        };
        certificate.sans.extend(self.sans);
        for (pod, manifest) in &mut machine.disk.manifests {
            if !self.flags.hold_for(pod, manifest) {
                for (name, value) in self.flags.of(pod) {
                    let flag = format!("--{name}=");
                    manifest.flags.retain(|old| !old.starts_with(&flag));
                    manifest.flags.push(flag + value);
                }
                machine.memory.pods.remove(pod.as_str());
                machine.disk.maintenance.restarts_pods = true;
            }
        }
        world
            .api_ready(node)
            .ok_or_else(|| not_yet("etcd has not restarted"))?;
        world.machine_mut(node).disk.maintenance.restarts_pods = false;
        Ok(())
    }
}
