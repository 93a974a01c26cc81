//! Differences from the cluster file that `apply` leaves to other commands, because they restart something. Start at [`all`].

use std::collections::BTreeSet;

use quorate_plan::{
    Goal, HostState, Missing, Observation, Spec, primitives::version::Version, spec::Cni, state,
};

/// A line for each difference, with its command.
pub fn all(spec: &Spec, seen: &Observation) -> Vec<String> {
    version(spec, seen)
        .into_iter()
        .chain(of_tune(spec, seen))
        .collect()
}

/// The lines about what `tune` would change.
pub fn of_tune(spec: &Spec, seen: &Observation) -> Vec<String> {
    let timers = timers(spec, seen).ok().flatten();
    let others = [timers, flannel(spec, seen)].map(|line| line.map(str::to_owned));
    settings(spec, seen)
        .into_iter()
        .chain(others.into_iter().flatten())
        .collect()
}

/// A line if `tune` would correct Flannel's addresses.
pub fn flannel(spec: &Spec, seen: &Observation) -> Option<&'static str> {
    let (node, wanted) = (
        spec.control_plane.keys().next()?,
        HostState::from(state::FlannelAddresses {}),
    );
    let differs = spec.network.cni == Cni::Flannel
        && matches!(seen.api(), Ok(Some(_)))
        && wanted
            .differences(node, seen)
            .is_ok_and(|found| !found.is_empty());
    differs.then_some("Flannel is not bound to the addresses of the cluster file: `quorate tune` restarts it with them")
}

/// A line about what `upgrade` would change.
pub fn version(spec: &Spec, seen: &Observation) -> Option<String> {
    let running = &seen.api().ok()??.kubeadm.get().ok()?.as_ref()?.kubernetes;
    let (running, wanted) = (Version::parse(running)?, Version::parse(&spec.kubernetes)?);
    (running < wanted).then(|| format!("the cluster file has Kubernetes {wanted} instead of {running}: `quorate upgrade` installs it"))
}

/// A line if `tune` would change timers.
///
/// # Errors
/// If they depend on a measurement that is missing.
pub fn timers(spec: &Spec, seen: &Observation) -> Result<Option<&'static str>, Missing> {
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
    Ok(differ.then_some("the cluster file asks for other timers: `quorate tune` applies them"))
}

/// A line about the arguments and files that `tune` would change. Nodes that are not in the cluster or were not observed are left out.
pub fn settings(spec: &Spec, seen: &Observation) -> Option<String> {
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
