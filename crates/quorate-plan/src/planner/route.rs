//! The steps from the running version of Kubernetes to that of the cluster file. Each is an operation of its own, and the route is found again after it.
//! Start at [`find`].

use std::collections::BTreeSet;

use quorate_base::releases::{NEEDS_CONTAINERD_2_SINCE, POD_NETWORKS, REFUSES_CGROUP_V1_SINCE};

use super::{existing, other_runtime, preflight, upgrade_etcd};
use crate::{
    Goal, Intent, Missing, NodeName, Observation, Refusal,
    observation::{Cgroup, Compatibility},
    primitives::{
        image::{self, Image},
        version::Version,
    },
    spec::Cni,
};

/// One operation of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leg {
    /// Only etcd gets this image.
    Etcd(String),
    /// The cluster gets a version of Kubernetes.
    Kubernetes {
        /// The version.
        version: Version,
        /// The etcd that comes with it. `None`: etcd stays.
        etcd: Option<Version>,
        /// The nodes that get containerd 2.
        containerd: BTreeSet<NodeName>,
    },
}

/// What is left of an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The operations, in order. The last one has the version of the file.
    pub legs: Vec<Leg>,
    /// Why the first one must not begin.
    pub refused: Vec<Refusal>,
    /// The index of the first one that the pod network holds back.
    pub stop: Option<(usize, Refusal)>,
}

/// A version of Kubernetes whose components are at hand.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// The version.
    pub version: Version,
    /// Their etcd.
    pub etcd: Option<Version>,
}

/// The version of an upgrade that has begun, or has only to clean up.
pub fn unfinished(intent: &Intent, seen: &Observation) -> Option<Version> {
    let running = existing::version(&intent.spec, seen);
    let is_left = |node| {
        let facts = seen.host(node).ok()?;
        let claim = facts
            .fencing
            .get()
            .ok()?
            .claim
            .as_ref()
            .filter(|claim| matches!(claim.intent.goal, Goal::Upgrade { .. }));
        let version = facts
            .upgrade()
            .ok()?
            .map(|record| &record.version)
            .or(claim.map(|claim| &claim.intent.spec.kubernetes))?;
        Version::parse(version).filter(|version| Some(*version) == running)
    };
    seen.upgrading_to(&intent.spec)
        .and_then(Version::parse)
        .or_else(|| seen.hosts.keys().find_map(is_left))
}

/// The route through these releases, which are sorted. `seen` is an observation for [`Goal::PlanUpgrade`].
pub fn find(intent: &Intent, seen: &Observation, releases: &[Release]) -> Route {
    let (spec, mut route) = (&intent.spec, Route::default());
    let (running, continues) = (
        existing::version(spec, seen),
        unfinished(intent, seen).is_some(),
    );
    let api = seen.api().ok().flatten();
    let config = api.and_then(|api| api.kubeadm.get().ok()?.as_ref()?.adopted.as_deref());
    // kubeadm's defaults say nothing about images with other tags.
    let keeps_etcd = config
        .and_then(|config| config.text(&["etcd", "local", "imageTag"]))
        .is_some_and(|tag| !image::is_kubeadms_etcd_tag(&tag));
    let known = api.and_then(|api| api.compatibility.as_ref()?.get().ok());
    let mut old_containerd = known
        .map(|known| known.old_containerd.clone())
        .unwrap_or_default();
    let mut etcd = seen
        .etcd
        .values()
        .filter_map(|view| Version::parse(&view.get().ok()?.as_ref()?.version))
        .min();
    let begun = upgrade_etcd::begun(seen).filter(|_| !continues);
    if let Some(image) = begun {
        route.legs.push(Leg::Etcd(image.clone()));
        etcd = Version::of_image(image);
    }
    for &Release { version, etcd: own } in releases {
        let new = if config.is_some() {
            version.default_etcd()
        } else {
            own
        }
        .filter(|new| !keeps_etcd && Some(*new) > etcd);
        let is_new = running.is_some_and(|running| running < version)
            && !(continues && route.legs.is_empty());
        if is_new && route.stop.is_none() && running.map(Version::minor) < Some(version.minor()) {
            route.stop = known
                .and_then(|known| pod_network(intent, known, version))
                .map(|refusal| (route.legs.len(), refusal));
        }
        if let Some((old, new)) = etcd.zip(new)
            && is_new
            && old.blocks_etcd(new).is_some()
            && old.required_etcd_patch() > Some(old)
        {
            // Members may already run a later release than the required one.
            let wanted = old.required_etcd_patch().filter(|_| !route.legs.is_empty());
            route
                .legs
                .extend(upgrade_etcd::image(spec, seen, wanted).map(Leg::Etcd));
        }
        etcd = etcd.max(new);
        let containerd = if version.minor() >= NEEDS_CONTAINERD_2_SINCE {
            std::mem::take(&mut old_containerd)
        } else {
            BTreeSet::new()
        };
        route.legs.push(Leg::Kubernetes {
            version,
            etcd: new,
            containerd,
        });
    }
    // What has begun has to end, whatever may come later.
    if let Some(target) = releases.last()
        && !continues
        && begun.is_none()
        && api.is_some()
        && running.map(Version::minor) < Some(target.version.minor())
    {
        // The hosts check a single step themselves, and report more.
        if (route.legs.len() > 1
            || api.is_some_and(|api| api.compatibility.is_some()) != known.is_some())
            && let Err(missing) = obstacles(intent, seen, target.version, &mut route.refused)
        {
            route.refused.push(missing.into());
        }
        route.refused.extend(
            route
                .stop
                .take_if(|(index, _)| *index == 0)
                .map(|(_, refusal)| refusal),
        );
        route
            .refused
            .retain(|refusal| !refusal.accepted(&intent.accepted));
    }
    route
}

/// What would stop a later step. API servers forget the use of an API when the first step restarts them.
fn obstacles(
    intent: &Intent,
    seen: &Observation,
    target: Version,
    found: &mut Vec<Refusal>,
) -> Result<(), Missing> {
    let spec = &intent.spec;
    for node in spec.control_plane.keys().chain(spec.workers.keys()) {
        let machine = seen.host(node)?.machine.get()?;
        found.extend(other_runtime::refusal(seen, node));
        if machine.cgroup == Cgroup::V1
            && target.minor() >= REFUSES_CGROUP_V1_SINCE
            && seen
                .system(node)
                .is_some_and(|system| !system.allows_cgroup_v1)
        {
            found.push(Refusal::UpgradeBlocked { node: node.clone(), reason: format!("the kubelet of 1.{REFUSES_CGROUP_V1_SINCE} refuses cgroup v1: switch to v2, or set `failCgroupV1: false` in /var/lib/kubelet/config.yaml and in the ConfigMap kube-system/kubelet-config") });
        }
        let mut risks = match seen
            .api_at(node)?
            .and_then(|api| api.compatibility.as_ref())
        {
            Some(known) => Compatibility::removed(&known.get()?.deprecated_apis, target),
            None => Vec::new(),
        };
        let losses = seen
            .system(node)
            .and_then(|it| it.containerd_losses.as_ref());
        if let Some(losses) = losses.filter(|_| target.minor() >= NEEDS_CONTAINERD_2_SINCE) {
            risks.extend(losses.possible.iter().cloned());
            found.extend(
                (!losses.certain.is_empty()).then(|| Refusal::UpgradeBlocked {
                    node: node.clone(),
                    reason: losses.certain.join("; "),
                }),
            );
        }
        if preflight::is_too_old(&machine.kernel) {
            risks.push(format!(
                "current versions of Kubernetes do not support Linux {}",
                machine.kernel
            ));
        }
        if !risks.is_empty() {
            found.push(Refusal::UpgradeRisk {
                node: node.clone(),
                risk: risks.join("; "),
            });
        }
    }
    Ok(())
}

fn pod_network(intent: &Intent, known: &Compatibility, version: Version) -> Option<Refusal> {
    let images = &known.network_images;
    // Beside a known network, other images are plugins such as Multus.
    let (newest, network) = match images
        .iter()
        .filter_map(|image| Some((newest_tested(image)?, image.clone())))
        .min()
    {
        Some(found) => found,
        None if images.is_empty() => (0, "no DaemonSet installs it".to_owned()),
        None => (0, Vec::from_iter(images.clone()).join(", ")),
    };
    let refusal = Refusal::PodNetworkUntested {
        node: intent.spec.control_plane.keys().next()?.clone(),
        network,
        version: format!("1.{}", version.minor()),
    };
    (intent.spec.network.cni != Cni::Flannel
        && newest < version.minor()
        && !refusal.accepted(&intent.accepted))
    .then_some(refusal)
}

/// The newest minor version of Kubernetes for an image. `None`: it is of no known pod network.
fn newest_tested(reference: &str) -> Option<u32> {
    let Image {
        repository, name, ..
    } = Image::of(reference);
    // Mirrors flatten paths.
    let path = format!("/{repository}/{name}").replace('-', "/");
    let (_, releases) = POD_NETWORKS
        .iter()
        .find(|(end, _)| path.ends_with(&format!("/{end}")))?;
    let own = image::minor_version(reference).unwrap_or_default();
    Some(
        releases
            .iter()
            .rfind(|(release, _)| *release <= own)
            .map_or(0, |(_, minor)| *minor),
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn pod_networks_are_known_in_any_registry() {
        for (image, minor) in [
            ("docker.io/calico/node:v3.28.1", Some(30)),
            ("rancher/mirrored-calico-node:v3.31.0", Some(34)),
            ("calico/node:v3.25.0", Some(0)),
            ("quay.io/cilium/cilium:v1.18.3@sha256:12", Some(33)),
            ("quay.io/cilium/cilium@sha256:12", Some(0)),
            ("quay.io/cilium/cilium-envoy:v1.34.4", None),
            ("example.org/node:v3.31.0", None),
        ] {
            assert_eq!(super::newest_tested(image), minor, "{image}");
        }
    }
}
