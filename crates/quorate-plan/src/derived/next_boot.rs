//! What keeps a node from working now or after its next boot, and how it gets that back. Start at [`faults`].

use std::{collections::BTreeSet, fmt};

use super::peer_manifests::{Common, pod_at};
use crate::{
    Missing, NodeName, Observation, Quorum, Spec,
    control_plane::{
        certificates::{ETCD, FRONT_PROXY, KUBERNETES},
        encryption,
        pods::API_SERVER,
    },
    observation::{BrokenFile, FileFault, FileKind, HostFacts},
};

/// Something that a node needs and does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault<'a> {
    /// The file at this path cannot be used.
    File(&'a str, BrokenFile),
    /// This unit does not start at boot.
    Disabled(&'static str),
    /// This image has that damage.
    Image(&'a str, &'a str),
}

impl fmt::Display for Fault<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path, file) => write!(f, "{path} is {}", file.fault),
            Self::Disabled(unit) => write!(f, "{unit}.service does not start at boot"),
            Self::Image(image, damage) => write!(f, "image {image} is damaged: {damage}"),
        }
    }
}

/// How a node gets back what it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The host derives it from its CAs and the cluster's settings.
    Derived,
    /// The CA set or the encryption keys of another control-plane node.
    Peer,
    /// A new certificate for the kubelet.
    KubeletCredentials,
    /// The steps that prepare a host.
    Installation,
    /// The node has to join again.
    Rejoin,
    /// Only an operator has it.
    Operator,
}

/// Whether the host is a part of the cluster. A host that is still joining, or whose member or data is gone, is not.
pub(crate) fn has_joined(spec: &Spec, seen: &Observation, node: &NodeName) -> bool {
    let Ok(facts) = seen.host(node) else {
        return false;
    };
    if spec.workers.contains_key(node) {
        let nodes = seen
            .api()
            .ok()
            .flatten()
            .and_then(|api| api.nodes.get().ok());
        return nodes.is_some_and(|nodes| nodes.contains_key(node));
    }
    let Some(peer) = spec
        .peer(node)
        .filter(|_| spec.control_plane.contains_key(node))
    else {
        return matches!(facts.balancer.get(), Ok(Some(_)));
    };
    let Ok(data) = facts.etcd_data.get() else {
        return false;
    };
    let votes = match Quorum::of(seen) {
        Ok(Some(quorum)) => quorum
            .by_peer_url(&peer.peer_url())
            .is_some_and(|(_, member)| !member.learner),
        Ok(None) | Err(_) => true,
    };
    // A node of another tool has no marker before Quorate has changed it.
    let is_complete = data.marker.is_some() || matches!(facts.components.get(), Ok(None));
    votes && data.wal && is_complete
}

/// Everything that a node which has joined lacks.
///
/// # Errors
/// [`Missing`] if its files or units were not observed.
pub(crate) fn faults(facts: &HostFacts) -> Result<Vec<Fault<'_>>, Missing> {
    let files = facts.broken_files.get()?.iter();
    let files = files.map(|(path, file)| Fault::File(path, *file));
    let images = facts.damaged_images.iter();
    Ok(files
        .chain(images.map(|(image, damage)| Fault::Image(image, damage)))
        .chain(disabled_units(facts)?.into_iter().map(Fault::Disabled))
        .collect())
}

/// Why the node would not come back after a restart of its components, or after a reboot, as sentences.
pub(crate) fn obstacles(facts: &HostFacts, reboots: bool) -> Result<BTreeSet<String>, Missing> {
    let mut all: BTreeSet<String> = faults(facts)?.iter().map(ToString::to_string).collect();
    if has_expired_kubelet(facts) {
        all.insert("the kubelet's certificate has expired".to_owned());
    }
    all.extend(refused_swap(facts, reboots).map(str::to_owned));
    all.extend(lost_settings(facts).filter(|_| reboots).cloned());
    if reboots && lacks_runtime_at_boot(facts) {
        all.insert(Fault::Disabled("containerd").to_string());
    }
    Ok(all)
}

/// Why the kubelet of a node would refuse to start because of swap. `reboots`: swap that the next boot activates counts too.
pub(crate) fn refused_swap(facts: &HostFacts, reboots: bool) -> Option<&'static str> {
    let kubelet = facts.kubelet.get().ok()?.as_ref()?;
    if !is_node(facts) || !kubelet.refuses_swap() {
        None
    } else if facts.machine.get().ok()?.swap {
        Some("swap is in use, and the kubelet refuses to start with swap")
    } else {
        (reboots && facts.maintenance.get().ok()?.swap_at_boot)
            .then_some("the next boot activates swap, and the kubelet refuses to start with swap")
    }
}

/// The kernel settings that a node loses at its next boot, as sentences. Its owner may set them in a way that Quorate does not know.
pub(crate) fn lost_settings(facts: &HostFacts) -> impl Iterator<Item = &String> {
    // Quorate's own file is reported as lost, and restored.
    let is_known = is_node(facts) && !lacks(facts, FileKind::KernelSettings);
    let known = facts.maintenance.get().ok().filter(|_| is_known);
    known.into_iter().flat_map(|own| &own.lost_at_boot)
}

/// Whether a node of another tool runs on a containerd that systemd does not start at boot. Its owner may start it in another way.
pub(crate) fn lacks_runtime_at_boot(facts: &HostFacts) -> bool {
    let unit = facts
        .units
        .get()
        .ok()
        .and_then(|units| units.get("containerd"));
    is_node(facts) && !is_installed(facts) && unit.is_some_and(|unit| unit.active && !unit.enabled)
}

/// The units that the host needs and does not start at boot.
///
/// # Errors
/// [`Missing`] if they were not observed.
pub fn disabled_units(facts: &HostFacts) -> Result<Vec<&'static str>, Missing> {
    let units = facts.units.get()?;
    let needed = [
        // Other tools may start their container runtime in other ways.
        ("containerd", is_installed(facts)),
        ("kubelet", is_node(facts)),
        ("quorate-lb", matches!(facts.balancer.get(), Ok(Some(_)))),
        (
            "quorate-keepalived",
            facts.sharing.get().is_ok_and(|own| own.share.is_some()),
        ),
    ];
    let files = facts.broken_files.get()?;
    // A unit whose file is lost cannot be enabled. The step that installs it does both.
    let is_disabled = |name: &str| {
        units.get(name).is_some_and(|unit| !unit.enabled)
            && !files.contains_key(&format!("/etc/systemd/system/{name}.service"))
    };
    let disabled = needed
        .into_iter()
        .filter(|(name, needed)| *needed && is_disabled(name));
    Ok(disabled.map(|(name, _)| name).collect())
}

/// The units of a node that were stopped, unless by a restore. One that crashes was not: systemd keeps starting it.
pub fn stopped_units(facts: &HostFacts) -> Vec<&'static str> {
    let (Ok(units), Ok(false), true) = (facts.units.get(), facts.booting.get(), is_node(facts))
    else {
        return Vec::new();
    };
    if matches!(facts.restore.get(), Ok(Some(record)) if record.blocks_kubelet) {
        return Vec::new();
    }
    let needed = is_installed(facts)
        .then_some("containerd")
        .into_iter()
        .chain(["kubelet"]);
    needed
        .filter(|name| units.get(*name).is_some_and(|unit| !unit.kept_running()))
        .collect()
}

/// Whether Quorate has installed the components of the host.
fn is_installed(facts: &HostFacts) -> bool {
    matches!(facts.components.get(), Ok(Some(_)))
}

/// Whether the host has this cluster's ownership marker, under this name. Quorate restores nothing on other hosts.
pub(crate) fn is_own(spec: &Spec, node: &NodeName, facts: &HostFacts) -> bool {
    matches!(facts.mark.get(), Ok(Some(mark)) if mark.cluster == spec.name && mark.node == *node)
}

/// The keys of CAs that a control-plane node has lost, and that another one has. They are only needed to issue certificates. The owner of another
/// tool's cluster may keep them on one node on purpose.
pub(crate) fn lost_keys(spec: &Spec, seen: &Observation, facts: &HostFacts) -> Vec<String> {
    let (Ok(pki), Ok(data), Ok(broken)) = (
        facts.pki.get(),
        facts.etcd_data.get(),
        facts.broken_files.get(),
    ) else {
        return Vec::new();
    };
    if pki.authority.is_some()
        || !data.wal
        || !is_installed(facts)
        || authority(spec, seen).is_none()
    {
        return Vec::new();
    }
    // A host without any of the keys lists none as missing, like a worker.
    let keys = [KUBERNETES, ETCD, FRONT_PROXY].map(|ca| ca.key).into_iter();
    keys.filter(|key| pki.missing.is_empty() || pki.missing.contains(*key))
        .map(|key| format!("/etc/kubernetes/{key}"))
        .filter(|path| !broken.contains_key(path))
        .collect()
}

fn is_node(facts: &HostFacts) -> bool {
    facts
        .kubeconfigs
        .get()
        .is_ok_and(|files| files.contains_key("kubelet.conf"))
}

/// Whether the node has a broken file of this kind.
pub(crate) fn lacks(facts: &HostFacts, kind: FileKind) -> bool {
    facts
        .broken_files
        .get()
        .is_ok_and(|files| files.values().any(|file| file.kind == kind))
}

/// Whether the kubelet's certificate has expired, by the host's own clock. The kubelet cannot renew it then.
pub(crate) fn has_expired_kubelet(facts: &HostFacts) -> bool {
    kubelet_expires_within(facts, 0)
}

/// Whether it expires within the month in which `status` reports it.
pub(crate) fn has_expiring_kubelet(facts: &HostFacts) -> bool {
    kubelet_expires_within(facts, 31)
}

fn kubelet_expires_within(facts: &HostFacts, days: i64) -> bool {
    let (Ok(pki), Ok(now_s)) = (facts.pki.get(), super::cas::now_s(facts)) else {
        return false;
    };
    let certificate = pki.certificates.get("kubelet.conf");
    certificate.is_some_and(|one| one.not_after <= now_s + days * 86_400)
}

/// Whether this control-plane node has the key of the CA that issues the certificates of kubelets.
pub(crate) fn can_sign(facts: &HostFacts) -> bool {
    facts
        .pki
        .get()
        .is_ok_and(|pki| pki.cluster_ca.is_some() && !pki.missing.contains(KUBERNETES.key))
}

/// The first control-plane node of the cluster that has the complete CA set.
pub(crate) fn authority<'a>(spec: &'a Spec, seen: &Observation) -> Option<&'a NodeName> {
    let has_it = |node: &NodeName| {
        seen.host(node)
            .and_then(|facts| facts.pki.get())
            .is_ok_and(|pki| pki.authority.is_some())
    };
    spec.control_plane
        .keys()
        .find(|node| has_it(node) && has_joined(spec, seen, node))
}

impl Fault<'_> {
    /// Where `node` gets it back from.
    pub(crate) fn source(self, spec: &Spec, seen: &Observation, node: &NodeName) -> Source {
        let Some(facts) = seen
            .host(node)
            .ok()
            .filter(|facts| is_own(spec, node, facts))
        else {
            return Source::Operator;
        };
        let (path, BrokenFile { fault, kind }) = match self {
            Self::File(path, file) => (path, file),
            Self::Disabled(_) => return Source::Derived,
            Self::Image(..) => return Source::Installation,
        };
        let is_worker = spec.workers.contains_key(node);
        let has_authority = || authority(spec, seen).is_some();
        let has_api_server = |other| {
            seen.host(other)
                .and_then(|facts| facts.manifests.get())
                .is_ok_and(|pods| pods.contains_key(API_SERVER))
        };
        match kind {
            FileKind::Component | FileKind::KernelSettings => Source::Installation,
            FileKind::Guard => Source::Derived,
            // An operator may have mistyped a change, or another tool has written the file. A new one would discard their settings.
            FileKind::Manifest | FileKind::EtcdManifest | FileKind::KubeletSettings
                if fault == FileFault::Invalid || !is_installed(facts) =>
            {
                Source::Operator
            }
            // Only this manifest shows whether Secrets are encrypted.
            FileKind::Manifest
                if path.ends_with("kube-apiserver.yaml")
                    && !spec.control_plane.keys().any(has_api_server) =>
            {
                Source::Operator
            }
            FileKind::Manifest
                if pod_at(path)
                    .and_then(|pod| Common::of(spec, seen, node, pod))
                    .is_some_and(|common| common.has_secret()) =>
            {
                Source::Operator
            }
            FileKind::Manifest | FileKind::KubeletSettings => Source::Derived,
            // kubelet.conf has a copy of the CA's certificate.
            FileKind::Authority if is_worker && !lacks(facts, FileKind::KubeletCredentials) => {
                Source::Derived
            }
            FileKind::Authority | FileKind::KubeletCredentials
                if is_worker && lacks(facts, FileKind::Authority) =>
            {
                Source::Rejoin
            }
            // Only the lost file had the version of etcd that wrote the data.
            FileKind::EtcdManifest
                if spec.control_plane.len() > 1 && matches!(Quorum::of(seen), Ok(Some(_))) =>
            {
                Source::Rejoin
            }
            FileKind::Authority if has_authority() => Source::Peer,
            FileKind::Other
                if encryption::is_managed(path)
                    && fault != FileFault::Invalid
                    && super::encryption::source(seen, spec.control_plane.keys()).is_some() =>
            {
                Source::Peer
            }
            // The names for another tool's certificates are in the cluster.
            FileKind::Issued if has_authority() && (is_installed(facts) || seen.api().is_ok()) => {
                Source::Derived
            }
            FileKind::KubeletCredentials if has_authority() => Source::KubeletCredentials,
            FileKind::EtcdManifest
            | FileKind::Authority
            | FileKind::Issued
            | FileKind::KubeletCredentials
            | FileKind::Other => Source::Operator,
        }
    }
}
