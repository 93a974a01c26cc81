//! Restarting and completing a bootstrap. Start at [`World::bootstrap_archived`].

use quorate_plan::{
    NodeName,
    observation::{Bootstrap, Pki},
};

use super::{
    World,
    act::{ActError, failed, not_yet},
};

impl World {
    /// Removes everything of a bootstrap from the host except its record. If no host has data of the new cluster any more, the cluster is
    /// deleted too, as if it had never existed.
    pub(super) fn bootstrap_archived(
        &mut self,
        node: &NodeName,
        bootstrap: &Bootstrap,
    ) -> Result<(), ActError> {
        let machine = self.machine_mut(node);
        if machine.disk.marker.is_some() {
            return Err(failed("the marker of an etcd member lies here"));
        }
        match &mut machine.disk.bootstrap {
            Some(noted) if noted.nodes == bootstrap.nodes && !noted.done => {
                noted.restarts = bootstrap.restarts;
            }
            Some(_) | None => {
                return Err(failed("no bootstrap of these hosts is in progress here"));
            }
        }
        machine.memory.active.remove("kubelet");
        machine.disk.enabled.remove("kubelet");
        machine.memory.pods.clear();
        machine.disk.manifests.clear();
        machine.disk.kubeconfigs.clear();
        machine.disk.pki = Pki::default();
        let data = machine.disk.etcd.take();
        machine.disk.archived.extend(data.clone());
        let on_disk = |cluster| {
            let mut machines = self.machines.values();
            machines.any(|machine| {
                let disk = machine.disk.etcd.as_ref();
                disk.is_some_and(|disk| disk.cluster == cluster)
            })
        };
        let Some(cluster) = data.map(|data| data.cluster) else {
            return Ok(());
        };
        let on_disk = on_disk(cluster);
        match self.clusters.get_mut(&cluster) {
            Some(of) if of.has_clients => of.restarted = true,
            Some(_) if !on_disk => drop(self.clusters.remove(&cluster)),
            Some(_) | None => {}
        }
        Ok(())
    }

    pub(super) fn bootstrap_finished(&mut self, node: &NodeName) -> Result<(), ActError> {
        self.etcd_client(node).map_err(not_yet)?;
        if let Some(bootstrap) = &mut self.machine_mut(node).disk.bootstrap {
            bootstrap.done = true;
        }
        Ok(())
    }
}
