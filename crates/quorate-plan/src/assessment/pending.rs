//! Differences from the cluster file that `apply` leaves to other commands, because they restart something. Start at [`all`].

use std::{collections::BTreeSet, fmt};

use crate::{
    Goal, HostState, Missing, NodeName, Observation, Spec,
    control_plane::{pods::API_SERVER, settings::proxy::ProxyMode},
    derived::encryption::State,
    primitives::version::Version,
    spec::Cni,
    state,
};

/// A change that `upgrade` or `tune` would make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pending {
    /// A later version of Kubernetes.
    Version {
        /// The version of the cluster.
        running: Version,
        /// The version in the file.
        wanted: Version,
    },
    /// Arguments and files of components.
    Settings {
        /// What differs.
        parts: BTreeSet<String>,
        /// Where it differs.
        nodes: Vec<NodeName>,
    },
    /// The timers of etcd and of leader elections.
    Timers,
    /// The addresses that Flannel is bound to.
    FlannelAddresses,
    /// kube-proxy's mode in the file.
    ProxyMode(ProxyMode),
    /// Encryption at rest, which the file turns on.
    Encryption,
    /// The rest of a change of the encryption key.
    KeyChange,
}

impl Pending {
    /// The difference, without its command.
    pub fn what(&self) -> String {
        match self {
            Self::Version { running, wanted } => {
                format!("the cluster file has Kubernetes {wanted} instead of {running}")
            }
            Self::Settings { parts, nodes } => {
                let nodes = match nodes.len() {
                    ..=7 => Vec::from_iter(nodes.iter().map(NodeName::as_str)).join(", "),
                    count => format!("{count} nodes"),
                };
                let parts = Vec::from_iter(parts.iter().map(String::as_str)).join(", ");
                format!("the cluster file has other settings for {parts} on {nodes}")
            }
            Self::Encryption => "the cluster file asks for encrypted Secrets".to_owned(),
            Self::KeyChange => "the change of the encryption key is unfinished".to_owned(),
            Self::ProxyMode(mode) => format!("the cluster file has the mode {mode} for kube-proxy"),
            Self::Timers => "the cluster file asks for other timers".to_owned(),
            Self::FlannelAddresses => {
                "Flannel is not bound to the addresses of the cluster file".to_owned()
            }
        }
    }
}

impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let next = match self {
            Self::Version { .. } => "`quorate upgrade` installs it",
            Self::Settings { .. } | Self::Timers => "`quorate tune` applies them",
            Self::ProxyMode(_) => "`quorate tune` applies it",
            Self::Encryption => "`quorate tune` encrypts them",
            Self::KeyChange => "`quorate encryption rotate` finishes it",
            Self::FlannelAddresses => "`quorate tune` restarts it with them",
        };
        write!(f, "{}: {next}", self.what())
    }
}

/// Every pending change.
pub fn all(spec: &Spec, seen: &Observation) -> Vec<Pending> {
    version(spec, seen)
        .into_iter()
        .chain(of_tune(spec, seen))
        .collect()
}

/// What `tune` would change.
pub fn of_tune(spec: &Spec, seen: &Observation) -> Vec<Pending> {
    let timers = timers(spec, seen).ok().flatten();
    [
        settings(spec, seen),
        timers,
        flannel(spec, seen),
        proxy_mode(spec, seen),
        encryption(spec, seen),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Whether `tune` would turn encryption on, or finish the change of its key.
pub fn encryption(spec: &Spec, seen: &Observation) -> Option<Pending> {
    match State::of(spec, seen).ok()? {
        State::Off if spec.settings.encrypts => Some(Pending::Encryption),
        State::Unfinished(_) => Some(Pending::KeyChange),
        State::Off | State::On(_) | State::Owner | State::Kms | State::Differs { .. } => None,
    }
}

/// Whether kube-proxy's configuration or one of its pods has another mode than the file.
fn proxy_mode(spec: &Spec, seen: &Observation) -> Option<Pending> {
    let wanted = spec.settings.proxy_mode?;
    let stored = seen.api().ok()??.proxy_mode.get().ok()?;
    let running = spec.nodes().filter_map(|node| {
        seen.host(node)
            .ok()?
            .maintenance
            .get()
            .ok()?
            .proxy_mode
            .as_ref()
    });
    let differs = stored
        .iter()
        .chain(running)
        .any(|mode| mode != wanted.name());
    differs.then_some(Pending::ProxyMode(wanted))
}

/// Whether `tune` would correct Flannel's addresses.
pub fn flannel(spec: &Spec, seen: &Observation) -> Option<Pending> {
    let (node, wanted) = (
        spec.control_plane.keys().next()?,
        HostState::from(state::FlannelAddresses {}),
    );
    let differs = spec.network.cni == Cni::Flannel
        && matches!(seen.api(), Ok(Some(_)))
        && wanted
            .differences(node, seen)
            .is_ok_and(|found| !found.is_empty());
    differs.then_some(Pending::FlannelAddresses)
}

/// What `upgrade` would change.
pub fn version(spec: &Spec, seen: &Observation) -> Option<Pending> {
    let running = &seen.api().ok()??.kubeadm.get().ok()?.as_ref()?.kubernetes;
    let (running, wanted) = (Version::parse(running)?, Version::parse(&spec.kubernetes)?);
    (running < wanted).then_some(Pending::Version { running, wanted })
}

/// Whether `tune` would change timers.
///
/// # Errors
/// If they depend on a measurement that is missing.
pub fn timers(spec: &Spec, seen: &Observation) -> Result<Option<Pending>, Missing> {
    let Goal::Tune { flags } = Goal::tune(spec, seen)? else {
        return Ok(None);
    };
    let manifests = spec
        .control_plane
        .keys()
        .filter_map(|node| seen.host(node).ok()?.manifests.get().ok());
    let differ = manifests
        .flatten()
        .any(|(pod, manifest)| !flags.hold_for(pod, manifest));
    Ok(differ.then_some(Pending::Timers))
}

/// The arguments and files that `tune` would change. Nodes that are not in the cluster or were not observed are left out.
pub fn settings(spec: &Spec, seen: &Observation) -> Option<Pending> {
    let (mut parts, mut nodes) = (BTreeSet::new(), Vec::new());
    for tuned in state::Tuned::all(spec, &Default::default()) {
        let Ok(facts) = seen.host(&tuned.node.name) else {
            continue;
        };
        let is_node = match spec.control_plane.contains_key(&tuned.node.name) {
            true => {
                matches!(facts.manifests.get(), Ok(pods) if pods.contains_key(API_SERVER))
            }
            false => {
                matches!(facts.kubeconfigs.get(), Ok(files) if files.contains_key("kubelet.conf"))
            }
        };
        let differing = tuned.differing(facts).unwrap_or_default();
        if is_node && !differing.is_empty() {
            parts.extend(differing.iter().map(ToString::to_string));
            nodes.push(tuned.node.name.clone());
        }
    }
    (!nodes.is_empty()).then_some(Pending::Settings { parts, nodes })
}
