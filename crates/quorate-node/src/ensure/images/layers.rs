//! Verifies the unpacked layers of one image, and replaces damaged files. Start at [`verify`].
//!
//! containerd only unpacks a layer again after every image and container that uses it was removed, and official images share their lowest layers with
//! etcd. So containerd unpacks a second copy, and each file that differs is renamed into the layer. No image is removed, and no container stops.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufRead as _, BufReader},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use super::{
    blobs::{Blobs, Layer},
    in_thread, of_containerd,
};
use crate::{
    error::ActionError,
    runtime::{
        containerd_api::Image,
        image_records::{Record, largest_files},
    },
    system::durable::FileError,
};

/// Number of bytes to compare at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// What is known before an image is verified.
pub(super) struct Evidence<'a> {
    /// The snapshots from before this action. containerd has unpacked all others since then, and checked their digests.
    pub(super) old_snapshots: &'a BTreeSet<String>,
    /// The record of an image that is known to be damaged.
    pub(super) damaged: Option<&'a Record>,
    /// Whether the host went down while the image was being written.
    pub(super) was_cut: bool,
}

/// An image after it was verified.
pub(super) struct Verified {
    /// The digest of its configuration.
    pub(super) id: String,
    /// Whether the default snapshotter has all of its layers.
    pub(super) is_unpacked: bool,
    /// Whether a file of a layer was replaced.
    pub(super) was_repaired: bool,
    pub(super) record: Record,
}

/// Makes the blobs and the unpacked layers of an image match its digest. Only one call may run at a time.
pub(super) async fn verify(
    blobs: &Blobs<'_>,
    image: &Image,
    evidence: &Evidence<'_>,
) -> Result<Verified, ActionError> {
    let verified = verify_with_scratch(blobs, image, evidence).await;
    let removed = blobs.store.remove_temporary().await.map_err(of_containerd);
    verified.and_then(|verified| removed.map(|()| verified))
}

async fn verify_with_scratch(
    blobs: &Blobs<'_>,
    image: &Image,
    evidence: &Evidence<'_>,
) -> Result<Verified, ActionError> {
    let (store, target) = (blobs.store, image.target.clone().unwrap_or_default());
    let contents = blobs.contents(&target).await?;
    let snapshots = store.snapshots().await.map_err(of_containerd)?;
    let mut folders = Vec::new();
    let from_the_top = contents.layers.iter().rev();
    for top in from_the_top.filter(|layer| snapshots.contains(&layer.chain_id)) {
        if let Some(held) = store.hold(&top.chain_id).await.map_err(of_containerd)? {
            folders = held;
            break;
        }
    }
    let mut record = Record {
        instance: Some(image.instance()),
        metadata_blobs: contents.metadata_blobs,
        ..Record::default()
    };
    let (mut replaced, mut parent) = (0, None);
    for (index, layer) in contents.layers.iter().enumerate() {
        let folder = folders.get(index);
        let is_old = evidence.old_snapshots.contains(&layer.chain_id);
        let mut has_blob = store.lists(&layer.blob).await.map_err(of_containerd)?;
        let is_suspect = |folder: &&_| {
            let damaged = evidence.damaged;
            evidence.was_cut || damaged.is_some_and(|it| it.damage_of_layer(folder).is_some())
        };
        if is_old && !has_blob && folder.map(|it| it.as_path()).iter().any(is_suspect) {
            blobs.fetch_discarded(&target).await?;
            has_blob = true;
        }
        if has_blob {
            if is_old || folder.is_none() {
                blobs.restore(&layer.blob).await?;
            }
            (record.layer_blobs).insert(blobs.path(&layer.blob)?, layer.blob.size);
        }
        if let Some(folder) = folder {
            if is_old && has_blob {
                replaced += repair(blobs, layer, parent, folder).await?;
            }
            let own = folder.clone();
            let files = in_thread(move || largest_files(&own)).await?;
            record.layers.insert(folder.clone(), files);
        }
        parent = Some(layer.chain_id.as_str());
    }
    if replaced > 0 {
        let files = if replaced == 1 { "file" } else { "files" };
        (blobs.work.progress).say(format!(
            "{}: replaced {replaced} damaged {files}",
            image.name
        ));
    }
    Ok(Verified {
        id: contents.id,
        is_unpacked: folders.len() == contents.layers.len(),
        was_repaired: replaced > 0,
        record,
    })
}

/// Unpacks a layer again, and returns how many entries of its folder it has replaced.
async fn repair(
    blobs: &Blobs<'_>,
    layer: &Layer,
    parent: Option<&str>,
    folder: &Path,
) -> Result<usize, ActionError> {
    let store = blobs.store;
    let scratch = store.scratch(parent).await.map_err(of_containerd)?;
    let unpacked = store.unpack(&layer.blob, &scratch).await;
    unpacked.map_err(of_containerd)?;
    let sound = scratch.folder();
    let sound = sound.ok_or_else(|| FileError::senseless(folder, "it is no layer of overlayfs"))?;
    let folder = folder.to_owned();
    Ok(in_thread(move || move_differing(&sound, &folder)).await?)
}

/// Renames the entries below `sound` that differ from those below `layer`, and counts them. It follows no links.
fn move_differing(sound: &Path, layer: &Path) -> Result<usize, FileError> {
    let entries = fs::read_dir(sound).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut moved = 0;
    for entry in entries.map_err(FileError::new("read", sound))? {
        let (from, to) = (entry.path(), layer.join(entry.file_name()));
        let is_folder = |path: &Path| path.symlink_metadata().is_ok_and(|about| about.is_dir());
        if is_folder(&from) && is_folder(&to) {
            moved += move_differing(&from, &to)?;
        } else if !are_equal(&from, &to).unwrap_or(false) {
            fs::rename(&from, &to).map_err(FileError::new("replace", &to))?;
            moved += 1;
        }
    }
    Ok(moved)
}

fn are_equal(one: &Path, other: &Path) -> io::Result<bool> {
    let (about, about_other) = (one.symlink_metadata()?, other.symlink_metadata()?);
    let traits = |it: &fs::Metadata| (it.mode(), it.uid(), it.gid(), it.len());
    if traits(&about) != traits(&about_other) {
        return Ok(false);
    }
    if about.is_symlink() {
        return Ok(fs::read_link(one)? == fs::read_link(other)?);
    }
    if !about.is_file() {
        return Ok(true);
    }
    let open = |path| File::open(path).map(|file| BufReader::with_capacity(CHUNK_BYTES, file));
    let (mut one, mut other) = (open(one)?, open(other)?);
    loop {
        let (ours, theirs) = (one.fill_buf()?, other.fill_buf()?);
        let length = ours.len().min(theirs.len());
        if length == 0 || ours[..length] != theirs[..length] {
            return Ok(ours.is_empty() && theirs.is_empty());
        }
        one.consume(length);
        other.consume(length);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::testing;

    #[test]
    fn only_entries_that_differ_are_replaced_and_no_link_is_followed() {
        let machine = testing::machine();
        let at = |path: &str| machine.paths.at(path);
        let files = [
            "same",
            "empty",
            "zeroed",
            "missing",
            "lost/file",
            "link/file",
        ];
        for file in files {
            machine.write(&format!("/sound/{file}"), "1234");
        }
        machine.write("/layer/same", "1234");
        machine.write("/layer/empty", "");
        machine.write("/layer/zeroed", [0; 4]);
        machine.write("/outside/file", "other");
        symlink(at("/outside"), at("/layer/link")).unwrap();
        let inode = || at("/layer/same").metadata().unwrap().ino();
        let before = inode();

        // A folder cannot replace a link.
        assert!(move_differing(&at("/sound"), &at("/layer")).is_err());
        assert_eq!(machine.read("/outside/file"), "other");

        fs::remove_file(at("/layer/link")).unwrap();
        assert!(move_differing(&at("/sound"), &at("/layer")).unwrap() > 0);
        for file in files {
            assert_eq!(machine.read(&format!("/layer/{file}")), "1234", "{file}");
        }
        assert_eq!(inode(), before);
    }
}
