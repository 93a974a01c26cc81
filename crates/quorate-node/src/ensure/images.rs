//! Ensures that containerd has the images from the bundle's archives, and that the kubelet keeps them: no registry has them, so they cannot be pulled
//! again.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_plan::{NodeName, Permit, state};

use super::{Act, Work};
use crate::{
    bundle::{BundleFile, Manifest, Role},
    command::Command,
    error::ActionError,
    facts::{PINNED, list_images},
};

/// Number of archives to import at the same time. The disk limits the speed of unpacking. A second import uses the pauses of the first.
const IMPORTS_MAX: usize = 2;

impl Act for state::Images {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        match &self.of {
            None => of_bundle(work, &self.bundle, &self.images).await,
            Some(of) => of_node(work, of, &self.images).await,
        }
    }
}

pub(super) async fn of_bundle(
    work: &Work<'_>,
    bundle: &str,
    images: &BTreeSet<String>,
) -> Result<(), ActionError> {
    let there = list_images(work.tools, false, work.patience).await?;
    let pinned = list_images(work.tools, true, work.patience).await?;
    for image in images
        .intersection(&there)
        .filter(|image| !pinned.contains(*image))
    {
        pin(work, image).await?;
    }
    let folder = work.paths.bundle(bundle);
    let manifest = Manifest::read(&folder, bundle)?;
    let mut imports = Vec::new();
    for image in images.difference(&there) {
        let archive = manifest
            .of(Role::Image)
            .find(|file| file.image.as_ref() == Some(image))
            .ok_or_else(|| {
                ActionError::unexpected(
                    format!("image {image} in the bundle"),
                    format!("no such image in bundle {bundle}"),
                    "build the bundle again, or use the one the plan was made with",
                )
            })?;
        imports.push(import(work, &folder, archive, image));
    }
    stream::iter(imports)
        .buffer_unordered(IMPORTS_MAX)
        .try_collect::<Vec<()>>()
        .await?;
    Ok(())
}

/// Pins images that other nodes of the cluster run. They were pulled or transferred before this request, and the kubelet has to keep them until the
/// pods exist.
async fn of_node(
    work: &Work<'_>,
    of: &NodeName,
    images: &BTreeSet<String>,
) -> Result<(), ActionError> {
    let there = list_images(work.tools, false, work.patience).await?;
    let missing: Vec<&str> = images.difference(&there).map(String::as_str).collect();
    if !missing.is_empty() {
        return Err(ActionError::unexpected(
            format!("the images that {of} runs"),
            format!("without {}", missing.join(", ")),
            "let containerd here reach their registry, or bring them with `ctr --namespace k8s.io images import`",
        ));
    }
    let pinned = list_images(work.tools, true, work.patience).await?;
    for image in images.difference(&pinned) {
        pin(work, image).await?;
    }
    Ok(())
}

async fn import(
    work: &Work<'_>,
    folder: &std::path::Path,
    archive: &BundleFile,
    image: &str,
) -> Result<(), ActionError> {
    let (file, from) = (archive.clone(), folder.to_owned());
    tokio::task::spawn_blocking(move || file.check(&from, &mut std::io::sink()))
        .await
        .expect("checking a file does not panic")?;
    let import = Command::new("ctr", work.patience)
        .args(["--namespace", "k8s.io", "images", "import"])
        .arg(archive.under(folder));
    work.tools.run(import).await?;
    // A separate command: the `ctr` of a distribution's containerd cannot label images during the import.
    pin(work, image).await?;
    work.progress.say(format!("imported {image}"));
    Ok(())
}

/// Pins an image, so that the kubelet keeps it.
pub(super) async fn pin(work: &Work<'_>, image: &str) -> Result<(), ActionError> {
    let label = ["--namespace", "k8s.io", "images", "label", image, PINNED];
    let label = Command::new("ctr", work.patience).args(label);
    work.tools.run(label).await?;
    Ok(())
}
