//! A *bundle*: a directory with the components of one Kubernetes version, and a manifest with the hash of every file.
//!
//! Start at [`Bundle`], which reads a bundle. [`build`] creates one from Go modules, [`fetch`] downloads one from a mirror of the official release,
//! and [`verify`] finds files that differ from the manifest. This crate has no dependency on clusters.

mod arch;
mod build;
mod bundle;
mod cache;
mod component;
mod debian_root;
mod digest;
mod elf;
mod fetch;
mod folder;
mod go;
mod go_mod;
mod image;
mod manifest;
mod network_root;
mod progress;
mod sources;
mod verify;

pub use arch::Arch;
pub use build::{BuildError, BuildReport, BuildRequest, Prebuilt, build};
pub use bundle::{Bundle, BundleError, BundleImage, Summary, list, show};
pub use debian_root::DebianRoot;
pub use digest::{DigestError, Sha256};
pub use fetch::{FetchError, FetchReport, FetchRequest, KUBERNETES, fetch, fetch_programs};
pub use folder::FolderError;
pub use go::{GoError, Toolchain};
pub use manifest::{
    BundleId, BundlePath, FORMAT, FileEntry, IMAGE_REPOSITORY, ImageRole, Manifest, ManifestError,
    Origin, PathError, Role,
};
pub use network_root::NetworkRootError;
pub use progress::{Outcome, Progress};
pub use sources::write_sources;
pub use verify::{Difference, Wrong, verify};
