//! What the manifests of a component have in common on the other control-plane nodes. A restored manifest takes that over. Start at [`Common::of`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    NodeName, Observation, Spec,
    control_plane::{
        inheritance::{self, Origin},
        manifest::{Container, Manifest, Mount},
    },
    primitives::secrets,
};

/// The values of each flag, by its name without dashes.
type Flags = BTreeMap<String, Vec<String>>;

/// The settings that all other nodes agree on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Common {
    /// Flags with the same values on all of them. Their own addresses are replaced by that of this node.
    pub flags: Flags,
    /// The names of their other flags. A flag that is in neither list is on none of them.
    pub differing: BTreeSet<String>,
    /// Mounts beyond kubeadm's own.
    pub mounts: BTreeSet<Mount>,
    /// Variables and resources.
    #[serde(default, skip_serializing_if = "Container::is_empty")]
    pub container: Container,
}

impl Common {
    /// `None`: no other control-plane node is known to have that pod.
    pub fn of(spec: &Spec, seen: &Observation, node: &NodeName, pod: &str) -> Option<Self> {
        let own = spec.peer(node)?.address;
        let others = spec.control_plane.keys().filter(|other| *other != node);
        let peers: Vec<&Manifest> = others
            .filter_map(|other| seen.host(other).ok()?.manifests.get().ok()?.get(pod))
            .collect();
        let mut mounts = peers.first()?.added_mounts.clone();
        mounts.retain(|mount| peers.iter().all(|peer| peer.added_mounts.contains(mount)));
        let mut container = peers.first()?.container.clone();
        for Container {
            variables,
            resources,
        } in peers.iter().map(|peer| &peer.container)
        {
            container
                .variables
                .retain(|name, value| variables.get(name) == Some(value));
            container
                .resources
                .retain(|name, value| resources.get(name) == Some(value));
        }
        let all: Vec<Flags> = peers.into_iter().map(flags).collect();
        let (mut flags, mut differing) = (Flags::new(), BTreeSet::new());
        for name in all.iter().flat_map(Flags::keys) {
            let mut values: BTreeSet<Option<Vec<String>>> =
                all.iter().map(|one| one.get(name).cloned()).collect();
            let origin = inheritance::origin(pod, name);
            if origin == Some(Origin::Address) && (values.len() > 1 || all.len() == 1) {
                let at_home = |list: Vec<String>| {
                    list.iter()
                        .map(|value| inheritance::at_home(value, own))
                        .collect()
                };
                values = values.into_iter().map(|list| list.map(at_home)).collect();
            }
            match values.pop_first().flatten() {
                Some(list) if values.is_empty() && origin != Some(Origin::Node) => {
                    flags.insert(name.clone(), list);
                }
                Some(_) | None => {
                    differing.insert(name.clone());
                }
            }
        }
        Some(Self {
            flags,
            differing,
            mounts,
            container,
        })
    }

    /// Whether a flag or a variable may have a secret, which does not leave its host.
    pub fn has_secret(&self) -> bool {
        self.flags
            .values()
            .flatten()
            .chain(self.container.variables.values())
            .any(|value| secrets::is_hidden(value))
    }

    /// Whether any of the other nodes has this flag.
    pub fn knows(&self, name: &str) -> bool {
        self.flags.contains_key(name) || self.differing.contains(name)
    }
}

/// The name of the pod whose manifest has this path.
pub fn pod_at(path: &str) -> Option<&str> {
    path.strip_prefix("/etc/kubernetes/manifests/")?
        .strip_suffix(".yaml")
}

fn flags(manifest: &Manifest) -> Flags {
    let mut found = Flags::new();
    for flag in &manifest.flags {
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        let values = found.entry(name.trim_start_matches('-').to_owned());
        values.or_default().push(value.to_owned());
    }
    found
}
