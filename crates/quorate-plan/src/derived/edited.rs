//! Files of a host that someone else has changed. They stay, unless the operator accepts their replacement. Start at [`all`].

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Spec,
    observation::{CNI_PLUGINS, HostFacts},
    spec::Cni,
};

/// Paths, each with the names of the settings that differ.
pub type Edited = BTreeMap<String, BTreeSet<String>>;

/// Number of settings that are named for a file.
const SETTINGS_SHOWN_MAX: usize = 6;

/// Units that an edit may keep from starting, each with the words in the paths of its files.
const UNITS: [(&str, &[&str]); 4] = [
    ("containerd", &["containerd"]),
    ("kubelet", &["kubelet"]),
    ("quorate-lb", &["quorate-lb"]),
    ("quorate-keepalived", &["keepalived", "balancer-serves"]),
];

/// All edited files of a host.
pub fn all(spec: &Spec, facts: &HostFacts) -> Edited {
    let mut found = of_components(spec, facts);
    found.extend(others(facts));
    found
}

/// The edited files of a node's components. Another pod network than Flannel owns the plugins that it has replaced.
pub fn of_components(spec: &Spec, facts: &HostFacts) -> Edited {
    let Ok(Some(components)) = facts.components.get() else {
        return Edited::new();
    };
    let mut edited = components.edited.clone();
    edited.retain(|path, _| spec.network.cni == Cni::Flannel || !path.starts_with(CNI_PLUGINS));
    edited
}

/// The edited files of Quorate's own units, and of package repositories.
pub fn others(facts: &HostFacts) -> Edited {
    let known = facts.maintenance.get();
    known.map(|own| own.edited.clone()).unwrap_or_default()
}

/// What an edit has broken, as a sentence, and the files that may be the cause.
pub fn breakage(spec: &Spec, facts: &HostFacts) -> Option<(String, Edited)> {
    let edited = all(spec, facts);
    let with = |words: &[&str]| {
        let mut files = edited.clone();
        files.retain(|path, _| words.iter().any(|word| path.contains(word)));
        Some(files).filter(|files| !files.is_empty())
    };
    // A lost file or lost data is the more likely cause.
    let has_lost = facts.broken_files.get().is_ok_and(|all| !all.is_empty())
        || matches!(facts.etcd_data.get(), Ok(data) if data.marker.is_some() && !data.wal);
    let crash = UNITS.into_iter().find_map(|(name, words)| {
        let state = &facts.units.get().ok()?.get(name)?.state;
        let fails = state.starts_with("failed") || state.ends_with("auto-restart");
        let files = with(words).filter(|_| fails && (name == "containerd" || !has_lost))?;
        Some((format!("{name} exits after each start"), files))
    });
    crash.or_else(|| {
        let differs = matches!(facts.components.get(), Ok(Some(own)) if own.drivers_differ);
        let harm =
            "no new pod starts, because containerd has another cgroup driver than the kubelet";
        Some((
            harm.to_owned(),
            with(&["containerd/config.toml"]).filter(|_| differs)?,
        ))
    })
}

/// The files in a sentence.
pub fn describe(edited: &Edited) -> String {
    let file = |(path, settings): (&String, &BTreeSet<String>)| {
        let names =
            Vec::from_iter(settings.iter().take(SETTINGS_SHOWN_MAX).map(String::as_str)).join(", ");
        match settings.len() {
            0 => path.clone(),
            1..=SETTINGS_SHOWN_MAX => format!("{path} ({names})"),
            count => format!("{path} ({names} and {} more)", count - SETTINGS_SHOWN_MAX),
        }
    };
    Vec::from_iter(edited.iter().map(file)).join(", ")
}
