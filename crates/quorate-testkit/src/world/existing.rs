//! An existing cluster with several control-plane nodes, created with `kubeadm init` and `kubeadm join --control-plane` behind an endpoint.

use quorate_plan::{
    NodeName,
    control_plane::adopted::Adopted,
    observation::KubeadmConfig,
    state::{self, ADOPTED},
};

use super::{
    World,
    act::{Applied, Effect},
    gate::Contents,
};

impl Effect for state::MarkedExisting {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let note = (ADOPTED.to_owned(), "existing".to_owned());
        world
            .own_kube(node)?
            .notes
            .get_or_insert_default()
            .extend([note]);
        Ok(())
    }
}

impl World {
    /// Turns the running cluster into one that Quorate did not create. No host and no object in the cluster refers to Quorate afterwards. `made_with` is
    /// the configuration of its owner, by default an ordinary one.
    ///
    /// # Panics
    /// If no control-plane node serves.
    pub fn others_with_endpoint(&mut self, made_with: Option<&Adopted>) {
        let first = self.ready().first().expect("one serves").clone();
        let endpoint = self.endpoint.to_string();
        let nodes: Vec<NodeName> = self.machines.keys().cloned().collect();
        for node in &nodes {
            let disk = &mut self.machine_mut(node).disk;
            disk.mark = None;
            disk.components = None;
            disk.bootstrap = None;
            disk.marker = None;
            disk.bundles.clear();
            disk.images.clear();
            disk.sysctls.clear();
            disk.hosts_file.clear();
        }
        let kubernetes = self.machine(&first).disk.kubernetes.clone();
        let text = format!(
            "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: v{kubernetes}\n\
             controlPlaneEndpoint: {endpoint}\napiServer:\n  extraArgs:\n  - name: audit-log-maxage\n    value: '7'\n\
             networking:\n  podSubnet: 10.244.0.0/16\n  serviceSubnet: 10.96.0.0/12\n"
        );
        let ordinary = || Adopted::read(&text, None).expect("it is kubeadm's");
        let made_with = made_with.cloned().unwrap_or_else(ordinary);
        for node in self.ready() {
            self.takes_images_from(&node, &made_with.image_repository());
        }
        let kube = self.kube_mut(&first).expect("it serves");
        kube.notes = None;
        kube.kubeadm = Some(KubeadmConfig {
            adopted: Some(Box::new(made_with)),
            kubernetes,
            endpoint,
        });
    }
}
