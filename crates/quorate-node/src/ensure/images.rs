//! Ensures that containerd has sound images, from the bundle's archives or from their registries, and that the kubelet keeps them. A bundle's images
//! cannot be pulled again, and a node has to start while a registry is down. Start at [`ensure`].
//!
//! An image is recorded as unfinished before containerd writes it, and as verified once it is on the disk. Layers that containerd had before may
//! be from a run that a power loss has ended, so they are compared with their archives.

mod blobs;
mod layers;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_plan::{NodeName, Permit, state};
use tokio::sync::Mutex;
use tonic::Status;

use super::{Act, TOOL_WITHIN, Work, sync};
use crate::{
    error::ActionError,
    facts::{CONTAINERD, PINNED, list_images},
    images::pull,
    programs::bundle::{Manifest, Role},
    runtime::{
        containerd_api, containers,
        image_records::{Condition, Record, Records},
        image_store::Store,
    },
    system::{
        command::{Command, CommandError},
        durable, shown,
    },
};
use blobs::Blobs;
use layers::{Evidence, Verified};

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

/// Where images come from that containerd lacks.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    /// The bundle with this ID.
    Bundle(&'a str),
    /// Their registries. The text is the advice if a pull fails.
    Registry(&'a str),
}

/// Imports the images of a bundle. Without a bundle, containerd pulls them.
pub(super) async fn of_bundle(
    work: &Work<'_>,
    bundle: &str,
    images: &BTreeSet<String>,
) -> Result<(), ActionError> {
    let source = match bundle {
        "" => Source::Registry(
            "let this host reach the registry, or set `proxy` or `mirrors` under `components` in the cluster file",
        ),
        id => Source::Bundle(id),
    };
    ensure(work, source, images).await
}

/// The advice for a host whose containerd another tool has configured.
const REACH_OR_IMPORT: &str = "let containerd here reach their registry, or bring them with `ctr --namespace k8s.io images import`";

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
            REACH_OR_IMPORT,
        ));
    }
    ensure(work, Source::Registry(REACH_OR_IMPORT), images).await
}

/// Makes images present, sound, durable and pinned.
pub(super) async fn ensure(
    work: &Work<'_>,
    source: Source<'_>,
    images: &BTreeSet<String>,
) -> Result<(), ActionError> {
    // `ctr` also waits for a containerd that has just restarted.
    let pinned = list_images(work.tools, true, work.patience).await?;
    let socket = work.paths.at(CONTAINERD);
    let listed = containerd_api::images(&socket, "").await;
    let listed = listed.map_err(of_containerd)?;
    let store = Store::open(&socket).await.map_err(of_containerd)?;
    let boot = durable::read_text(&work.paths.at("/proc/sys/kernel/random/boot_id"))?;
    let job = Job {
        work,
        source,
        old_snapshots: store.snapshots().await.map_err(of_containerd)?,
        store,
        records: Records::read(work.paths)?,
        boot: boot.unwrap_or_default().trim().to_owned(),
        verifying: Mutex::new(()),
    };
    let mut open = Vec::new();
    for image in images {
        let listed = listed.iter().find(|listed| listed.name == *image);
        let condition = listed.map(|listed| job.records.condition(listed));
        if condition != Some(Condition::Sound) || !pinned.contains(image) {
            open.push(Box::pin(job.finish(image, condition)));
        }
    }
    let at_once = match source {
        Source::Bundle(_) => IMPORTS_MAX,
        Source::Registry(_) => 1,
    };
    let all = stream::iter(open).buffer_unordered(at_once);
    all.try_collect().await
}

/// What the images of one action share.
struct Job<'a> {
    work: &'a Work<'a>,
    source: Source<'a>,
    store: Store,
    /// The records and the snapshots from before the action.
    records: Records,
    old_snapshots: BTreeSet<String>,
    /// The ID of this boot.
    boot: String,
    /// Images share layers, and the temporary snapshot.
    verifying: Mutex<()>,
}

impl Job<'_> {
    /// `None` for `condition`: containerd does not list the image.
    async fn finish(&self, image: &str, condition: Option<Condition>) -> Result<(), ActionError> {
        let work = self.work;
        let record = self.records.get(image);
        let is_damaged = matches!(condition, Some(Condition::Damaged(_)));
        let begun = record.and_then(|record| record.unfinished_since_boot.as_ref());
        let evidence = Evidence {
            old_snapshots: &self.old_snapshots,
            damaged: record.filter(|_| is_damaged),
            was_cut: begun.is_some_and(|boot| *boot != self.boot),
        };
        if condition.is_none() || is_damaged {
            Records::begin(work.paths, image, &self.boot)?;
        }
        if condition.is_none() {
            self.obtain(image).await?;
        }
        let mut verified = self.verify(image, &evidence).await?;
        let was_damaged = is_damaged || verified.was_repaired;
        // An import lists the image before it unpacks it. A pull does that last.
        if !verified.is_unpacked && condition.is_some() && matches!(self.source, Source::Bundle(_))
        {
            Records::begin(work.paths, image, &self.boot)?;
            self.obtain(image).await?;
            verified = self.verify(image, &evidence).await?;
        }
        self.pin(image, &verified.record).await?;
        if was_damaged {
            let socket = work.paths.at(CONTAINERD);
            if let Err(status) = containers::remove_exited(&socket, &verified.id).await {
                work.progress.say(format!(
                    "the kubelet may take five minutes to start {image} again: {}",
                    status.message()
                ));
            }
        }
        Ok(Records::finish(work.paths, image, verified.record)?)
    }

    async fn obtain(&self, image: &str) -> Result<(), ActionError> {
        match self.source {
            Source::Bundle(id) => import(self.work, id, image).await,
            Source::Registry(advice) => of_registry(self.work, image, advice).await,
        }
    }

    async fn verify(&self, image: &str, evidence: &Evidence<'_>) -> Result<Verified, ActionError> {
        let (work, store) = (self.work, &self.store);
        let _alone = self.verifying.lock().await;
        let listed = containerd_api::images(&work.paths.at(CONTAINERD), "").await;
        let listed = listed.map_err(of_containerd)?;
        let listed = listed.iter().find(|listed| listed.name == image);
        let listed = listed.ok_or_else(|| {
            ActionError::new(
                format!("containerd no longer lists {image}"),
                "the kubelet deletes images while the disk is nearly full: free space, and run the command again",
            )
        })?;
        layers::verify(&Blobs { work, store, image }, listed, evidence).await
    }

    /// Syncs an image, and pins it so that the kubelet keeps it. The change of a label also makes containerd read its manifest again.
    async fn pin(&self, image: &str, record: &Record) -> Result<(), ActionError> {
        let work = self.work;
        let folders = record.layers.keys().take(1).chain([&self.store.folder]);
        for folder in folders.collect::<Vec<_>>() {
            sync::file_system(work.paths, &folder.to_string_lossy()).await?;
        }
        // A separate command: the `ctr` of a distribution's containerd cannot label images during the import.
        let label = ["--namespace", "k8s.io", "images", "label", image, PINNED];
        let label = Command::new("ctr", work.patience).args(label);
        work.tools.run(label).await?;
        Ok(())
    }
}

async fn of_registry(work: &Work<'_>, image: &str, advice: &str) -> Result<(), ActionError> {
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
        let problem = format!("cannot pull the image {image}");
        ActionError::because(problem, status.message(), advice)
    })
}

async fn import(work: &Work<'_>, bundle: &str, image: &str) -> Result<(), ActionError> {
    let folder = work.paths.bundle(bundle);
    let manifest = Manifest::read(&folder, bundle)?;
    let mut archives = manifest.of(Role::Image);
    let archive = archives.find(|file| file.image.as_deref() == Some(image));
    let archive = archive.cloned().ok_or_else(|| {
        ActionError::new(
            format!("bundle {bundle} has no image {image}"),
            "build the bundle again, or use the one the plan was made with",
        )
    })?;
    let path = archive.under(&folder);
    in_thread(move || archive.check(&folder, &mut std::io::sink())).await?;
    let options = import_options(work).await?;
    let import = || {
        let import =
            Command::new("ctr", work.patience).args(["--namespace", "k8s.io", "images", "import"]);
        work.tools.run(import.args(&options).arg(&path))
    };
    match import().await {
        // `ctr` does not lease a lower layer that it finds unpacked, so containerd may collect it meanwhile. The next import unpacks it again.
        Err(CommandError::Ended { said, .. }) if said.contains("parent snapshot") => import().await,
        ended => ended,
    }?;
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

async fn in_thread<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> T {
    let done = tokio::task::spawn_blocking(read).await;
    done.expect("reading files does not panic")
}

fn of_containerd(status: Status) -> ActionError {
    ActionError::because(
        "cannot verify containerd's images",
        status.message(),
        "look at `journalctl -u containerd`",
    )
}
