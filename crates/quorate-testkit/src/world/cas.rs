//! The effects of the end states that re-sign CAs, sign the certificates of kubelets, and harden files.

use quorate_plan::{
    NodeName,
    control_plane::{certificates::ETCD, inheritance::KUBELET, pods::API_SERVER},
    derived::cas::VALID_DAYS,
    observation::{Certificate, Unloaded},
    state,
};

use super::{
    World,
    act::{Applied, Effect, failed, not_yet},
    effects::CERTIFICATE_SECONDS,
    gate::Contents,
};

impl World {
    /// Whether the etcd of a node has started with a CA that has expired. It keeps its connections, and accepts no new one.
    pub(super) fn has_expired_etcd_ca(&self, node: &NodeName) -> bool {
        let disk = &self.machine(node).disk;
        let in_file = disk.pki.ca_not_after.get(ETCD.certificate).copied();
        let loaded = disk.maintenance.unloaded.etcd_ca_not_after.or(in_file);
        loaded.is_some_and(|at_s| at_s <= self.now_s())
    }

    fn now_s(&self) -> i64 {
        (self.now_ms / 1000).cast_signed()
    }
}

impl Effect for state::CasRenewed {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        let not_after = world.now_s() + VALID_DAYS * 86_400;
        let disk = &mut world.machine_mut(node).disk;
        if given.is_none() && (self.of.is_some() || disk.pki.authority.is_none()) {
            return Err(failed("there is neither a key nor a re-signed CA"));
        }
        let unloaded = &mut disk.maintenance.unloaded;
        if disk.kubeconfigs.contains_key("kubelet.conf") {
            unloaded.readers.insert(KUBELET.into());
        }
        if disk.manifests.contains_key("etcd") {
            unloaded
                .readers
                .extend(["etcd", Unloaded::ADDONS].map(str::to_owned));
            unloaded.etcd_ca_not_after = disk.pki.ca_not_after.get(ETCD.certificate).copied();
            disk.pki.outdated.insert("kube-controller-manager".into());
        }
        let copies = disk.pki.ca_not_after.values_mut();
        copies
            .chain(&mut disk.pki.balancer_ca_not_after)
            .for_each(|at_s| *at_s = not_after);
        Ok(())
    }
}

impl Effect for state::CasLoaded {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let machine = world.machine_mut(node);
        if machine.disk.maintenance.unloaded.readers.remove("etcd") {
            machine.disk.maintenance.unloaded.etcd_ca_not_after = None;
            machine.memory.pods.remove("etcd");
            machine.memory.pods.remove(API_SERVER);
        }
        if machine.disk.manifests.contains_key("etcd") {
            world
                .api_ready(node)
                .ok_or_else(|| not_yet("etcd has not restarted"))?;
        }
        world
            .machine_mut(node)
            .disk
            .maintenance
            .unloaded
            .readers
            .remove(KUBELET);
        Ok(())
    }
}

impl Effect for state::CaPublished {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.own_kube(node)?;
        world
            .machine_mut(node)
            .disk
            .maintenance
            .unloaded
            .readers
            .remove(Unloaded::ADDONS);
        Ok(())
    }
}

impl Effect for state::KubeletServing {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        let not_after = world.now_s() + CERTIFICATE_SECONDS;
        let machine = world.machine_mut(node);
        if given != Some(Contents::KubeletCertificate) && machine.disk.pki.authority.is_none() {
            return Err(failed("there is neither a CA nor a certificate"));
        }
        if !machine.active(KUBELET) {
            return Err(not_yet("the kubelet does not run"));
        }
        machine.disk.pki.kubelet_serving = Some(Box::new(Certificate {
            not_after,
            sans: [self.node.name.to_string(), self.node.address.to_string()].into(),
            digest: None,
        }));
        Ok(())
    }
}

impl Effect for state::Hardened {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.machine_mut(node).disk.maintenance.is_hardened = true;
        Ok(())
    }
}
