//! Whether the nodes have the arguments and files of the cluster file.

use std::collections::BTreeSet;

use quorate_plan::{Observation, Spec, state};

/// A line about what `tune` would change. Nodes that are not in the cluster or were not observed are left out.
pub fn pending(spec: &Spec, seen: &Observation) -> Option<String> {
    let (mut parts, mut nodes) = (BTreeSet::new(), Vec::new());
    for tuned in state::Tuned::all(spec, &Default::default()) {
        let Ok(facts) = seen.host(&tuned.node.name) else {
            continue;
        };
        let is_node = match spec.control_plane.contains_key(&tuned.node.name) {
            true => {
                matches!(facts.manifests.get(), Ok(pods) if pods.contains_key("kube-apiserver"))
            }
            false => {
                matches!(facts.kubeconfigs.get(), Ok(files) if files.contains_key("kubelet.conf"))
            }
        };
        let differing = tuned.differing(facts).unwrap_or_default();
        if is_node && !differing.is_empty() {
            parts.extend(differing);
            nodes.push(tuned.node.name.to_string());
        }
    }
    let nodes = match nodes.len() {
        0 => return None,
        1..=7 => nodes.join(", "),
        count => format!("{count} nodes"),
    };
    Some(format!(
        "the cluster file has other settings for {} on {nodes}: `quorate tune` applies them",
        Vec::from_iter(parts).join(", ")
    ))
}
