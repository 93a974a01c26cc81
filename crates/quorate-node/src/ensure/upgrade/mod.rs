//! An upgrade on this host. [`staged`] prepares and checks everything; then [`control_plane`], [`addons`] and [`kubelet`] each replace one part, and
//! put it back if it does not become healthy.

pub(super) mod addons;
mod checks;
pub(super) mod configuration;
mod control_plane;
mod images;
mod kubelet;
pub(super) mod merge;
mod part;
mod runtime;
mod staged;
mod takeover;
mod unpacked;

pub(super) use addons::unfinished;

use std::{collections::BTreeMap, path::PathBuf};

use nix::sys::statvfs::{FsFlags, statvfs};
use quorate_plan::{
    Permit,
    primitives::{image::Image, version::Version},
    state,
};
use serde::{Deserialize, Serialize};

use super::{Act, TOOL_WITHIN, Work, static_pods::HEALTHY_WITHIN};
use crate::{
    error::ActionError,
    facts::{self, Installed, maintenance::UPGRADE},
    runtime::containers::ctr,
    system::{durable, paths::Paths, removal},
};

/// What was prepared. It stays on the host, because manifests may contain secrets.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Staged {
    /// The new images by component.
    images: BTreeMap<String, String>,
    /// Whether they are the bundle's, which kubeadm only finds if its configuration names them.
    is_bundled: bool,
    /// The manifests that kubeadm renders for the old version, by component.
    old: BTreeMap<String, String>,
    /// Those for the new version.
    new: BTreeMap<String, String>,
    /// The path of the kubelet.
    kubelet: PathBuf,
    /// Downloaded packages, in apt's notation.
    packages: Vec<String>,
    /// The same for updates of containerd and the CNI plugins.
    #[serde(default)]
    runtime_packages: Vec<String>,
    /// The folder of a containerd 1 that is replaced: by those packages, or else by the programs of the bundle.
    #[serde(default)]
    old_containerd: Option<PathBuf>,
    /// Images that it can pull, one of each registry. Its successor has to pull them too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    samples: Vec<String>,
    /// The names of the owner's static pods that run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    static_pods: Vec<String>,
}

impl Staged {
    fn path(paths: &Paths) -> PathBuf {
        folder(paths).join("staged.json")
    }

    fn read(paths: &Paths) -> Result<Self, ActionError> {
        durable::read_json(&Self::path(paths))?.ok_or_else(not_staged)
    }

    fn write(&self, paths: &Paths) -> Result<(), ActionError> {
        Ok(durable::write_json(&Self::path(paths), self)?)
    }
}

fn not_staged() -> ActionError {
    ActionError::new(
        "this host has no staged upgrade",
        format!("delete /var/lib/quorate/{UPGRADE} on this host, and run `quorate upgrade` again"),
    )
}

fn folder(paths: &Paths) -> PathBuf {
    paths.state("upgrade")
}

/// The path of a program in the new bundle, or from the new official packages.
fn new_program(work: &Work<'_>, name: &str) -> String {
    let intent = &work.claim.intent;
    let programs = match intent.spec.official() {
        Some(_) => unpacked::programs(work.paths),
        None => work.paths.bundle(&intent.bundle.id).join("bin"),
    };
    programs.join(name).display().to_string()
}

/// Whether `new` is a later version of the same component. An owner may run a newer etcd or CoreDNS than kubeadm's, and keeps it.
fn supersedes(new: &str, old: &str) -> bool {
    Image::of(new).name == Image::of(old).name
        && Version::of_image(old).is_some_and(|old| Version::of_image(new) > Some(old))
}

impl Act for state::UpgradeFinished {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let staged: Staged = durable::read_json(&Staged::path(work.paths))?.unwrap_or_default();
        // After an abandoned upgrade, the old images are the ones that run.
        let record = work.seen.host(work.node)?.upgrade()?;
        let is_complete =
            record.is_some_and(|record| record.version == work.claim.intent.spec.kubernetes);
        for image in facts::list_images(work.tools, true, TOOL_WITHIN).await? {
            // Running pods still use the old sandbox image.
            if is_complete
                && staged
                    .images
                    .iter()
                    .any(|(role, new)| role != "pause" && supersedes(new, &image))
            {
                work.tools
                    .run(ctr().args(["images", "label", &image, "io.cri-containerd.pinned="]))
                    .await?;
            }
        }
        let installed = Installed::read(work.paths)?.map(|installed| installed.bundle);
        for id in work.seen.host(work.node)?.bundles.get()? {
            let bundle = work.paths.bundle(id);
            // Local hosts have their first bundle mounted.
            let is_mounted =
                statvfs(&bundle).is_ok_and(|about| about.flags().contains(FsFlags::ST_RDONLY));
            if *id != work.claim.intent.bundle.id && Some(id) != installed.as_ref() && !is_mounted {
                // A partly deleted bundle must not count as complete.
                let obsolete = folder(work.paths).join(id);
                durable::private_folder(&folder(work.paths))?;
                durable::rename(&bundle, &obsolete)?;
            }
        }
        forget(work.paths)
    }
}

/// Removes the traces of an upgrade.
pub(super) fn forget(paths: &Paths) -> Result<(), ActionError> {
    removal::remove_folder(&folder(paths))?;
    Ok(durable::remove(&paths.state(UPGRADE))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_an_earlier_release_is_read() {
        crate::released_tests::is_read_as::<Staged>("upgrade/staged.json");
    }

    #[test]
    fn only_older_images_of_the_same_component_are_superseded() {
        let new = "mirror:5000/coredns/coredns:v1.14.2";
        assert!(supersedes(new, "registry.k8s.io/coredns:v1.13.1@sha256:12"));
        for kept in [
            "x/coredns:v1.15.0",
            "x/coredns:latest",
            "x/our-dns:v1.0.0",
            new,
        ] {
            assert!(!supersedes(new, kept), "{kept}");
        }
    }
}
