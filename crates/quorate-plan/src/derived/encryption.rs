//! How a cluster encrypts objects at rest, from the configurations of its API servers. Start at [`State::of`].

use std::collections::BTreeMap;

use crate::{
    Goal, Intent, Missing, NodeName, Observation, Spec,
    control_plane::{
        adopted::CERTIFICATES,
        encryption::{Encryption, FILE, Pass, own_key},
        pods::API_SERVER,
    },
    observation::{HostFacts, Manifest},
};

/// The encryption of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// No API server has a configuration.
    Off,
    /// All objects are encrypted with Quorate's key of this name.
    On(String),
    /// The change to this key has begun.
    Unfinished(String),
    /// The cluster's owner has written the configuration.
    Owner,
    /// The configuration uses a key management service.
    Kms,
    /// An API server cannot read what another one stores.
    Differs {
        /// Its host.
        node: NodeName,
        /// The other host.
        writer: NodeName,
        /// The objects and their key.
        what: String,
    },
}

/// The manifest of a host's API server. `None`: it has none, or was not observed.
pub(crate) fn api_server<'a>(seen: &'a Observation, node: &NodeName) -> Option<&'a Manifest> {
    seen.host(node).ok()?.manifests.get().ok()?.get(API_SERVER)
}

/// The configurations of the API servers that were observed.
///
/// # Errors
/// If one of them names a file that is missing or invalid.
pub fn of_nodes<'a>(
    spec: &'a Spec,
    seen: &Observation,
) -> Result<BTreeMap<&'a NodeName, Encryption>, Missing> {
    let of = |node| {
        let own = api_server(seen, node)?.encryption_at_rest();
        let unread = || {
            Missing::unreadable(
                format!("host {node}"),
                "its encryption configuration is missing or invalid",
            )
        };
        Some(own.map(|own| (node, own)).ok_or_else(unread))
    };
    spec.control_plane.keys().filter_map(of).collect()
}

impl State {
    /// Judges by the API servers that were observed.
    ///
    /// # Errors
    /// If there is none, or as [`of_nodes`].
    pub fn of(spec: &Spec, seen: &Observation) -> Result<Self, Missing> {
        let all = of_nodes(spec, seen)?;
        if all.is_empty() {
            return Err(Missing::not_looked("the manifest of an API server"));
        }
        for (&node, own) in &all {
            for (&writer, other) in &all {
                if let Some(what) = own.cannot_read(other) {
                    let (node, writer) = (node.clone(), writer.clone());
                    return Ok(Self::Differs { node, writer, what });
                }
            }
        }
        if all.values().any(Encryption::has_kms) {
            return Ok(Self::Kms);
        }
        let recorded = all.keys().filter_map(|node| {
            let maintenance = seen.host(node).ok()?.maintenance.get().ok()?;
            Some(&maintenance.key_change.as_ref()?.key)
        });
        if let Some(key) = recorded.max() {
            return Ok(Self::Unfinished(key.clone()));
        }
        // The nodes with the record may have been replaced. The passes are safe towards any key.
        let managed = || all.values().filter(|own| own.is_managed());
        let readers = managed().flat_map(Encryption::all_keys).filter_map(own_key);
        let writer = managed().filter_map(Encryption::own_writer).max();
        Ok(match writer.or_else(|| readers.max()) {
            Some(key) if all.values().all(|own| own.pass(key) == Some(Pass::Only)) => {
                Self::On(key.to_owned())
            }
            Some(key) => Self::Unfinished(key.to_owned()),
            None if all.values().all(|own| own.file.is_empty()) => Self::Off,
            None => Self::Owner,
        })
    }
}

/// The configuration in the manifest of a host's API server. `None`: there is no API server, or its file is unusable.
pub(crate) fn configured(facts: &HostFacts) -> Result<Option<Encryption>, Missing> {
    let manifest = facts.manifests.get()?.get(API_SERVER);
    Ok(manifest.and_then(Manifest::encryption_at_rest))
}

/// Whether the running API server of a host is known to have completed a pass. Its file only reaches a pass after it has completed the one before.
pub(crate) fn has_completed(facts: &HostFacts, key: &str, pass: Pass) -> Result<bool, Missing> {
    let in_file = configured(facts)?.and_then(|own| own.pass(key));
    let is_loaded = !(facts.maintenance.get()?.unloaded.readers).contains(API_SERVER);
    Ok(in_file > Some(pass) || (in_file == Some(pass) && is_loaded))
}

/// The path of Quorate's configuration, if the API servers that this operation creates get one.
pub(crate) fn managed_path(intent: &Intent, seen: &Observation) -> Option<String> {
    let nodes = intent.spec.control_plane.keys();
    let nodes = nodes.chain(intent.removed_from_spec.keys());
    let running: Vec<&Manifest> = nodes.filter_map(|node| api_server(seen, node)).collect();
    let saved = match &intent.goal {
        Goal::Restore { backup, .. } => backup.manifests.get(API_SERVER),
        _ => None,
    };
    let mut known = running.iter().copied().chain(saved);
    let is_new = intent.goal == Goal::Converge && running.is_empty();
    match known.find_map(Manifest::managed_encryption) {
        Some(path) => Some(path.to_owned()),
        None => (is_new && intent.spec.settings.encrypts).then(|| format!("{CERTIFICATES}/{FILE}")),
    }
}

/// The first of these nodes whose API server has Quorate's configuration.
pub(crate) fn source<'a>(
    seen: &Observation,
    nodes: impl IntoIterator<Item = &'a NodeName>,
) -> Option<&'a NodeName> {
    nodes.into_iter().find(|node| {
        let own = api_server(seen, node).and_then(Manifest::encryption_at_rest);
        own.is_some_and(|own| own.is_managed())
    })
}

/// Whether a restore gives a host with the configuration `own` the keys of the backup. It leaves those of the cluster's owner alone.
pub fn merges(own: &Encryption, saved: &Encryption) -> bool {
    (own.is_managed() || saved.is_managed()) && !own.has_kms() && !saved.has_kms()
}
