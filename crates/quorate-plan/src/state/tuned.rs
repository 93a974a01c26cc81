//! The components of a node run with given timers, arguments and files.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    Missing, NodeName, Observation, Spec,
    control_plane::{
        inheritance::KUBELET,
        pods::{API_SERVER, SCHEDULER},
        settings::Settings,
        timers::TimerFlags,
    },
    kubeadm::Peer,
    observation::HostFacts,
};

/// The components have these flags and settings, and were restarted with them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tuned {
    /// This host.
    pub node: Peer,
    /// The flags of the timers.
    pub flags: TimerFlags,
    /// Whether an etcd member on it votes together with others.
    pub votes: bool,
    /// All that Quorate gives to these components. Others stay as they are.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// Names that the API server's certificate has, among others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub sans: BTreeSet<String>,
}

impl Tuned {
    /// The wanted state of each control-plane node, then of each worker if the file has settings for them.
    pub fn all(spec: &Spec, flags: &TimerFlags) -> impl Iterator<Item = Self> + use<> {
        let wanted = &spec.settings;
        let mut all = Vec::from_iter(spec.peers().into_iter().map(|node| Self {
            node,
            flags: flags.clone(),
            votes: spec.control_plane.len() > 1,
            settings: wanted.components.clone(),
            sans: wanted.sans.clone(),
        }));
        let settings = wanted.components.of_workers();
        let workers = spec.workers.keys().filter(|_| !settings.is_empty());
        all.extend(workers.filter_map(|node| spec.peer(node)).map(|node| Self {
            node,
            flags: TimerFlags::default(),
            votes: false,
            settings: settings.clone(),
            sans: BTreeSet::new(),
        }));
        all.into_iter()
    }

    /// The components that lack their settings on a host, and `certSANs` if its certificate lacks a name.
    ///
    /// # Errors
    /// If that was not observed.
    pub fn differing(&self, facts: &HostFacts) -> Result<Vec<String>, Missing> {
        let (applied, manifests) = (&facts.maintenance.get()?.settings, facts.manifests.get()?);
        let components = self.settings.differing(applied, manifests);
        let mut found: Vec<String> = components.map(str::to_owned).collect();
        if facts.maintenance.get()?.lacks_kubelet_field
            && self.settings.0.contains_key(KUBELET)
            && !found.iter().any(|name| name == KUBELET)
        {
            found.push(KUBELET.to_owned());
        }
        if !self.sans.is_empty() {
            let certificate = facts.pki.get()?.certificates.get("pki/apiserver.crt");
            if !certificate.is_some_and(|own| own.sans.is_superset(&self.sans)) {
                found.push("certSANs".to_owned());
            }
        }
        Ok(found)
    }
}

impl EndState for Tuned {
    fn sentence(&self) -> String {
        if let Some((name, value)) = self.flags.of(API_SERVER).next() {
            return format!("the API server runs with --{name}={value}");
        }
        let flags = ["etcd", SCHEDULER]
            .into_iter()
            .flat_map(|pod| self.flags.of(pod));
        let timers = flags.fold("timers are".to_owned(), |text, (name, value)| {
            format!("{text} --{name}={value}")
        });
        let components = self.settings.0.keys().map(String::as_str);
        let names = (!self.sans.is_empty()).then_some("certSANs");
        let parts = Vec::from_iter(components.chain(names)).join(", ");
        match (parts.is_empty(), self.flags.is_empty()) {
            (true, _) => timers,
            (false, true) => format!("settings of {parts} are those of the file"),
            (false, false) => format!("settings of {parts} are those of the file, and {timers}"),
        }
    }

    fn details(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, component) in &self.settings.0 {
            lines.extend(component.flags().map(|flag| format!("{name} {flag}")));
            let folder = component.folder().unwrap_or_default();
            let files = component.files.keys();
            lines.extend(files.map(|file| format!("file {folder}/{file}")));
            let volumes = component.volumes.values();
            lines.extend(
                volumes.map(|one| format!("{name} mounts {} at {}", one.host_path, one.mount_path)),
            );
            let fields = component.config.own().into_iter();
            lines.extend(fields.map(|(field, value)| format!("{name} {field}: {value}")));
        }
        lines.extend(self.sans.iter().map(|san| format!("name {san}")));
        lines
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 900,
            change: Needed::to_interrupt(&self.node, self.votes),
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let manifests = facts.manifests.get()?;
        for pod in self.flags.0.keys() {
            if !manifests
                .get(pod)
                .is_some_and(|manifest| self.flags.hold_for(pod, manifest))
            {
                found.note(pod, "these timers", "others");
            }
        }
        for part in self.differing(facts)? {
            found.note(part, "the settings of the file", "others");
        }
        if facts.maintenance.get()?.restarts_pods {
            found.note("static pods", "restarted", "not yet");
        }
        Ok(())
    }
}
