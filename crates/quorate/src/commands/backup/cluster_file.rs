//! Writes a cluster file from the description of a backup, for an operator who has lost theirs. Start at [`write`].

use std::{collections::BTreeMap, net::IpAddr, path::Path};

use quorate_base::{file, utc};
use quorate_plan::{
    NodeName,
    backup::{BackupDescription, Layout},
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER},
};
use serde_json::json;

use crate::{exit::Exit, failure::Failure};

/// Never replaces a file. The restore does not continue, because only the operator knows which hosts are left.
pub(in crate::commands) fn write(path: &Path, backup: &BackupDescription) -> Failure {
    let shown = path.display();
    let written = std::path::absolute(path)
        .and_then(|path| file::create(&path, text(backup).as_bytes(), 0o644));
    if let Err(error) = written {
        return Failure::doing(Exit::Usage, format!("could not write `{shown}`"), &error);
    }
    let trust = match backup.layout.as_ref().is_some_and(|layout| layout.is_local) {
        true => String::new(),
        false => format!(", run `quorate trust -f {}`", crate::show::path_word(path)),
    };
    Failure::usage(format!("there was no cluster file, so Quorate wrote `{shown}` from the backup; nothing is restored yet"))
  .hint(format!("check its REVIEW comments{trust}, and run this command again"))
}

/// Texts from the backup are written as JSON, which is YAML too.
fn text(backup: &BackupDescription) -> String {
    let layout = backup.layout.clone().unwrap_or_default();
    let members = members(backup);
    let first = members.values().flatten().next().copied();
    let mut lines = vec![
        format!(
            "# Written from the backup of {}. Every key: docs/reference/cluster-file.md.",
            utc::rfc3339(backup.summary.created_s)
        ),
        "apiVersion: quorate/v1".into(),
        format!("name: {}", json!(backup.summary.cluster)),
        format!(
            "kubernetes: {}",
            json!(
                backup
                    .upgrading_to()
                    .unwrap_or(backup.kubeadm.kubernetes.clone())
            )
        ),
        endpoint(backup, &layout, first),
        "# REVIEW: replace or remove lost hosts. 1, 3, 5 or 7 have to remain.".into(),
        hosts(
            "controlPlane",
            members.iter().map(|(node, address)| (node, *address)),
        ),
    ];
    if backup.layout.is_none() {
        lines.push(
            "# REVIEW: a backup of an earlier release names no workers, and no pod network.".into(),
        );
    }
    lines.push(hosts(
        "workers",
        layout
            .workers
            .iter()
            .map(|(node, address)| (node, Some(*address))),
    ));
    lines.push(network(backup, &layout));
    lines.push(match first {
  Some(IpAddr::V4(address)) if layout.is_local => { let [a, b, c, _] = address.octets(); format!("provider: {{ kind: local, subnet: {a}.{b}.{c}.0/24 }}") }
  _ => "# REVIEW: how you log in. Hosts may also need an `etcdDevice`.\nprovider: { kind: ssh, user: root }".into(),
 });
    lines.push(components(backup, &layout));
    // Quorate and kubeadm add these names themselves.
    let is_implied = |name: &str| {
        name == "kubernetes"
            || name.starts_with("kubernetes.default")
            || members.iter().any(|(node, address)| {
                node.as_str() == name || address.is_some_and(|own| own.to_string() == name)
            })
    };
    let sans: Vec<&String> = layout
        .sans
        .iter()
        .filter(|name| !is_implied(name))
        .collect();
    if !sans.is_empty() {
        lines.push(format!("apiServer: {{ certSANs: {} }}", json!(sans)));
    }
    if !backup.settings.is_empty() {
        lines.push("# REVIEW: the restore keeps the arguments and files of the components. Add them here before you run `quorate tune`.".into());
    }
    lines.extend(backup.schedule.as_ref().map(|schedule| {
        let mut keys = json!(schedule);
        if let Some(url) = &schedule.s3 {
            keys["s3"] = url.to_string().into();
        }
        format!("backups: {keys}")
    }));
    lines.join("\n") + "\n"
}

fn flag<'a>(backup: &'a BackupDescription, pod: &str, name: &str) -> Option<&'a str> {
    backup.manifests.get(pod)?.flag(name)
}

/// The voters with their addresses. In a backup of an earlier release, only etcd's flags have addresses.
fn members(backup: &BackupDescription) -> BTreeMap<NodeName, Option<IpAddr>> {
    if backup.layout.is_some() {
        return backup
            .stored_members()
            .filter(|(_, member)| !member.is_learner)
            .map(|(node, member)| (node.clone(), member.address))
            .collect();
    }
    let address = |node| {
        flag(backup, "etcd", "initial-cluster")?
            .split(',')
            .find_map(|entry| {
                entry
                    .strip_prefix(&format!("{node}=https://"))?
                    .rsplit_once(':')?
                    .0
                    .parse()
                    .ok()
            })
    };
    backup
        .members
        .iter()
        .map(|node| (node.clone(), address(node)))
        .collect()
}

fn hosts<'a>(key: &str, all: impl Iterator<Item = (&'a NodeName, Option<IpAddr>)>) -> String {
    let lines: Vec<String> = all
        .map(|(node, address)| {
            format!(
                "\n  - {{ name: {}, address: {} }}",
                json!(node),
                address.map_or("REVIEW".to_owned(), |own| own.to_string())
            )
        })
        .collect();
    format!(
        "{key}:\n  hosts:{}",
        if lines.is_empty() {
            " []".to_owned()
        } else {
            lines.concat()
        }
    )
}

fn endpoint(backup: &BackupDescription, layout: &Layout, first: Option<IpAddr>) -> String {
    let saved = &backup.kubeadm.endpoint;
    let (host, port) = saved.rsplit_once(':').unwrap_or((saved, ""));
    let host = first
        .filter(|_| host.is_empty())
        .map_or(host.to_owned(), |own| own.to_string());
    let balancer = match (layout.shared_address, layout.hosts_file) {
  (Some(address), _) => format!("balancer: {{ \"on\": controlPlane, address: {address} }}"),
  (None, Some(address)) => format!("# REVIEW: the names of all load balancer hosts.\n  balancer: {{ hosts: [{{ name: lb-1, address: {address} }}] }}"),
  (None, None) => "# REVIEW: with `external`, you add new hosts to the load balancer yourself.\n  balancer: { kind: external }".into(),
 };
    let hosts_file = if layout.hosts_file.is_some() {
        "managed"
    } else {
        "unmanaged"
    };
    format!(
        "endpoint:\n  host: {}\n  port: {}\n  hostsFile: {hosts_file}\n  {balancer}",
        json!(host),
        port.parse::<u16>().unwrap_or(6443)
    )
}

fn network(backup: &BackupDescription, layout: &Layout) -> String {
    let has_flannel = backup.kubeadm.adopted.is_none() && layout.addons.contains(Layout::FLANNEL);
    let mut text = format!(
        "network:\n  cni: {}",
        if has_flannel { "flannel" } else { "none" }
    );
    if backup.layout.is_some() && !layout.addons.contains(Layout::KUBE_PROXY) {
        text += "\n  kubeProxy: false";
    }
    for (key, pod, name) in [
        ("pods", CONTROLLER_MANAGER, "cluster-cidr"),
        ("services", API_SERVER, "service-cluster-ip-range"),
    ] {
        text.extend(flag(backup, pod, name).map(|range| format!("\n  {key}: {}", json!(range))));
    }
    text
}

fn components(backup: &BackupDescription, layout: &Layout) -> String {
    let image = backup
        .manifests
        .get(API_SERVER)
        .map_or("", |manifest| &manifest.image);
    match image.rsplit_once('/') {
  Some((repository, _)) if !layout.has_bundle => format!("# REVIEW: mirrors, a proxy, or a bundle instead.\ncomponents: {{ source: official, imageRepository: {} }}", json!(repository)),
  _ => "# REVIEW: add the `path` of the bundle, or make one with `quorate bundle`.\ncomponents: { source: bundle }".into(),
 }
}
