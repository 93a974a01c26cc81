//! Settings of the original control-plane node that new ones would not get, or would get wrong. `adopt` reports them before anything is changed.
//! [`crate::control_plane::inheritance`] decides what a new control-plane node gets.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    Foreign,
    note::{LABELS_AND_TAINTS, Note},
};
use crate::{
    NodeName, Refusal,
    control_plane::{
        inheritance::{self, Origin},
        manifest::COMPONENTS,
        pods::{API_SERVER, STATIC_PODS},
    },
    derived::dry_run::{NOTHING, kubelet_differences},
    primitives::{proxies, secrets, seen::Missing},
};

/// Control-plane nodes in the file that do not vote yet.
fn joining_nodes(foreign: &Foreign<'_>) -> Vec<NodeName> {
    let control_plane_nodes = foreign.intent.spec.control_plane.keys();
    let joining_nodes = control_plane_nodes.filter(|node| !foreign.voters.contains(*node));
    joining_nodes.cloned().collect()
}

fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeName>) -> String {
    let names: Vec<&str> = nodes.into_iter().map(NodeName::as_str).collect();
    names.join(", ")
}

fn fix(what: String, seen: String, way: String) -> Refusal {
    Refusal::NotConvertible {
        what,
        seen,
        way,
        fixable: true,
    }
}

/// Kubelet settings of the original control-plane node that new ones would not get.
///
/// # Errors
/// [`Missing`] if they were not observed; another refusal if kubeadm did not create the cluster.
pub(super) fn kubelet(foreign: &Foreign<'_>) -> Result<Vec<Refusal>, Refusal> {
    let Some(there) = foreign.facts.kubelet.get()? else {
        return Ok(Vec::new());
    };
    let told = foreign.settings()?.kubelet();
    let mut differing: BTreeMap<_, BTreeSet<NodeName>> = BTreeMap::new();
    for node in joining_nodes(foreign) {
        // A host that does not respond is a separate finding.
        let Ok(host) = foreign.seen.host(&node) else {
            continue;
        };
        for difference in kubelet_differences(&told, host, &[there])? {
            differing
                .entry(difference)
                .or_default()
                .insert(node.clone());
        }
    }
    let first = &foreign.original.name;
    let found = differing.into_iter().map(|(difference, nodes)| {
        let (nodes, what) = (names(&nodes), difference.what);
        let control_plane_node: Vec<String> = difference.control_plane_nodes.into_iter().collect();
        let way = if !what.starts_with("--") {
            "new control-plane nodes use the ConfigMap kube-system/kubelet-config: set it there".to_owned()
        } else if difference.joining_node == NOTHING {
            format!(
                "Quorate does not copy it: add it to KUBELET_EXTRA_ARGS in /etc/default/kubelet on {nodes}, and copy the files that it names"
            )
        } else {
            format!("/etc/default/kubelet on {nodes} has another value: set the same one there")
        };
        let seen = format!(
            "{} there, {} on {nodes}",
            control_plane_node.join(" or "),
            difference.joining_node
        );
        fix(format!("kubelet of {first}: {what}"), seen, way)
    });
    Ok(found.collect())
}

/// Static pods that would connect to the new control plane through a proxy.
///
/// # Errors
/// [`Missing`] if the manifests were not observed.
pub(super) fn proxy(foreign: &Foreign<'_>) -> Result<Vec<Refusal>, Missing> {
    let spec = &foreign.intent.spec;
    let addresses = spec.control_plane.values();
    let mut asked: Vec<String> = addresses.map(|one| one.address.to_string()).collect();
    asked.push(spec.endpoint.host.clone());
    let manifests = foreign.facts.manifests.get()?;
    let mut lacking: BTreeMap<(String, String, String), Vec<&str>> = BTreeMap::new();
    for file in STATIC_PODS {
        let Some(manifest) = manifests.get(file) else {
            continue;
        };
        if manifest
            .proxies
            .keys()
            .all(|name| proxies::is_no_proxy(name))
        {
            continue;
        }
        let mut lists = manifest.proxies.iter();
        let list = lists.find(|(name, _)| proxies::is_no_proxy(name));
        let (name, list) = list.map_or(("NO_PROXY", ""), |(name, list)| (name, list));
        let missing = asked.iter().filter(|host| !proxies::is_direct(list, host));
        let missing: Vec<&str> = missing.map(String::as_str).collect();
        if !missing.is_empty() {
            let whole = [&[list][..], &missing].concat();
            let whole = whole.into_iter().filter(|one| !one.is_empty());
            let key = (
                name.to_owned(),
                missing.join(", "),
                whole.collect::<Vec<_>>().join(","),
            );
            lacking.entry(key).or_default().push(file);
        }
    }
    let first = &foreign.original.name;
    let found = lacking.into_iter().map(|((name, missing, whole), files)| {
        fix(
            format!("{name} of {} on {first}", files.join(", ")),
            format!("{missing} would be asked through the proxy"),
            format!(
                "write {name}={whole} into those manifests in /etc/kubernetes/manifests, one after the other, and for kube-proxy: `kubectl -n kube-system set env daemonset/kube-proxy {name}={whole}`"
            ),
        )
    });
    Ok(found.collect())
}

/// Settings that are different on new control-plane nodes than on the original one.
///
/// # Errors
/// [`Missing`] if they were not observed; another refusal if kubeadm did not create the cluster.
pub(super) fn notes(foreign: &Foreign<'_>) -> Result<Vec<Note>, Refusal> {
    let adopted = foreign.adopted()?;
    let own = foreign.original.address;
    let mut notes = Vec::new();
    let mut note = |about: &str, what: String| {
        notes.push(Note {
            about: about.to_owned(),
            what,
        });
    };
    let mut replaced = Vec::new();
    for (path, pod) in COMPONENTS {
        for (name, value) in adopted.extra_arguments(path) {
            let hosts = inheritance::hosts_in(&value);
            if !hosts.into_iter().any(|host| IpAddr::V4(host) == own) {
                continue;
            }
            match inheritance::origin(pod, &name) {
                Some(Origin::Address) => replaced.push(format!("{path}.extraArgs {name}")),
                // kubeadm sets a separate value on each host.
                Some(Origin::Node | Origin::Start) => {}
                Some(Origin::Cluster | Origin::Owner | Origin::Gone) | None => note(
                    "addresses",
                    format!(
                        "{path}.extraArgs {name} contains {own}, also for new control-plane nodes: they need the service at that address"
                    ),
                ),
            }
        }
    }
    if !replaced.is_empty() {
        let servers = replaced.iter().any(|one| one.ends_with(" etcd-servers"));
        let servers = if servers {
            ", but remove etcd-servers"
        } else {
            ""
        };
        note(
            "addresses",
            format!(
                "new control-plane nodes get their own address instead of {own} in {}; `kubeadm upgrade` would give them {own}: before you upgrade, set 0.0.0.0 there as the only address{servers}",
                replaced.join(", ")
            ),
        );
    }
    if let Some(server) = foreign.facts.manifests.get()?.get(API_SERVER) {
        for (name, _) in server
            .proxies
            .iter()
            .filter(|(_, value)| secrets::is_hidden(value))
        {
            note(
                "proxy",
                format!(
                    "{name} of kube-apiserver contains a password, which Quorate does not copy: accept `joining-node-differs` for new control-plane nodes, and add it to their manifests"
                ),
            );
        }
    }
    let arguments = match foreign.facts.kubelet.get()? {
        Some(kubelet) => inheritance::inherited(&kubelet.arguments().values),
        None => BTreeMap::new(),
    };
    let registered = ["node-labels", "register-with-taints"];
    let registered = registered.map(|name| arguments.get(name).map_or("", String::as_str));
    let registered: Vec<&str> = registered.iter().flat_map(|list| list.split(',')).collect();
    let first = &foreign.original.name;
    // Observations by earlier versions do not contain this. Nothing depends on it.
    if let Ok(marks) = foreign.api.conversion()?.marks.get()
        && let Some(marks) = marks.get(first.as_str())
    {
        for mark in marks
            .iter()
            .filter(|mark| !registered.contains(&mark.as_str()))
        {
            let verb = if mark.contains(':') { "taint" } else { "label" };
            let joining_nodes = joining_nodes(foreign);
            let joining_nodes: Vec<&str> = joining_nodes.iter().map(NodeName::as_str).collect();
            note(
                LABELS_AND_TAINTS,
                format!(
                    "only {first} has {mark}: if the new control-plane nodes need it too, run `kubectl {verb} node {} {mark}` after they have joined",
                    joining_nodes.join(" ")
                ),
            );
        }
    }
    if !arguments.is_empty() {
        let told: Vec<String> = arguments
            .iter()
            .map(|(name, value)| format!("--{name}={value}"))
            .collect();
        note(
            "kubelet",
            format!("new control-plane nodes get {} too", told.join(" ")),
        );
    }
    Ok(notes)
}
