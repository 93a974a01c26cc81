//! Replaces the static pods of a control-plane node, and puts the previous ones back if they do not become healthy. etcd's data is never touched.

use std::path::Path;

use quorate_plan::{
    Permit,
    control_plane::pods::{API_SERVER, STATIC_PODS},
    observation::UpgradePart,
    primitives::version::Version,
    state,
};

use super::{HEALTHY_WITHIN, Staged, images::get_images, merge, part, supersedes};
use crate::{
    ensure::{
        ANSWER_WITHIN, Act, Work, own_api, required,
        static_pods::{self, Manifests},
    },
    error::ActionError,
    facts,
    kubernetes::{clients, yaml},
    system::{
        durable::{self, FileError},
        shown,
    },
};

impl Act for state::ControlPlaneUpgraded {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        if self.votes {
            required(self, permit)?;
        }
        let paths = work.paths;
        let staged = Staged::read(paths)?;
        // Days may have passed since they were staged.
        get_images(work, &staged).await?;
        let (mut old, mut new) = (Manifests::new(), Manifests::new());
        for name in STATIC_PODS {
            new.insert(
                name.to_owned(),
                upgraded(&staged, name, &paths.manifest(name))?,
            );
        }
        let previous = part::begin(
            paths,
            UpgradePart::ControlPlane,
            &STATIC_PODS.map(|name| paths.manifest(name)),
        )?;
        for name in STATIC_PODS {
            old.insert(
                name.to_owned(),
                read(&previous.copy_of(&paths.manifest(name)))?,
            );
        }
        let Err(error) = switch(work, &new).await else {
            return part::settle(paths, true);
        };
        work.progress
            .say("the new version is not healthy: rolling back");
        // If the new etcd does not run, the old one is tried in any case: it refuses data of a newer cluster version.
        let etcd = clients::etcd(paths, clients::LOCAL_ETCD)?;
        let keeps_etcd = etcd.status(ANSWER_WITHIN).await.is_ok_and(|status| {
            !may_downgrade_etcd(work, version(&old["etcd"]), Version::parse(&status.version))
        });
        if keeps_etcd {
            old.insert("etcd".to_owned(), new["etcd"].clone());
        }
        let outcome = match switch(work, &old).await {
            Ok(()) => {
                part::settle(paths, keeps_etcd)?;
                "it was rolled back, and the previous version is healthy".to_owned()
            }
            Err(again) if !self.votes => format!(
                "the rollback failed too ({}): restore the backup with the previous version in the cluster file",
                shown::chain(&again)
            ),
            Err(again) => {
                let has_lost_etcd = etcd.status(ANSWER_WITHIN).await.is_err();
                if has_lost_etcd {
                    part::lose_etcd(paths)?;
                }
                let node = work.node;
                let is_last =
                    !may_downgrade_etcd(work, version(&old["etcd"]), version(&new["etcd"]));
                let next = match has_lost_etcd && is_last {
                    true => format!(
                        "the next run removes the etcd member of {node}, and joins it again as a learner"
                    ),
                    false => format!("run `quorate replace {node}`"),
                };
                format!("the rollback failed too ({}): {next}", shown::chain(&again))
            }
        };
        Err(ActionError::NotUpgraded {
            cause: shown::chain(&error),
            outcome,
        })
    }
}

/// The new text of the manifest in this file.
pub(super) fn upgraded(staged: &Staged, name: &str, file: &Path) -> Result<String, ActionError> {
    let current = read(file)?;
    let running = facts::parse_manifest(file, &current)?.image;
    let merged = || {
        let new = staged.images.get(name)?;
        let is_same_version = Version::of_image(new) == Version::of_image(&running);
        let image = if name != "etcd" || is_same_version || supersedes(new, &running) {
            new
        } else {
            &running
        };
        merge::manifest(
            staged.old.get(name)?,
            staged.new.get(name)?,
            &current,
            image,
        )
    };
    Ok(merged().ok_or_else(|| {
        FileError::senseless(file, "it cannot be merged with kubeadm's new manifest")
    })?)
}

fn read(file: &Path) -> Result<String, FileError> {
    durable::read_text(file)?.ok_or_else(|| FileError::senseless(file, "it is missing"))
}

fn version(manifest: &str) -> Option<Version> {
    Version::of_image(yaml::parse(manifest)?["spec"]["containers"][0]["image"].as_str()?)
}

/// etcd raises its cluster version once all members run a new minor version. From then on the old program cannot read the data.
fn may_downgrade_etcd(work: &Work<'_>, old: Option<Version>, new: Option<Version>) -> bool {
    let minor = |version: Option<Version>| version.map(Version::minor);
    let others = work.seen.etcd.iter().filter(|(node, _)| *node != work.node);
    let mut views = others.filter_map(|(_, view)| view.get().ok()?.as_ref());
    minor(old) == minor(new) || views.any(|view| minor(Version::parse(&view.version)) == minor(old))
}

/// Replaces the pods, and waits until the API server reports the version of its manifest.
async fn switch(work: &Work<'_>, manifests: &Manifests) -> Result<(), ActionError> {
    Box::pin(static_pods::switch(work, manifests)).await?;
    let (api, wanted) = (own_api(work)?, version(&manifests[API_SERVER]));
    work.wait_for("the control plane", HEALTHY_WITHIN, || async {
        static_pods::are_healthy(work).await?;
        let served = api
            .get("/version", ANSWER_WITHIN)
            .await
            .map_err(|error| shown::chain(&error))?;
        match served["gitVersion"].as_str().and_then(Version::parse) == wanted {
            true => Ok(()),
            false => Err(format!("the API server reports {}", served["gitVersion"])),
        }
    })
    .await
}
