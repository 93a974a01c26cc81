//! The effects of the end states that convert an existing cluster, or roll a conversion back.

use std::{collections::BTreeSet, time::Duration};

use quorate_plan::{
    NodeName,
    control_plane::adopted::Adopted,
    kubeadm::ClusterSettings,
    observation::{
        Backup, Certificate, KubeadmConfig, OldAddress, OriginalObjects, Receipt, Snapshot,
    },
    state::{self, ADOPTED, to_leave},
};

use super::{
    World,
    act::{ActError, Applied, Effect, failed, not_yet},
    foreign::{FOLDER, digest},
    gate::Contents,
};

/// What kubeadm stores when it receives that configuration. kubeadm adds the directory of the certificates itself.
fn configuration(settings: &ClusterSettings, made_with: &Adopted) -> Adopted {
    let mut text = settings.cluster_configuration();
    if made_with.certificate_folder().is_none() {
        text += "certificatesDir: /etc/kubernetes/pki\n";
    }
    Adopted {
        // The configuration of kubelets never changes.
        kubelet: made_with.kubelet.clone(),
        ..Adopted::read(&text, None).expect("what we render is kubeadm's")
    }
}

impl Effect for state::BackedUp {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            control_plane_node, ..
        } = &self;
        world.back_up(node, *control_plane_node)
    }
}

impl Effect for state::BackupOffHost {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let disk = &mut world.machine_mut(node).disk;
        if disk.foreign.backup.is_none() {
            return Err(failed("nothing was kept that could leave this host"));
        }
        disk.foreign.off_host = Some(Receipt {
            bytes: 1,
            sha256: "00".into(),
            recipients: ["age1memory".to_owned()].into(),
            machine: "desk".into(),
            file: "/backups/demo.age".into(),
        });
        Ok(())
    }
}

impl Effect for state::ServingCertificate {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            settings,
            node: peer,
        } = &self;
        let own = [peer.name.to_string(), peer.address.to_string()];
        let serving = world.serving(node)?;
        serving.sans = settings.sans.iter().cloned().chain(own).collect();
        Ok(())
    }
}

impl Effect for state::ServingCertificateRestored {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        if let Some(kept) = world.machine(node).disk.foreign.serving.clone() {
            *world.serving(node)? = kept;
        }
        Ok(())
    }
}

impl Effect for state::Configuration {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { settings, .. } = &self;
        let adopted = settings.adopted.as_deref();
        let made_with =
            adopted.ok_or_else(|| failed("nothing says what the cluster was made with"))?;
        let kube = world.own_kube(node)?;
        kube.kubeadm = Some(KubeadmConfig {
            kubernetes: settings.kubernetes.clone(),
            endpoint: settings.endpoint.to_string(),
            adopted: Some(Box::new(configuration(settings, made_with))),
        });
        let note = (ADOPTED.to_owned(), "converted".to_owned());
        kube.notes.get_or_insert_default().extend([note]);
        Ok(())
    }
}

impl Effect for state::ConfigurationRestored {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let kept = world.kept(node)?;
        let kubernetes = world.machine(node).disk.kubernetes.clone();
        let kube = world.own_kube(node)?;
        kube.kubeadm = Some(KubeadmConfig {
            kubernetes,
            endpoint: kept.endpoint,
            adopted: Some(Box::new(kept.adopted)),
        });
        if let Some(notes) = &mut kube.notes {
            notes.remove(ADOPTED);
        }
        Ok(())
    }
}

impl Effect for state::ClusterInfo {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { server } = &self;
        world.own_kube(node)?.cluster_info = Some(server.clone());
        Ok(())
    }
}

impl Effect for state::ProxyConfig {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { server } = &self;
        world.own_kube(node)?.foreign.proxy = Some(server.clone());
        Ok(())
    }
}

impl Effect for state::Proxy {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { node: of, .. } = &self;
        let kube = &mut world.own_kube(node)?.foreign;
        let server = kube.proxy.clone();
        let server = server.ok_or_else(|| failed("there is no ConfigMap kube-proxy"))?;
        kube.proxies.insert(of.clone(), server);
        Ok(())
    }
}

impl Effect for state::Kubeconfigs {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            node: peer,
            endpoint,
            old,
            control_plane_node,
        } = &self;
        let own = control_plane_node.then_some(peer);
        let disk = &mut world.machine_mut(node).disk;
        for (name, server) in &mut disk.kubeconfigs {
            let there = [server.clone()].into();
            if !to_leave(&format!("{FOLDER}{name}"), &there, old, own).is_empty() {
                *server = format!("https://{endpoint}");
            }
        }
        Ok(())
    }
}

impl Effect for state::KubeconfigsRestored {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let disk = &mut world.machine_mut(node).disk;
        let kept = disk.foreign.backup.clone().map(|backup| backup.kubeconfigs);
        for (path, servers) in kept.unwrap_or_default() {
            let name = path.trim_start_matches(FOLDER);
            if let (Some(now), Some(was)) = (disk.kubeconfigs.get_mut(name), servers.first()) {
                now.clone_from(was);
            }
        }
        Ok(())
    }
}

impl Effect for state::DnsSpread {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let kube = world.own_kube(node)?;
        let ready = kube.nodes.values().filter(|object| object.ready);
        if ready.count() < 2 {
            return Err(not_yet("there are not two ready nodes"));
        }
        kube.dns_on = None;
        Ok(())
    }
}

impl Effect for state::OldAddress {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { rule, .. } = &self;
        world.machine_mut(node).disk.foreign.old_address = rule.clone().map(|rule| OldAddress {
            rule,
            loaded: true,
            connected_clients: BTreeSet::new(),
            over: Duration::ZERO,
        });
        Ok(())
    }
}

impl Effect for state::BackupArchived {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let foreign = &mut world.machine_mut(node).disk.foreign;
        foreign.backup = None;
        foreign.off_host = None;
        foreign.serving = None;
        Ok(())
    }
}

impl World {
    fn serving(&mut self, node: &NodeName) -> Result<&mut Certificate, ActError> {
        let certificates = &mut self.machine_mut(node).disk.pki.certificates;
        certificates
            .get_mut("pki/apiserver.crt")
            .ok_or_else(|| failed("there is no serving certificate"))
    }

    fn kept(&self, node: &NodeName) -> Result<OriginalObjects, ActError> {
        let backup = self.machine(node).disk.foreign.backup.clone();
        backup
            .and_then(|backup| backup.objects)
            .ok_or_else(|| failed("nothing was kept"))
    }

    fn back_up(&mut self, node: &NodeName, control_plane_node: bool) -> Result<(), ActError> {
        let objects = if control_plane_node {
            let kube = self.own_kube(node)?;
            let config = kube.kubeadm.clone();
            let config = config.ok_or_else(|| failed("there is no kubeadm-config"))?;
            Some(OriginalObjects {
                endpoint: config.endpoint,
                adopted: *config
                    .adopted
                    .ok_or_else(|| failed("it is not kubeadm's"))?,
                cluster_info: kube.cluster_info.clone(),
                proxy: kube.foreign.proxy.clone(),
            })
        } else {
            None
        };
        let kubeconfigs = self.kubeconfigs(node);
        let disk = &mut self.machine_mut(node).disk;
        let serving = disk.pki.certificates.get("pki/apiserver.crt").cloned();
        disk.foreign.backup = Some(Backup {
            snapshot: control_plane_node.then(|| Snapshot {
                bytes: 1,
                sha256: "00".into(),
            }),
            kubeconfigs,
            serving: serving.as_ref().map(digest),
            objects,
        });
        disk.foreign.serving = serving;
        Ok(())
    }
}

/// The settings of a control-plane node's kubelet. Of its own addresses, only their families matter.
pub(crate) fn kubelet_of(settings: &ClusterSettings) -> quorate_plan::observation::Kubelet {
    let mut kubelet = settings.kubelet();
    if settings
        .adopted
        .as_ref()
        .is_some_and(|adopted| adopted.nodes_have_ipv6)
    {
        let addresses = "10.0.0.11,fd00::11".to_owned();
        kubelet.told.values.insert("node-ip".to_owned(), addresses);
    }
    kubelet
}
