//! Brings the images of a staged upgrade to this host, from the bundle or from their registry.

use std::{collections::BTreeSet, fs::File, io};

use nix::unistd::syncfs;
use quorate_plan::image::canonical;

use super::Staged;
use crate::{
    durable::FileError,
    ensure::{TOOL_WITHIN, Work, images},
    error::ActionError,
    facts::{self, CONTAINERD},
    paths::Paths,
    pull,
};

/// containerd's default folder for images.
const CONTAINERD_ROOT: &str = "/var/lib/containerd";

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

/// Writes the unpacked images to the disk, which containerd leaves to the kernel. Otherwise that would stall an etcd on the same disk later, while
/// another member is stopped, and a power loss could damage them.
pub(super) async fn sync_images(paths: &Paths) -> Result<(), FileError> {
    let root = paths.at(CONTAINERD_ROOT);
    let sync = move || match File::open(&root).and_then(|folder| Ok(syncfs(folder)?)) {
        // containerd is configured to use another folder.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(FileError::new("sync", &root)),
    };
    let synced = tokio::task::spawn_blocking(sync).await;
    synced.expect("syncing does not panic")
}
