//! Old clusters: their versions, their layouts, and upgrades of etcd alone.

use quorate_plan::{
    NodeName,
    control_plane::{adopted::Adopted, kube_vip::KubeVip},
    observation::Compatibility,
    primitives::{image::Image, version::Version},
    state,
};

use super::{
    World,
    act::{Applied, Effect, failed, not_yet},
    gate::Contents,
    kube::Kube,
};

impl Effect for state::EtcdUpgraded {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let machine = world.machine_mut(node);
        if !machine.disk.images.contains(&self.image) {
            return Err(failed("the image is not on the host"));
        }
        if machine.disk.manifests["etcd"].image != self.image {
            machine.memory.pods.remove("etcd");
            machine.disk.maintenance.restarts_pods = true;
            world.give_etcd(node, &self.image);
        }
        world
            .api_ready(node)
            .ok_or_else(|| not_yet("etcd has not restarted"))?;
        world.machine_mut(node).disk.maintenance.restarts_pods = false;
        Ok(())
    }
}

impl Effect for state::EtcdImageRecorded {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let kube = world.own_kube(node)?;
        kube.pin_etcd(&self.image);
        kube.notes
            .get_or_insert_default()
            .insert(Self::NOTE.into(), self.image);
        Ok(())
    }
}

impl Kube {
    pub(super) fn pin_etcd(&mut self, image: &str) {
        if let Some(adopted) = self
            .kubeadm
            .as_mut()
            .and_then(|config| config.adopted.as_mut())
        {
            adopted.pin_etcd(image);
        }
    }
}

/// The image of etcd that a configuration names.
pub(super) fn pinned_etcd(adopted: &Adopted) -> Option<String> {
    let repository = adopted
        .text(&["etcd", "local", "imageRepository"])
        .unwrap_or_else(|| adopted.image_repository());
    Some(format!(
        "{repository}/etcd:{}",
        adopted.text(&["etcd", "local", "imageTag"])?
    ))
}

impl World {
    /// Sets a member's image. From now on, all members report the versions in their tags.
    fn give_etcd(&mut self, node: &NodeName, image: &str) {
        self.machine_mut(node)
            .disk
            .manifests
            .get_mut("etcd")
            .expect("a member")
            .image = image.into();
        for cluster in self.clusters.values_mut() {
            cluster.kube.foreign.has_true_etcd_tags = true;
        }
    }

    pub(super) fn has_true_etcd_tags(&self) -> bool {
        self.clusters
            .values()
            .any(|cluster| cluster.kube.foreign.has_true_etcd_tags)
    }

    pub(super) fn etcd_version(&self, node: &NodeName) -> String {
        let machine = self.machine(node);
        let tagged = machine
            .disk
            .manifests
            .get("etcd")
            .filter(|_| self.has_true_etcd_tags())
            .and_then(|etcd| Version::of_image(&etcd.image));
        tagged.map_or_else(
            || machine.hardware.etcd_version.clone(),
            |version| version.to_string(),
        )
    }

    /// The etcd after an upgrade of this node with kubeadm's images. Like a real host, it refuses a step that etcd does not support.
    pub(super) fn upgraded_etcd(
        &self,
        node: &NodeName,
        kubernetes: &str,
    ) -> Result<Option<String>, super::act::ActError> {
        let running = self
            .machine(node)
            .disk
            .manifests
            .get("etcd")
            .filter(|_| self.has_true_etcd_tags());
        let versions = running.and_then(|etcd| {
            Some((
                &etcd.image,
                Version::of_image(&etcd.image)?,
                Version::parse(kubernetes)?.default_etcd()?,
            ))
        });
        let Some((image, old, new)) = versions else {
            return Ok(None);
        };
        old.blocks_etcd(new).map_or_else(
            || {
                Ok(Some(format!(
                    "{}/etcd:{}-0",
                    Image::of(image).repository,
                    old.max(new)
                )))
            },
            |why| Err(failed(why)),
        )
    }

    /// Makes the running cluster one that kubeadm of this version has created. An unknown version keeps its etcd.
    pub(crate) fn age(&mut self, kubernetes: &str) {
        let etcd = Version::parse(kubernetes)
            .expect("a version")
            .default_etcd();
        let nodes: Vec<NodeName> = self.machines.keys().cloned().collect();
        for node in &nodes {
            let disk = &mut self.machine_mut(node).disk;
            if disk.kubeconfigs.contains_key("kubelet.conf") {
                disk.kubernetes = kubernetes.into();
            }
            for (name, manifest) in disk
                .manifests
                .iter_mut()
                .filter(|(name, _)| *name != "etcd")
            {
                manifest.image = format!("registry.k8s.io/{name}:v{kubernetes}");
            }
            if let Some(etcd) = etcd.filter(|_| disk.manifests.contains_key("etcd")) {
                self.give_etcd(node, &format!("registry.k8s.io/etcd:{etcd}-0"));
            }
        }
        for kube in self.clusters.values_mut().map(|cluster| &mut cluster.kube) {
            kube.kubeadm.as_mut().expect("a running cluster").kubernetes = kubernetes.into();
            kube.nodes
                .values_mut()
                .for_each(|node| node.kubelet = kubernetes.into());
        }
    }

    pub(crate) fn give_kube_vip(&mut self, node: &NodeName, pod: Option<KubeVip>) {
        let system = self.system(node);
        (system.runs_kube_vip, system.kube_vip) = (pod.is_some(), pod);
    }

    pub(super) fn compatibility(&self, kube: &Kube) -> Compatibility {
        let has_old = |node: &&NodeName| {
            self.machines.get(*node).is_some_and(|machine| {
                machine
                    .hardware
                    .containerd
                    .as_ref()
                    .is_some_and(|version| version.starts_with("1."))
            })
        };
        Compatibility {
            deprecated_apis: kube.foreign.deprecated_apis.clone(),
            network_images: [kube
                .foreign
                .network_image
                .as_deref()
                .unwrap_or("flannel")
                .into()]
            .into(),
            old_containerd: kube.nodes.keys().filter(has_old).cloned().collect(),
        }
    }

    /// The events of scripts for old clusters. `false`: there is no such event.
    pub(crate) fn old_event(&mut self, words: &[&str]) -> bool {
        let kubes = self
            .clusters
            .values_mut()
            .map(|cluster| &mut cluster.kube.foreign);
        match *words {
            ["runs", kubernetes] => self.age(kubernetes),
            ["unmanaged-with-endpoint"] => {
                self.others_with_endpoint(None);
                self.foreign = true;
            }
            ["proxy-mode", mode] => (self.clusters.values_mut())
                .for_each(|cluster| cluster.kube.proxy_mode = Some(mode.into())),
            ["network-image", image] => {
                kubes.for_each(|kube| kube.network_image = Some(image.into()))
            }
            ["uses-api", api, minor] => kubes.for_each(|kube| {
                kube.deprecated_apis = [(api.into(), minor.parse().expect("a number"))].into()
            }),
            ["loses-pod-network"] => kubes.for_each(|kube| kube.has_lost_network = true),
            ["uses-no-old-api"] => kubes.for_each(|kube| kube.deprecated_apis.clear()),
            _ => return false,
        }
        true
    }
}
