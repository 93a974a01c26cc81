//! Labels and taints of Node objects, and kube-proxy's mode.

use quorate_plan::{NodeName, kubeadm::KUBE_PROXY, state};

use super::{
    World,
    act::{Applied, Effect, failed},
    gate::Contents,
    kube::Kube,
};

impl Effect for state::NodesLabelled {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let objects = &mut world.own_kube(node)?.nodes;
        for (name, mut wanted) in self.nodes {
            if let Some(object) = objects.get_mut(&name) {
                if object.control_plane && wanted.is_schedulable != object.settings.is_schedulable {
                    object.tainted = !wanted.is_schedulable;
                }
                wanted.zone.take_if(|_| object.has_other_zone);
                object.settings = wanted;
            }
        }
        Ok(())
    }
}

impl Kube {
    /// The mode in kube-proxy's configuration. `None`: it is not installed.
    pub(super) fn stored_proxy_mode(&self) -> Option<String> {
        let mode = self.proxy_mode.as_deref().unwrap_or("iptables");
        self.workloads.contains(KUBE_PROXY).then(|| mode.to_owned())
    }
}

impl World {
    /// The mode of kube-proxy on a node. A pod keeps the one with which it has started.
    pub(super) fn running_proxy_mode(&self, node: &NodeName) -> Option<String> {
        let mut all = self.clusters.values().map(|cluster| &cluster.kube);
        let kube = all.rfind(|kube| kube.nodes.contains_key(node))?;
        let earlier = kube.earlier_proxy_modes.get(node).cloned();
        earlier.or_else(|| kube.stored_proxy_mode())
    }
}

impl Effect for state::ProxyModeStored {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let kube = world.own_kube(node)?;
        let earlier = kube.stored_proxy_mode();
        let earlier = earlier.ok_or_else(|| failed("the ConfigMap kube-proxy does not exist"))?;
        for node in kube.nodes.keys() {
            let running = kube.earlier_proxy_modes.entry(node.clone());
            running.or_insert_with(|| earlier.clone());
        }
        kube.proxy_mode = Some(self.mode.to_string());
        Ok(())
    }
}

impl Effect for state::ProxySwitched {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        for cluster in world.clusters.values_mut() {
            cluster.kube.earlier_proxy_modes.remove(node);
        }
        Ok(())
    }
}
