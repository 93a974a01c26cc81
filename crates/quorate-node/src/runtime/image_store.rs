//! The blobs and the unpacked layers of containerd's images. Start at [`Store::open`].

use std::{
    collections::{BTreeSet, HashMap},
    path::{Path, PathBuf},
};

use tonic::{Code, Status};

use super::containerd_api::{Descriptor, call, call_for_stream};

const PLUGINS: &str = "/containerd.services.introspection.v1.Introspection/Plugins";
const BLOB_INFO: &str = "/containerd.services.content.v1.Content/Info";
const LIST_SNAPSHOTS: &str = "/containerd.services.snapshots.v1.Snapshots/List";
const PREPARE_SNAPSHOT: &str = "/containerd.services.snapshots.v1.Snapshots/Prepare";
const REMOVE_SNAPSHOT: &str = "/containerd.services.snapshots.v1.Snapshots/Remove";
const APPLY_LAYER: &str = "/containerd.services.diff.v1.Diff/Apply";

/// containerd's default snapshotter. It keeps each layer in a plain folder.
const SNAPSHOTTER: &str = "overlayfs";

/// The keys of Quorate's temporary snapshots. They are fixed, so that the next run removes those that a killed run has left.
const SCRATCH: &str = "quorate-scratch";
const HOLD: &str = "quorate-hold";

/// `PluginsRequest`, `InfoRequest` and `ListSnapshotsRequest`, which begin with a text.
#[derive(Clone, PartialEq, prost::Message)]
struct TextRequest {
    #[prost(string, tag = "1")]
    text: String,
}

/// `PluginsResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct Plugins {
    #[prost(message, repeated, tag = "1")]
    plugins: Vec<Plugin>,
}

/// `Plugin`, with the field that is used.
#[derive(Clone, PartialEq, prost::Message)]
struct Plugin {
    #[prost(map = "string, string", tag = "5")]
    exports: HashMap<String, String>,
}

/// `ListSnapshotsResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct Snapshots {
    #[prost(message, repeated, tag = "1")]
    snapshots: Vec<Snapshot>,
}

/// `Info`, with the field that is used.
#[derive(Clone, PartialEq, prost::Message)]
struct Snapshot {
    #[prost(string, tag = "1")]
    name: String,
}

/// `PrepareSnapshotRequest`, and `RemoveSnapshotRequest` with its first two fields.
#[derive(Clone, PartialEq, prost::Message)]
struct SnapshotRequest {
    #[prost(string, tag = "1")]
    snapshotter: String,
    #[prost(string, tag = "2")]
    key: String,
    #[prost(string, tag = "3")]
    parent: String,
    #[prost(map = "string, string", tag = "4")]
    labels: HashMap<String, String>,
}

/// A writable snapshot: `PrepareSnapshotResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Scratch {
    #[prost(message, repeated, tag = "1")]
    mounts: Vec<Mount>,
}

/// `Mount`.
#[derive(Clone, PartialEq, prost::Message)]
struct Mount {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    source: String,
    #[prost(string, tag = "3")]
    target: String,
    #[prost(string, repeated, tag = "4")]
    options: Vec<String>,
}

/// `ApplyRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct ApplyRequest {
    #[prost(message, optional, tag = "1")]
    layer: Option<Descriptor>,
    #[prost(message, repeated, tag = "2")]
    mounts: Vec<Mount>,
}

impl Scratch {
    /// The folder that receives its files.
    pub(crate) fn folder(&self) -> Option<PathBuf> {
        let bound = self.mounts.first().filter(|mount| mount.kind == "bind");
        let folder = bound.map(|mount| mount.source.as_str());
        folder.or_else(|| self.option("upperdir=")).map(Into::into)
    }

    /// The folders of the layers below it, with the lowest first.
    fn layers(&self) -> Vec<PathBuf> {
        let folders = self.option("lowerdir=").into_iter();
        let folders = folders.flat_map(|folders| folders.rsplit(':'));
        folders.map(Into::into).collect()
    }

    fn option(&self, prefix: &str) -> Option<&str> {
        let mut options = self.mounts.first()?.options.iter();
        options.find_map(|option| option.strip_prefix(prefix))
    }
}

/// The storage of a running containerd.
pub(crate) struct Store {
    socket: PathBuf,
    /// The folder of the content store.
    pub(crate) folder: PathBuf,
}

impl Store {
    /// Asks containerd where it keeps blobs. Owners may have moved its root.
    pub(crate) async fn open(socket: &Path) -> Result<Self, Status> {
        let filter = text("type==io.containerd.content.v1");
        let Plugins { plugins } = call(socket, PLUGINS, filter).await?;
        let root = plugins.iter().find_map(|plugin| plugin.exports.get("root"));
        let root = root.ok_or_else(|| Status::not_found("it names no content store"))?;
        Ok(Self {
            socket: socket.to_owned(),
            folder: root.into(),
        })
    }

    /// Whether containerd's database lists a blob. That says nothing about its file.
    pub(crate) async fn lists(&self, blob: &Descriptor) -> Result<bool, Status> {
        found(call(&self.socket, BLOB_INFO, text(&blob.digest)).await)
    }

    /// The names of all snapshots. That of an unpacked layer is its chain ID.
    pub(crate) async fn snapshots(&self) -> Result<BTreeSet<String>, Status> {
        let parts: Vec<Snapshots> =
            match call_for_stream(&self.socket, LIST_SNAPSHOTS, text(SNAPSHOTTER)).await {
                // This snapshotter is not loaded, so the images are in another one.
                Err(status) if status.code() == Code::InvalidArgument => Vec::new(),
                result => result?,
            };
        let all = parts.into_iter().flat_map(|part| part.snapshots);
        Ok(all.map(|snapshot| snapshot.name).collect())
    }

    /// Keeps a layer and those below it until [`Self::remove_temporary`], and returns their folders, with the lowest first. containerd only names them in
    /// the mount of a snapshot on top. `None`: it has collected the layer as garbage, as it may until an image is unpacked completely.
    pub(crate) async fn hold(&self, top: &str) -> Result<Option<Vec<PathBuf>>, Status> {
        match self.replace(HOLD, Some(top)).await {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            result => result.map(|snapshot| Some(snapshot.layers())),
        }
    }

    /// Replaces the snapshot for unpacking by an empty one, on top of `parent`.
    pub(crate) async fn scratch(&self, parent: Option<&str>) -> Result<Scratch, Status> {
        self.replace(SCRATCH, parent).await
    }

    async fn replace(&self, key: &str, parent: Option<&str>) -> Result<Scratch, Status> {
        self.remove(key).await?;
        // Without this label, containerd collects it as garbage.
        let keeps = ("containerd.io/gc.root".to_owned(), "quorate".to_owned());
        let request = SnapshotRequest {
            parent: parent.unwrap_or_default().to_owned(),
            labels: [keeps].into(),
            ..snapshot_request(key)
        };
        call(&self.socket, PREPARE_SNAPSHOT, request).await
    }

    pub(crate) async fn remove_temporary(&self) -> Result<(), Status> {
        self.remove(SCRATCH).await?;
        self.remove(HOLD).await
    }

    async fn remove(&self, key: &str) -> Result<(), Status> {
        found(call(&self.socket, REMOVE_SNAPSHOT, snapshot_request(key)).await).map(drop)
    }

    /// Lets containerd unpack a layer, as it does in an import.
    pub(crate) async fn unpack(&self, layer: &Descriptor, into: &Scratch) -> Result<(), Status> {
        let request = ApplyRequest {
            layer: Some(layer.clone()),
            mounts: into.mounts.clone(),
        };
        call(&self.socket, APPLY_LAYER, request).await
    }
}

fn text(text: &str) -> TextRequest {
    TextRequest { text: text.into() }
}

fn snapshot_request(key: &str) -> SnapshotRequest {
    SnapshotRequest {
        snapshotter: SNAPSHOTTER.into(),
        key: key.into(),
        ..SnapshotRequest::default()
    }
}

fn found(result: Result<(), Status>) -> Result<bool, Status> {
    match result {
        Err(status) if status.code() == Code::NotFound => Ok(false),
        result => result.map(|()| true),
    }
}
