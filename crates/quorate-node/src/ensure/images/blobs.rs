//! Verifies the blobs of one image, and replaces damaged ones from a bundle or from the registry. Start at [`Blobs::contents`].
//!
//! An import or a pull does not do that: containerd skips every blob that its database lists.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use quorate_base::sha256::Sha256;
use serde_json::Value;

use super::{in_thread, of_containerd};
use crate::{
    ensure::Work,
    error::ActionError,
    programs::bundle::{self, Manifest, Role},
    runtime::{
        containerd::REGISTRIES, containerd_api::Descriptor, image_records::Sizes,
        image_store::Store,
    },
    system::{
        command::Command,
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

/// The blobs of one image.
pub(super) struct Blobs<'a> {
    pub(super) work: &'a Work<'a>,
    pub(super) store: &'a Store,
    pub(super) image: &'a str,
}

/// What an image consists of on this host's processor.
#[derive(Default)]
pub(super) struct Contents {
    /// The digest of its configuration, by which containers refer to it.
    pub(super) id: String,
    /// Its manifests and its configuration.
    pub(super) metadata_blobs: Sizes,
    /// The lowest comes first.
    pub(super) layers: Vec<Layer>,
}

pub(super) struct Layer {
    pub(super) blob: Descriptor,
    /// The name of its snapshot.
    pub(super) chain_id: String,
}

impl Blobs<'_> {
    /// Reads the manifests and the configuration, after it has made them sound.
    pub(super) async fn contents(&self, target: &Descriptor) -> Result<Contents, ActionError> {
        let mut contents = Contents::default();
        let mut manifest = self.json(target, &mut contents).await?;
        while let Some(entries) = manifest["manifests"].as_array() {
            let own = self.own_manifest(entries).await?;
            manifest = self.json(&own, &mut contents).await?;
        }
        let config = descriptor(&manifest["config"]);
        let diff_ids = self.json(&config, &mut contents).await?["rootfs"]["diff_ids"].take();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        for (layer, diff_id) in list(&manifest["layers"]).iter().zip(list(&diff_ids)) {
            let parent = contents.layers.last().map(|below| below.chain_id.as_str());
            contents.layers.push(Layer {
                chain_id: chain_id(parent, diff_id.as_str().unwrap_or_default()),
                blob: descriptor(layer),
            });
        }
        contents.id = config.digest;
        Ok(contents)
    }

    /// The entry of an index that containerd has stored for this processor.
    async fn own_manifest(&self, entries: &[Value]) -> Result<Descriptor, ActionError> {
        let processor = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let fits = |entry: &&Value| {
            let platform = &entry["platform"];
            platform.is_null()
                || (platform["os"] == "linux" && platform["architecture"] == processor)
        };
        for blob in entries.iter().filter(fits).map(descriptor) {
            if self.store.lists(&blob).await.map_err(of_containerd)? {
                return Ok(blob);
            }
        }
        Err(ActionError::new(
            format!("containerd has no build of {} for {processor}", self.image),
            "import one with `ctr --namespace k8s.io images import`",
        ))
    }

    async fn json(&self, blob: &Descriptor, into: &mut Contents) -> Result<Value, ActionError> {
        self.restore(blob).await?;
        let path = self.path(blob)?;
        let value = durable::read_json(&path)?.unwrap_or_default();
        into.metadata_blobs.insert(path, blob.size);
        Ok(value)
    }

    /// The file of a blob.
    pub(super) fn path(&self, blob: &Descriptor) -> Result<PathBuf, FileError> {
        let hash = blob.digest.strip_prefix("sha256:");
        match hash.filter(|hash| bundle::is_id(hash)) {
            Some(hash) => Ok(self.store.folder.join("blobs/sha256").join(hash)),
            None => Err(FileError::senseless(
                &self.store.folder,
                format!("{} names a blob without a SHA-256 digest", self.image),
            )),
        }
    }

    /// Replaces the file of a blob unless it matches its digest. The replacement is obtained and verified first.
    pub(super) async fn restore(&self, blob: &Descriptor) -> Result<(), ActionError> {
        let path = self.path(blob)?;
        let (file, digest) = (path.clone(), blob.digest.clone());
        if in_thread(move || File::open(file).is_ok_and(|file| matches(file, &digest))).await {
            return Ok(());
        }
        let (image, digest) = (self.image, &blob.digest);
        (self.work.progress).say(format!("{image}: replacing the damaged blob {digest:.19}"));
        let (paths, name, wanted) = (self.work.paths.clone(), image.to_owned(), digest.clone());
        let bytes = match in_thread(move || of_bundles(&paths, &name, &wanted)).await {
            Some(bytes) => Ok(bytes),
            None => self.of_registry(blob).await,
        };
        let bytes = bytes.map_err(|cause| {
            ActionError::because(
                format!("a blob of {image} is damaged, and neither a bundle on this host nor the registry provides it"),
                cause,
                format!(
                    "let this host reach the registry; or run `ctr --namespace k8s.io content delete {digest}` there, and import the image again"
                ),
            )
        })?;
        // A temporary file among the blobs would make containerd's garbage collection fail.
        let staged = self.store.folder.join("quorate-blob");
        durable::write(&staged, &bytes, 0o444)?;
        Ok(durable::rename(&staged, &path)?)
    }

    async fn of_registry(&self, blob: &Descriptor) -> Result<Vec<u8>, String> {
        let fetch = self.fetch("fetch-object", blob);
        let fetch = fetch.output_bytes_max(blob.size.try_into().unwrap_or(usize::MAX));
        let output = self.work.tools.run(fetch).await;
        let bytes = output.map_err(|error| shown::chain(&error))?.into_bytes();
        match matches(&bytes[..], &blob.digest) {
            true => Ok(bytes),
            false => Err("the registry sent other content".to_owned()),
        }
    }

    /// Fetches the archives of layers that containerd has discarded. A pull skips them, because the layers are unpacked.
    pub(super) async fn fetch_discarded(&self, target: &Descriptor) -> Result<(), ActionError> {
        let fetched = self.work.tools.run(self.fetch("fetch", target)).await;
        fetched.map(drop).map_err(|error| {
            ActionError::because(
                format!("{} may be damaged, and its layers cannot be fetched again", self.image),
                shown::chain(&error),
                "let this host reach the registry, or import the image with `ctr --namespace k8s.io images import`",
            )
        })
    }

    /// A command of `ctr content` for a blob in the image's repository, with containerd's mirrors and the cluster's proxy.
    fn fetch(&self, verb: &str, blob: &Descriptor) -> Command {
        let mut fetch = Command::new("ctr", self.work.patience)
            .args(["--namespace", "k8s.io", "content", verb, "--hosts-dir"])
            .arg(self.work.paths.at(REGISTRIES))
            .arg(format!("{}@{}", repository(self.image), blob.digest));
        let official = self.work.claim.intent.spec.official();
        if let Some(proxy) = official.and_then(|official| official.proxy.as_ref()) {
            fetch = fetch
                .env("HTTP_PROXY", &proxy.url)
                .env("HTTPS_PROXY", &proxy.url)
                .env("NO_PROXY", proxy.exceptions());
        }
        fetch
    }
}

/// A sound copy of a blob, from any bundle on this host. During an upgrade, the running images are not those of the cluster file.
fn of_bundles(paths: &Paths, image: &str, digest: &str) -> Option<Vec<u8>> {
    let bundles = fs::read_dir(paths.state("bundles")).ok()?;
    bundles.flatten().find_map(|bundle| {
        let manifest = Manifest::read(&bundle.path(), bundle.file_name().to_str()?).ok()?;
        let mut archives = manifest.of(Role::Image);
        let archive = archives.find(|file| file.image.as_deref() == Some(image))?;
        let bytes = of_archive(&archive.under(&bundle.path()), digest).ok()??;
        matches(&bytes[..], digest).then_some(bytes)
    })
}

fn of_archive(path: &Path, digest: &str) -> io::Result<Option<Vec<u8>>> {
    let wanted = Path::new("blobs").join(digest.replace(':', "/"));
    let mut archive = tar::Archive::new(durable::open(path)?);
    for entry in archive.entries_with_seek()? {
        let mut entry = entry?;
        if entry.path()? == wanted {
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes)?;
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}

/// Whether the content can be read, and has this digest.
fn matches(mut content: impl io::Read, digest: &str) -> bool {
    let mut hash = Sha256::new();
    io::copy(&mut content, &mut hash).is_ok() && format!("sha256:{:x}", hash.finalize()) == digest
}

fn descriptor(value: &Value) -> Descriptor {
    let text = |key: &str| value[key].as_str().unwrap_or_default().to_owned();
    Descriptor {
        media_type: text("mediaType"),
        digest: text("digest"),
        size: value["size"].as_u64().unwrap_or_default(),
    }
}

/// The chain ID of a layer, as the OCI image specification defines it.
fn chain_id(parent: Option<&str>, diff_id: &str) -> String {
    parent.map_or_else(
        || diff_id.to_owned(),
        |parent| format!("sha256:{:x}", Sha256::digest(format!("{parent} {diff_id}"))),
    )
}

/// An image reference without its tag and digest.
fn repository(image: &str) -> &str {
    let named = image.split_once('@').map_or(image, |(named, _)| named);
    match named.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        Some(_) | None => named,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_keeps_the_port_of_its_registry() {
        for tail in ["", ":1", "@sha256:00", ":1@sha256:00"] {
            let image = format!("mirror:5000/etcd{tail}");
            assert_eq!(repository(&image), "mirror:5000/etcd");
        }
    }
}
