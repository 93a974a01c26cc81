//! Ensures that containerd has images, from the bundle's archives or from their registries, and that the kubelet keeps them. A bundle's images cannot be
//! pulled again, and a node has to start while a registry is down.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_plan::{NodeName, Permit, state};

use super::{Act, TOOL_WITHIN, Work, sync};
use crate::{
    error::ActionError,
    facts::{CONTAINERD, PINNED, list_images},
    images::pull,
    programs::bundle::{BundleFile, Manifest, Role},
    system::{command::Command, shown},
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

/// Imports the images of a bundle. Without a bundle, containerd pulls them.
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
    if bundle.is_empty() {
        for image in images.difference(&there) {
            of_registry(work, image).await?;
        }
        return Ok(());
    }
    let folder = work.paths.bundle(bundle);
    let manifest = Manifest::read(&folder, bundle)?;
    let mut imports = Vec::new();
    for image in images.difference(&there) {
        let archive = manifest
            .of(Role::Image)
            .find(|file| file.image.as_ref() == Some(image))
            .ok_or_else(|| {
                ActionError::new(
                    format!("bundle {bundle} has no image {image}"),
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

async fn of_registry(work: &Work<'_>, image: &str) -> Result<(), ActionError> {
    work.progress.say(format!("pulling {image}"));
    let socket = work.paths.at(CONTAINERD);
    let pulled = work.wait_for("containerd's image service", TOOL_WITHIN, || async {
        match pull::pull(&socket, image).await {
            // containerd may have just restarted.
            Err(status) if status.message().contains("not initialized yet") => {
                Err(shown::line(status.message()))
            }
            ended => Ok(ended),
        }
    });
    pulled.await?.map_err(|status| {
        ActionError::because(
            format!("cannot pull the image {image}"),
            status.message(),
            "let this host reach the registry, or set `proxy` or `mirrors` under `components` in the cluster file",
        )
    })?;
    pin(work, image).await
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
        return Err(ActionError::because(
            format!("this host lacks images that {of} runs"),
            missing.join(", "),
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
        .args(import_options(work).await?)
        .arg(archive.under(folder));
    work.tools.run(import).await?;
    // A separate command: the `ctr` of a distribution's containerd cannot label images during the import.
    pin(work, image).await?;
    work.progress.say(format!("imported {image}"));
    Ok(())
}

/// Those of these options that `ctr` has. Without `--local`, version 2.0 and later pass an archive to containerd in small pieces, which takes much
/// longer. With `--sync-fs`, a layer is on the disk before containerd records it.
async fn import_options(work: &Work<'_>) -> Result<Vec<&'static str>, ActionError> {
    let help = Command::new("ctr", work.patience).args(["images", "import", "--help"]);
    let help = work.tools.run(help).await?.text()?;
    Ok(["--local", "--sync-fs"]
        .into_iter()
        .filter(|option| help.contains(option))
        .collect())
}

/// Pins an image, so that the kubelet keeps it. Only pinned images count as present, so it is synced first.
pub(super) async fn pin(work: &Work<'_>, image: &str) -> Result<(), ActionError> {
    sync::file_system(work.paths, "/var/lib/containerd").await?;
    let label = ["--namespace", "k8s.io", "images", "label", image, PINNED];
    let label = Command::new("ctr", work.patience).args(label);
    work.tools.run(label).await?;
    Ok(())
}
