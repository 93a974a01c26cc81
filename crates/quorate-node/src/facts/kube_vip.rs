//! The static pod of kube-vip on this host. Start at [`look`].

use std::{fs, io, path::Path};

use quorate_plan::{
    control_plane::{
        kube_vip::{KubeVip, NAME},
        pods::STATIC_PODS,
    },
    primitives::image::Image,
};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::objects::list;
use crate::{
    kubernetes::clients,
    system::{beneath, durable, interfaces, paths::Paths, process::Process, shown},
};

/// A placeholder for the interface with a node's own address, whose name differs between hosts.
pub(crate) const OWN_INTERFACE: &str = "<the node's interface>";

const KUBECONFIG: &str = "/etc/kubernetes/admin.conf";

/// Owners use it so that `kubeadm init` can finish. Only the first node has it.
const FIRST_KUBECONFIG: &str = "/etc/kubernetes/super-admin.conf";

/// `None`: this host has none for the API. The other facts report manifests that cannot be read.
pub(crate) fn look(paths: &Paths) -> Option<KubeVip> {
    let mut files: Vec<_> = fs::read_dir(paths.kubernetes("manifests"))
        .ok()?
        .flatten()
        .filter(|file| !file.file_name().to_string_lossy().starts_with('.'))
        .map(|file| file.path())
        .collect();
    files.retain(|file| STATIC_PODS.iter().all(|name| *file != paths.manifest(name)));
    files.sort();
    let interface = || {
        interfaces::interface_of(clients::apiserver_address(&super::manifests(paths).ok()?)?.ip())
    };
    files
        .iter()
        .find_map(|file| read(&durable::read_text(file).ok()??, interface))
}

fn read(text: &str, interface: impl FnOnce() -> Option<String>) -> Option<KubeVip> {
    let pod: Value = serde_saphyr::from_str(text).ok()?;
    let image = pod["spec"]["containers"][0]["image"]
        .as_str()
        .filter(|image| Image::of(image).name.contains(NAME) && is_on(&pod, "cp_enable"))?;
    Some(KubeVip {
        address: shown::line(variable(&pod, "address").or_else(|| variable(&pod, "vip_address"))?),
        image: shown::line(image),
        manifest: for_any_node(pod, interface().as_deref()),
    })
}

pub(crate) fn variable<'a>(pod: &'a Value, name: &str) -> Option<&'a str> {
    list(&pod["spec"]["containers"][0]["env"]).find(|one| one["name"] == name)?["value"].as_str()
}

fn is_on(pod: &Value, name: &str) -> bool {
    variable(pod, name)
        .is_some_and(|value| ["1", "t", "true"].contains(&value.to_lowercase().as_str()))
}

/// The manifest goes into observations and plans, so one that may have a secret is refused.
fn for_any_node(mut pod: Value, interface: Option<&str>) -> Result<String, String> {
    if !is_on(&pod, "vip_arp") || is_on(&pod, "bgp_enable") || !is_on(&pod, "vip_leaderelection") {
        return Err("does not use ARP with leader election".into());
    }
    let spec = &mut pod["spec"];
    let container = &spec["containers"][0];
    if !spec["containers"][1].is_null()
        || !spec["initContainers"].is_null()
        || !container["command"].is_null()
        || container["args"] != json!(["manager"])
    {
        return Err("has its own arguments or more containers".into());
    }
    for volume in spec["volumes"].as_array_mut().into_iter().flatten() {
        match volume["hostPath"]["path"].as_str() {
            Some(KUBECONFIG | FIRST_KUBECONFIG) => volume["hostPath"]["path"] = KUBECONFIG.into(),
            _ => return Err("mounts more than its kubeconfig".into()),
        }
    }
    for variable in spec["containers"][0]["env"]
        .as_array_mut()
        .into_iter()
        .flatten()
    {
        let name = variable["name"].as_str().unwrap_or_default().to_lowercase();
        let value = variable["value"].as_str().unwrap_or_default();
        if !value.is_empty()
            && [
                "pass",
                "token",
                "secret",
                "key",
                "peers",
                "_proxy",
                "kubernetes_addr",
            ]
            .iter()
            .any(|word| name.contains(word))
        {
            return Err(shown::line(&format!("has the variable {name}")));
        } else if name == "vip_nodename" {
            *variable = json!({ "name": name, "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } });
        } else if name.ends_with("interface") && Some(value) == interface {
            variable["value"] = OWN_INTERFACE.into();
        }
    }
    pod.sort_all_objects();
    Ok(pod.to_string())
}

/// The process of the static pod. A DaemonSet of kube-vip for Services has no kubeconfig.
pub(crate) fn process(paths: &Paths) -> Option<Process> {
    Process::all(paths)
        .ok()?
        .into_iter()
        .find(|process| process.name() == NAME && is_outdated(paths, process).is_some())
}

/// Whether its certificate was replaced. It reads its kubeconfig once, and its mount keeps the old file. `None`: it has none.
pub(super) fn is_outdated(paths: &Paths, process: &Process) -> Option<bool> {
    let certificate = |file: io::Result<fs::File>| {
        let text = Zeroizing::new(file.and_then(io::read_to_string).ok()?);
        Some(
            text.split_once("client-certificate")?
                .1
                .split_whitespace()
                .nth(1)?
                .to_owned(),
        )
    };
    let own = Some(certificate(beneath::open(
        &process.entry("root"),
        Path::new(KUBECONFIG),
    ))?);
    // A kubeconfig of the owner is not renewed.
    let mounts = fs::read_to_string(process.entry("mountinfo")).ok()?;
    let uses_hosts = mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(3))
        .any(|source| source.contains("/admin.conf") || source.contains("/super-admin.conf"));
    Some(
        uses_hosts
            && [KUBECONFIG, FIRST_KUBECONFIG]
                .iter()
                .all(|file| certificate(durable::open(&paths.at(file))) != own),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "spec:
  volumes: [{ name: kubeconfig, hostPath: { path: /etc/kubernetes/super-admin.conf } }]
  containers:
  - image: ghcr.io/kube-vip/kube-vip:v0.8.9
    args: [manager]
    env:
    - { name: vip_arp, value: 'True' }
    - { name: cp_enable, value: 'true' }
    - { name: vip_leaderelection, value: 'true' }
    - { name: vip_nodename, value: cp-1 }
    - { name: vip_interface, value: ens3 }
    - { name: address, value: 10.0.0.9 }
";

    #[test]
    fn every_node_reports_the_same_manifest() {
        let first = read(POD, || Some("ens3".into())).unwrap();
        let manifest = first.manifest.clone().unwrap();
        assert_eq!(first.address, "10.0.0.9");
        assert!(
            ["cp-1", "ens3", "super-admin"]
                .iter()
                .all(|word| !manifest.contains(word)),
            "{manifest}"
        );
        assert_eq!(
            read(&manifest.replace(OWN_INTERFACE, "eth0"), || Some(
                "eth0".into()
            )),
            Some(first)
        );
    }

    #[test]
    fn no_secret_leaves_the_host() {
        for text in [
            format!("{POD}    - {{ name: bgp_peerpass, value: hunter2 }}"),
            POD.replace("manager", "manager, --peerPass=hunter2"),
        ] {
            assert!(
                !read(&text, || None)
                    .unwrap()
                    .manifest
                    .unwrap_err()
                    .contains("hunter2")
            );
        }
        assert_eq!(read(&POD.replace("cp_enable", "svc_enable"), || None), None);
    }
}
