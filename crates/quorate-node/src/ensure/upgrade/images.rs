//! Brings the images of a staged upgrade to this host, from the bundle or from their registry.

use std::collections::BTreeSet;

use quorate_plan::primitives::image::canonical;

use super::Staged;
use crate::{
    ensure::{TOOL_WITHIN, Work, images},
    error::ActionError,
    facts::{self, CONTAINERD},
    images::pull,
};

pub(super) async fn get_images(work: &Work<'_>, staged: &Staged) -> Result<(), ActionError> {
    let bundle = &work.claim.intent.bundle;
    let (bundled, others): (BTreeSet<String>, BTreeSet<String>) = staged
        .images
        .values()
        .cloned()
        .partition(|image| bundle.images.values().any(|own| own == image));
    images::of_bundle(work, &bundle.id, &bundled).await?;
    let others: BTreeSet<String> = others.iter().map(|image| canonical(image)).collect();
    let present = facts::list_images(work.tools, false, TOOL_WITHIN).await?;
    let missing: Vec<&str> = others.difference(&present).map(String::as_str).collect();
    for (pulled, image) in missing.iter().enumerate() {
        work.progress.say(format!("pulling {image}"));
        pull::pull(&work.paths.at(CONTAINERD), image).await.map_err(|status| ActionError::because(
            format!("cannot pull the images {}", missing[pulled..].join(", ")),
            status.message(),
            "let containerd reach their registry, or import them with `ctr --namespace k8s.io images import`",
        ))?;
    }
    for image in &others {
        images::pin(work, image).await?;
    }
    Ok(())
}
