//! Finds nodes that have lost the sandbox image of their bundle.
//!
//! No container uses that image, so image pruning deletes it, and so does the kubelet if containerd ignores pins. The node looks healthy, but starts
//! no further pod: not even etcd after a reboot.

use crate::{Intent, image::Image, observation::HostFacts, state};

const PAUSE: &str = "pause";

/// Whether a node that has joined is known to lack the image. Nodes without a bundle pull it again by themselves.
pub(crate) fn is_lost(intent: &Intent, facts: &HostFacts) -> bool {
    let (Ok(Some(installed)), Ok(images), Ok(kubeconfigs)) = (
        facts.components.get(),
        facts.images.get(),
        facts.kubeconfigs.get(),
    ) else {
        return false;
    };
    if installed.bundle.is_empty() || !kubeconfigs.contains_key("kubelet.conf") {
        return false;
    }
    match reference(intent, facts) {
        Some(reference) => !images.contains(reference),
        None => !images.iter().any(|image| Image::of(image).name == PAUSE),
    }
}

/// The end state that imports a lost image again, if both the operator and the host have the node's bundle.
pub(crate) fn restored(intent: &Intent, facts: &HostFacts) -> Option<state::Images> {
    let (bundle, reference) = (&intent.bundle.id, reference(intent, facts)?);
    let has_bundle = facts.bundles.get().is_ok_and(|all| all.contains(bundle));
    (has_bundle && is_lost(intent, facts)).then(|| state::Images {
        bundle: bundle.clone(),
        images: [reference.clone()].into(),
        of: None,
    })
}

/// The image that the node's containerd is configured with. `None`: the operator has another bundle, or none.
fn reference<'a>(intent: &'a Intent, facts: &HostFacts) -> Option<&'a String> {
    let installed = facts.components.get().ok()?.as_ref()?;
    let reference = intent.bundle.images.get(PAUSE);
    reference.filter(|_| installed.bundle == intent.bundle.id)
}
