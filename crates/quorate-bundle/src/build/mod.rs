//! Builds a bundle from Go modules. Start at [`build`].
//!
//! The unit of work is a component: one `go build`, and the files and images from its output. The *inputs* of a component are a digest of its recipe,
//! its source directory (which defines all code, because of `go.sum`), the toolchain and, for the network images, the files of the Debian root. Equal
//! inputs produce equal files. So a component is skipped if its inputs have not changed and its files are intact.

mod error;
mod source;
#[cfg(test)]
mod tests;
mod work;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

pub use self::error::BuildError;
use self::source::Source;
use self::work::Work;
use quorate_base::version::Version;

use crate::arch::Arch;
use crate::cache;
use crate::component::{Component, components};
use crate::debian_root::DebianRoot;
use crate::folder::{Folder, at};
use crate::go::{Go, Toolchain};
use crate::manifest::{BundleId, FORMAT, FileEntry, IMAGE_REPOSITORY, Manifest, Origin};
use crate::network_root::NetworkRoot;
use crate::progress::{Outcome, Progress};

/// The parameters of [`build`].
#[derive(Debug, Clone)]
pub struct BuildRequest<'a> {
    /// The Kubernetes version. The sources must have this minor version and pin exactly this patch version.
    pub kubernetes: Version,
    /// The processor of the hosts. `None` means that of this machine.
    pub arch: Option<Arch>,
    /// The directory `bundle` of the repository. It has a subdirectory with `go.mod` and `go.sum` for each component.
    pub sources: &'a Path,
    /// The output directory: a new or empty one, or that of an earlier bundle.
    pub out: &'a Path,
    /// A cache of finished components for later bundles, by the digest of their inputs. `None` disables it.
    pub cache: Option<&'a Path>,
    /// The Debian root from which to copy `nft`, `iptables` and their libraries.
    pub root: DebianRoot<'a>,
    /// The Go toolchain to use.
    pub toolchain: Toolchain,
    /// Programs that were compiled elsewhere, and take the place of a component's build.
    pub prebuilt: &'a [Prebuilt<'a>],
}

/// The programs of one component, compiled elsewhere. The caller vouches for their version.
#[derive(Debug, Clone)]
pub struct Prebuilt<'a> {
    /// The name of the component, such as `kubernetes`.
    pub component: &'a str,
    /// Its version as in its Go module, such as `v1.34.3`.
    pub version: &'a str,
    /// Where the programs come from, for the manifest.
    pub origin: &'a str,
    /// The directory with all programs of the component. Their images get the loader and libraries of the Debian root.
    pub programs: &'a Path,
}

/// The result of [`build`].
#[derive(Debug, Clone)]
pub struct BuildReport {
    /// The ID of the bundle.
    pub id: BundleId,
    /// The outcome for each component, in build order.
    pub components: Vec<(String, Outcome)>,
    /// The total size of all files, in bytes.
    pub size: u64,
    /// The duration of the build.
    pub elapsed: Duration,
}

/// Builds a bundle. Blocks the thread: for minutes with an empty Go cache, for seconds with a warm one. If nothing changed, it takes only the time to
/// hash all files.
///
/// # Errors
/// See [`BuildError`]. Components that were finished before the error are kept and not built again.
pub fn build(
    request: &BuildRequest<'_>,
    progress: &mut dyn FnMut(Progress),
) -> Result<BuildReport, BuildError> {
    let tags = request.kubernetes.kubeadm_tags()?;
    build_components(request, &components(request.kubernetes, tags), progress)
}

pub(crate) fn build_components(
    request: &BuildRequest<'_>,
    components: &[Component],
    progress: &mut dyn FnMut(Progress),
) -> Result<BuildReport, BuildError> {
    let began = Instant::now();
    let arch = request.arch.or_else(Arch::here);
    let arch = arch.ok_or(BuildError::Processor(std::env::consts::ARCH))?;
    // Find all errors in the sources before anything is compiled.
    let sources = components
        .iter()
        .map(|component| Source::find(request, component))
        .collect::<Result<Vec<_>, BuildError>>()?;
    let root = &request.root.ensure(arch, progress)?;
    let network = match components
        .iter()
        .flat_map(|component| &component.images)
        .any(|image| image.network)
    {
        true => Some(NetworkRoot::read(root, arch)?),
        false => None,
    };
    let pin = request.sources.join("toolchain");
    let pinned = fs::read_to_string(&pin).map_err(at("read", &pin))?;
    let go = Go::find(request.toolchain, pinned.trim(), arch).map_err(BuildError::Toolchain)?;
    let folder = Folder::lock(request.out)?;

    let mut files: Vec<FileEntry> = Vec::new();
    let mut images = BTreeMap::new();
    let mut outcomes = Vec::new();
    for (i, source) in sources.iter().enumerate() {
        let (name, number, of) = (source.component.name.to_owned(), i + 1, sources.len());
        progress(Progress::Started {
            name: name.clone(),
            number,
            of,
        });
        let started = Instant::now();
        let work = Work {
            source,
            arch,
            go: &go,
            root,
            network: network.as_ref(),
            folder: &folder,
        };
        let inputs = work.inputs()?;
        let (entries, outcome) = match work.unchanged(inputs) {
            Some(entries) => (entries, Outcome::Unchanged),
            None => match cache::take(request.cache, source.component.name, inputs, &folder)? {
                Some(entries) => (entries, Outcome::Cached),
                None => {
                    let entries = work.make(inputs)?;
                    cache::put(
                        request.cache,
                        source.component.name,
                        inputs,
                        &entries,
                        &folder,
                    )?;
                    (entries, Outcome::Built)
                }
            },
        };
        images.extend(
            source
                .component
                .images
                .iter()
                .map(|image| (image.role, source.reference(image))),
        );
        let bytes = entries.iter().map(|entry| entry.size).sum();
        files.extend(entries);
        if outcome != Outcome::Unchanged {
            folder.record(&keep(&files, &folder.previous))?;
        }
        progress(Progress::Finished {
            name: name.clone(),
            number,
            of,
            outcome,
            elapsed: started.elapsed(),
            bytes,
        });
        outcomes.push((name, outcome));
    }

    let manifest = Manifest {
        format: FORMAT,
        kubernetes: request.kubernetes,
        arch,
        origin: Origin::Built {
            toolchain: go.version,
            debian: network.map(|root| root.packages).unwrap_or_default(),
        },
        image_repository: IMAGE_REPOSITORY.to_owned(),
        images,
        files,
    };
    let bytes = manifest.to_bytes();
    folder.finish(&bytes, &manifest.files)?;
    Ok(BuildReport {
        id: BundleId::of(&bytes),
        components: outcomes,
        size: manifest.size(),
        elapsed: began.elapsed(),
    })
}

/// The new entries, and the old entries of all other paths.
fn keep(new: &[FileEntry], old: &[FileEntry]) -> Vec<FileEntry> {
    let left = old
        .iter()
        .filter(|old| !new.iter().any(|new| new.path == old.path));
    new.iter().chain(left).cloned().collect()
}
