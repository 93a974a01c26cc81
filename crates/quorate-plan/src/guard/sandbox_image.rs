//! Finds nodes that have lost the sandbox image of their bundle.
//!
//! No container uses that image, so image pruning deletes it, and so does the kubelet if containerd ignores pins. The node looks healthy, but starts
//! no further pod: not even etcd after a reboot.

use crate::{
    Intent, Missing, NodeName, Refusal,
    observation::HostFacts,
    primitives::image::Image,
    state::{self, HostState},
};

const PAUSE: &str = "pause";

/// Whether a node that has joined lacks the image. Nodes without a bundle pull it again by themselves.
pub(crate) fn is_lost(intent: &Intent, facts: &HostFacts) -> Result<bool, Missing> {
    let (Ok(Some(installed)), Ok(kubeconfigs)) = (facts.components.get(), facts.kubeconfigs.get())
    else {
        return Ok(false);
    };
    if installed.bundle.is_empty() || !kubeconfigs.contains_key("kubelet.conf") {
        return Ok(false);
    }
    let images = facts.images.get()?;
    Ok(match reference(intent, facts) {
        Some(reference) => !images.contains(reference),
        None => !images.iter().any(|image| Image::of(image).name == PAUSE),
    })
}

/// The end states that import a lost image again. Refuses if the cluster file does not name the node's bundle.
pub(crate) fn restored(
    intent: &Intent,
    node: &NodeName,
    facts: &HostFacts,
) -> Result<Vec<HostState>, Refusal> {
    // A containerd that does not respond starts no pods either, and a reboot is the usual remedy.
    if is_lost(intent, facts) != Ok(true) {
        return Ok(Vec::new());
    }
    let Some(reference) = reference(intent, facts) else {
        let refusal = Refusal::UnfitHost {
            node: node.clone(),
            expected: "the sandbox image `pause`, without which no pod starts".into(),
            seen: "none: run `quorate apply` with the node's current bundle in the cluster file"
                .into(),
        };
        return match refusal.accepted(&intent.accepted) {
            true => Ok(Vec::new()),
            false => Err(refusal),
        };
    };
    let id = intent.bundle.id.clone();
    let images = state::Images {
        bundle: id.clone(),
        images: [reference.clone()].into(),
        of: None,
    };
    Ok(vec![state::Bundle { id }.into(), images.into()])
}

/// The image that the node's containerd is configured with. `None`: the operator has another bundle, or none.
fn reference<'a>(intent: &'a Intent, facts: &HostFacts) -> Option<&'a String> {
    let installed = facts.components.get().ok()?.as_ref()?;
    let reference = intent.bundle.images.get(PAUSE);
    reference.filter(|_| installed.bundle == intent.bundle.id)
}
