//! What a conversion does not support, or would break: each obstacle with its name, what was observed, and what to do about it. Start at [`all`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use quorate_base::releases::JOINS_SINCE;

use super::Foreign;
use crate::{
    Intent, NodeName, Observation, Refusal,
    control_plane::{
        adopted::{CERTIFICATES, Obstacle},
        kube_vip,
        pods::{API_SERVER, STATIC_PODS},
    },
    derived::quorum::Quorum,
    guard::needed_for_snapshot,
    observation::{LARGE_PACKETS_LOST, Manifest, ManifestFault},
    planner::{existing, repair},
    primitives::{seen::Missing, version::Version},
    spec::{BalancerSpec, Cni},
};

pub(super) fn obstacle(
    what: impl Into<String>,
    seen: impl Into<String>,
    way: impl Into<String>,
) -> Refusal {
    Refusal::NotConvertible {
        what: what.into(),
        seen: seen.into(),
        way: way.into(),
        fixable: true,
    }
}

/// An obstacle that an operator cannot remove.
fn never(what: impl Into<String>, seen: impl Into<String>, way: impl Into<String>) -> Refusal {
    Refusal::NotConvertible {
        what: what.into(),
        seen: seen.into(),
        way: way.into(),
        fixable: false,
    }
}

/// Refuses an external etcd: without a member on the control-plane node, new members have nothing to join.
///
/// # Errors
/// [`Refusal::NotConvertible`].
pub(super) fn external_etcd(seen: &Observation) -> Result<(), Refusal> {
    let Ok(Some(api)) = seen.api() else {
        return Ok(());
    };
    let Ok(Some(config)) = api.kubeadm.get() else {
        return Ok(());
    };
    match config.adopted.as_deref() {
        Some(adopted) if adopted.external_etcd() => {
            let mut found = adopted.obstacles().into_iter();
            let one = found.find(|one| one.field == "etcd.external");
            let (seen, way) = one.map(|one| (one.seen, one.way)).unwrap_or_default();
            Err(never("kubeadm-config: etcd.external", seen, way))
        }
        Some(_) | None => Ok(()),
    }
}

/// Refuses if the peer URL of the single member is not the one at which new members will try to reach it.
///
/// # Errors
/// [`Refusal::NotConvertible`].
pub(super) fn peer_urls(
    intent: &Intent,
    seen: &Observation,
    quorum: &Quorum,
) -> Result<(), Refusal> {
    let [(id, member)] = quorum.members.iter().collect::<Vec<_>>()[..] else {
        return Ok(());
    };
    let observer = intent
        .spec
        .peers()
        .into_iter()
        .find(|peer| matches!(seen.etcd_at(&peer.name), Ok(Some(view)) if view.member == *id));
    let Some(peer) = observer else {
        return Ok(());
    };
    let wanted = peer.peer_url();
    if member.peer_urls.iter().eq([&wanted]) {
        return Ok(());
    }
    let urls: Vec<&str> = member.peer_urls.iter().map(String::as_str).collect();
    let update = format!("member update {id} --peer-urls={wanted}");
    Err(obstacle(
        format!("peer URL of etcd's member {id}"),
        urls.join(", "),
        format!(
            "no node can join it: run `{}`, which interrupts nothing; leave etcd's manifest as it is",
            repair::etcdctl(Some(&peer.name), &update)
        ),
    ))
}

/// All obstacles.
///
/// # Errors
/// [`Missing`] if something that decides them was not observed; another refusal if kubeadm did not create the cluster.
pub(super) fn all(foreign: &Foreign<'_>) -> Result<Vec<Refusal>, Refusal> {
    let mut found = Vec::new();
    begun_by_us(foreign, &mut found)?;
    configuration(foreign, &mut found)?;
    api_version(foreign, &mut found);
    kubeadm_version(foreign, &mut found)?;
    certificates(foreign, &mut found)?;
    expiring(foreign, &mut found)?;
    blocked(foreign, &mut found)?;
    copies(foreign, &mut found)?;
    room_for_backup(foreign, &mut found)?;
    nodes(foreign, &mut found)?;
    proxy(foreign, &mut found)?;
    shared_address(foreign, &mut found);
    found.extend(too_old(&foreign.api.version));
    health_check(foreign, &mut found)?;
    unknowns(foreign, &mut found)?;
    pod_network(foreign, &mut found);
    Ok(found)
}

/// The obstacles with which a join cannot work, or would give the new node other settings than the cluster has.
///
/// # Errors
/// Like [`all`].
pub(super) fn of_joins(foreign: &Foreign<'_>) -> Result<Vec<Refusal>, Refusal> {
    let mut found = Vec::new();
    begun_by_us(foreign, &mut found)?;
    configuration(foreign, &mut found)?;
    api_version(foreign, &mut found);
    certificates(foreign, &mut found)?;
    blocked(foreign, &mut found)?;
    pod_network(foreign, &mut found);
    Ok(found)
}

fn configuration(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Refusal> {
    let adopted = foreign.adopted()?;
    let addresses = adopted.other_addresses(foreign.original.address);
    found.extend(
        adopted
            .obstacles()
            .into_iter()
            .chain(addresses)
            .map(of_configuration),
    );
    Ok(())
}

pub(super) fn of_configuration(one: Obstacle) -> Refusal {
    Refusal::NotConvertible {
        what: format!("kubeadm-config: {}", one.field),
        seen: one.seen,
        way: one.way,
        fixable: one.fixable,
    }
}

fn pod_network(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) {
    match foreign.intent.spec.network.cni {
        Cni::None => {}
        Cni::Flannel | Cni::Manifest { .. } => found.push(obstacle(
            "network.cni of the cluster file",
            "it names a pod network to install",
            "the cluster already has one: write `cni: none`",
        )),
    }
}

/// Refuses a cluster that already had several control-plane nodes. Several voters are only expected at the end of a conversion that Quorate started.
fn begun_by_us(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    if foreign.voters.len() > 1 && foreign.kept()?.is_none() {
        found.push(obstacle(
            "etcd",
            format!(
                "it has {} voters, and no conversion was started",
                foreign.voters.len()
            ),
            "the cluster already has several control-plane nodes: use `quorate apply`",
        ));
    }
    Ok(())
}

fn api_version(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) {
    let wanted = &foreign.intent.spec.kubernetes;
    let running = &foreign.api.version;
    if running != wanted {
        found.push(Refusal::Unchangeable {
            what: "the apiserver's version".into(),
            is: running.clone(),
            wanted: wanted.clone(),
        });
    }
}

fn kubeadm_version(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    let wanted = &foreign.intent.spec.kubernetes;
    match foreign.facts.conversion()?.kubeadm.get()? {
        None => found.push(obstacle(
            format!("kubeadm on {}", foreign.original.name),
            "it is not installed",
            format!("install kubeadm {wanted}: it issues the certificate"),
        )),
        Some(version) if minor(version) != minor(wanted) => found.push(obstacle(
            format!("kubeadm on {}", foreign.original.name),
            version.clone(),
            format!("install the version that the cluster runs, {wanted}"),
        )),
        Some(_) => {}
    }
    Ok(())
}

fn minor(version: &str) -> Option<&str> {
    let end = version.match_indices('.').nth(1).map(|(at, _)| at)?;
    version.get(..end)
}

fn certificates(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Refusal> {
    let pki = foreign.facts.pki.get()?;
    if pki.authority.is_none() {
        let missing: Vec<&str> = pki.missing.iter().map(String::as_str).collect();
        found.push(never(
            format!("certificate authorities on {}", foreign.original.name),
            format!("they lack {}", missing.join(", ")),
            "an external authority is not supported: new control-plane nodes could not be issued certificates",
        ));
    }
    let Some(server) = foreign.facts.manifests.get()?.get(API_SERVER) else {
        return Ok(());
    };
    let folder = foreign
        .adopted()?
        .certificate_folder()
        .unwrap_or_else(|| CERTIFICATES.into());
    for (flag, usual) in [
        ("tls-cert-file", format!("{folder}/apiserver.crt").as_str()),
        ("tls-private-key-file", &format!("{folder}/apiserver.key")),
        ("secure-port", "6443"),
    ] {
        if let Some(value) = unusual(server, flag, usual) {
            found.push(never(
                format!("kube-apiserver.yaml: --{flag}"),
                value,
                format!("only {usual} is supported"),
            ));
        }
    }
    let address = foreign.original.address.to_string();
    if let Some(other) = unusual(server, "advertise-address", &address) {
        found.push(obstacle(
            "kube-apiserver.yaml: --advertise-address",
            other,
            format!(
                "the cluster file says that {} is at {address}",
                foreign.original.name
            ),
        ));
    }
    Ok(())
}

fn unusual(manifest: &Manifest, flag: &str, usual: &str) -> Option<String> {
    let value = manifest.flag(flag)?;
    (value != usual).then(|| value.to_owned())
}

/// Refuses if the file and the cluster do not have the same nodes. A node that is missing in the file would keep using the old address, and no
/// message would report it.
fn nodes(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    let nodes = foreign.api.nodes.get()?;
    let spec = &foreign.intent.spec;
    for (name, node) in nodes {
        let known = spec
            .control_plane
            .get(name)
            .or_else(|| spec.workers.get(name));
        match known {
            None => found.push(obstacle(
                format!("node {name}"),
                "it is in the cluster, but not in the cluster file",
                "add it to the file, or delete the node if it is gone for good",
            )),
            Some(machine) if !node.addresses.contains(&machine.address) => {
                let address = machine.address;
                let internal: Vec<String> =
                    node.addresses.iter().map(ToString::to_string).collect();
                found.push(obstacle(
                    format!("node {name}"),
                    format!(
                        "its InternalIP is {}, the cluster file has {address}",
                        internal.join(", ")
                    ),
                    format!(
                        "if other nodes reach it at {address}, add --node-ip={address} to KUBELET_EXTRA_ARGS in /etc/default/kubelet there, and run `systemctl restart kubelet`; if not, correct the cluster file"
                    ),
                ));
            }
            Some(_) => {}
        }
    }
    if !nodes.contains_key(&foreign.original.name) {
        found.push(obstacle(
            format!("node {}", foreign.original.name),
            "there is no node of that name",
            "the cluster file has to use the node's name",
        ));
    }
    Ok(())
}

fn proxy(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    if foreign.has_kube_proxy()? && foreign.api.conversion()?.proxy.get()?.is_none() {
        found.push(never(
            "ConfigMap kube-system/kube-proxy",
            "there is none",
            "kube-proxy runs without kubeadm's ConfigMap, so Quorate cannot switch it to the endpoint",
        ));
    }
    Ok(())
}

/// Refuses a copy beside the manifest that it was made from, because it is unknown which of the two the kubelet runs.
fn copies(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    for (file, fault) in foreign.facts.manifest_faults.get()? {
        match fault {
            ManifestFault::CopyOf(pod) if STATIC_PODS.contains(&pod.as_str()) => {
                found.push(obstacle(
                    format!(
                        "/etc/kubernetes/manifests/{file} on {}",
                        foreign.original.name
                    ),
                    fault.to_string(),
                    format!("move it out of that folder; {pod} restarts if it ran from this file"),
                ))
            }
            ManifestFault::CopyOf(_) | ManifestFault::Unreadable(_) => {}
        }
    }
    Ok(())
}

/// Checks the free disk space. The conversion starts with an etcd snapshot on the only control-plane node, whose disk must not fill up.
fn room_for_backup(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    if foreign.kept()?.is_some() {
        return Ok(());
    }
    let node = &foreign.original.name;
    let Some(etcd) = foreign.seen.etcd_at(node)? else {
        return Ok(());
    };
    let machine = foreign.facts.machine.get()?;
    let (free, needed) = (
        machine.disk_free_bytes,
        // The snapshot that stays on the host, that of the archive, and its test restore.
        needed_for_snapshot(
            etcd.db_bytes.saturating_mul(3),
            foreign
                .facts
                .kubelet
                .get()?
                .clone()
                .unwrap_or_default()
                .eviction_bytes(machine.disk_bytes),
        ),
    );
    if free < needed {
        found.push(obstacle(
            format!("free space of /var/lib on {node}"),
            format!(
                "{} MiB are free, but {} MiB are needed to keep and verify a snapshot of etcd, whose database has {} MiB",
                free >> 20,
                needed >> 20,
                etcd.db_bytes >> 20
            ),
            "free some space there, or compact and defragment etcd first",
        ));
    }
    Ok(())
}

/// Refuses a shared address that kube-vip moves: two programs would compete for it.
fn shared_address(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) {
    if let Some((pod, address)) = foreign
        .seen
        .kube_vip()
        .zip(foreign.intent.spec.shared_address())
        && pod.address == address.to_string()
    {
        found.push(obstacle(
            "endpoint.balancer of the cluster file",
            format!("kube-vip already moves {address}"),
            "write `balancer: { kind: external }`, and new control-plane nodes get kube-vip",
        ));
    }
}

pub(super) fn too_old(running: &str) -> Option<Refusal> {
    (Version::parse(running)?.minor() < JOINS_SINCE).then(|| obstacle(format!("Kubernetes {running}"), format!("a conversion needs 1.{JOINS_SINCE} or later"),
            "name such a version in the cluster file, and run `quorate upgrade` first: for each minor version the API is down twice for about a minute, and each node is drained once"))
}

/// Health checks of a Network Load Balancer support at most TLS 1.2, so a target that refuses TLS 1.2 never becomes healthy.
fn health_check(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    if !matches!(foreign.intent.spec.balancer, BalancerSpec::Nlb { .. }) {
        return Ok(());
    }
    let manifests = foreign.facts.manifests.get()?;
    let server = manifests.get(API_SERVER);
    let least = server.and_then(|server| server.flag("tls-min-version"));
    if least == Some("VersionTLS13") {
        found.push(obstacle(
            "kube-apiserver.yaml: --tls-min-version",
            "VersionTLS13",
            "health checks of a Network Load Balancer do not speak TLS 1.3, so no target would turn healthy: set VersionTLS12 there and in \
             apiServer.extraArgs of the ConfigMap kube-system/kubeadm-config",
        ));
    }
    Ok(())
}

/// The pod networks that conversions were tested with, by the names of their DaemonSets.
const PROVEN_NETWORKS: [&str; 2] = ["kube-flannel-ds", CILIUM];

/// The only one that was tested in place of kube-proxy.
const CILIUM: &str = "cilium";

/// A certificate that is valid for fewer days than this may expire during the conversion.
pub(super) const DAYS_LEFT_MIN: i64 = 7;

/// Refuses what no conversion was tested with. It may work, so an operator who knows the cluster can accept it by name before the conversion starts.
fn unknowns(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    if foreign.kept()?.is_some() {
        return Ok(());
    }
    let mut unknowns = BTreeSet::new();
    let networks = foreign.api.conversion()?.networks.get()?;
    if networks.is_empty() {
        unknowns.insert("pod network: no DaemonSet that installs one was found".to_owned());
    }
    let is = |network: &str, name: &str| network.rsplit('/').next() == Some(name);
    if !foreign.has_kube_proxy()? && !networks.iter().any(|network| is(network, CILIUM)) {
        unknowns.insert(
            "kube-proxy: there is no such DaemonSet; check that its replacement does not use the old API address".to_owned(),
        );
    }
    for network in networks {
        if !PROVEN_NETWORKS.iter().any(|name| is(network, name)) {
            unknowns.insert(format!(
                "pod network {network}: only Flannel and Cilium were tested; check that it does not use the old API address by itself"
            ));
        }
    }
    unknowns.extend(existing::uncopied_kube_vip(foreign.seen));
    let workloads = foreign
        .api
        .workloads
        .get()?
        .keys()
        .filter(|name| name.contains(kube_vip::NAME) && !name.contains("cloud-provider"));
    unknowns.extend(workloads.map(|name| format!("{name}: Quorate only knows kube-vip as a static pod; check that this one runs on new control-plane nodes")));
    for (name, manifest) in foreign.facts.manifests.get()? {
        if !STATIC_PODS.contains(&name.as_str())
            && foreign
                .seen
                .kube_vip()
                .is_none_or(|pod| pod.image != manifest.image)
        {
            unknowns.insert(format!(
                "static pod {name} on {}: new control-plane nodes do not get it",
                foreign.original.name
            ));
        }
    }
    if unknowns.is_empty() {
        return Ok(());
    }
    let refusal = Refusal::Unproven {
        node: foreign.original.name.clone(),
        unknowns,
    };
    if !refusal.accepted(&foreign.intent.accepted) {
        found.push(refusal);
    }
    Ok(())
}

/// In clusters from before kubelets renewed their certificates, this file still has the first certificate. `kubeadm certs renew` does not change it.
pub(super) const ROTATED: &str = "let it name the certificate that the kubelet renews itself";

/// The manual procedure in Kubernetes' documentation. The command first checks that the certificate exists, because the kubelet would not start again
/// without it.
pub(super) const TO_ROTATED: &str = r"ls /var/lib/kubelet/pki/kubelet-client-current.pem && sed -i.old -E 's#client-(certificate|key)-data: .*#client-\1: /var/lib/kubelet/pki/kubelet-client-current.pem#' /etc/kubernetes/kubelet.conf && systemctl restart kubelet";

/// Refuses certificates of the control-plane node that expire during the conversion. The serving certificate does not matter, because the conversion
/// issues a new one.
fn expiring(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    for (file, days) in days_left(foreign)? {
        if days < DAYS_LEFT_MIN && file != "pki/apiserver.crt" {
            let way = if file == "kubelet.conf" {
                format!("{ROTATED}: as root there, `{TO_ROTATED}`")
            } else {
                "run `quorate certs renew` first".into()
            };
            found.push(obstacle(
                format!("{file} of {}", foreign.original.name),
                validity(days),
                way,
            ));
        }
    }
    Ok(())
}

/// The remaining validity as text: `it expires in 3 days`.
pub(super) fn validity(days: i64) -> String {
    match days {
        ..0 => "it has ended".into(),
        0 => "it ends today".into(),
        1 => "it expires in a day".into(),
        days => format!("it expires in {days} days"),
    }
}

/// Leaf certificates of the control-plane node, with the number of days that each is still valid, by the host's own clock.
pub(super) fn days_left(foreign: &Foreign<'_>) -> Result<Vec<(String, i64)>, Missing> {
    let now = (foreign.facts.machine.get()?.clock_ms / 1000) as i64;
    let certificates = &foreign.facts.pki.get()?.certificates;
    Ok(certificates
        .iter()
        .map(|(file, one)| (file.clone(), (one.not_after - now).div_euclid(86_400)))
        .collect())
}

/// Refuses if the network blocks connections that control-plane nodes need between each other.
fn blocked(foreign: &Foreign<'_>, found: &mut Vec<Refusal>) -> Result<(), Missing> {
    let spec = &foreign.intent.spec;
    for node in spec.control_plane.keys() {
        let Some(asked) = foreign.seen.host(node)?.conversion.get()?.as_deref() else {
            continue;
        };
        let mut ways: BTreeMap<(&NodeName, IpAddr, &str), Vec<String>> = BTreeMap::new();
        for (address, why) in asked.blocked.get()? {
            let control_plane_nodes = &spec.control_plane;
            let to = control_plane_nodes
                .iter()
                .find(|(_, machine)| machine.address == address.ip());
            // Connections between existing voters are judged by the quorum.
            let Some((to, _)) = to
                .filter(|(to, _)| !foreign.voters.contains(*to) || !foreign.voters.contains(node))
            else {
                continue;
            };
            let way = ways.entry((to, address.ip(), why)).or_default();
            way.push(address.port().to_string());
        }
        for ((to, address, why), ports) in ways {
            found.push(obstacle(
                format!("connection from {node} to {to}, port {}", ports.join(" and ")),
                why,
                if why == LARGE_PACKETS_LOST {
                    format!(
                        "etcd needs packets of full size: run `ping -M do -s 1472 {address}` on {node} with smaller sizes until it is answered, and set \
                         that size plus 28 as the MTU of both hosts' network interfaces"
                    )
                } else {
                    "control-plane nodes use it: open it in the firewall or the security group (docs/reference/ports.md lists all ports)".to_owned()
                },
            ));
        }
    }
    Ok(())
}
