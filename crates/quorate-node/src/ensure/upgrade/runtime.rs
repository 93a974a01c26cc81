//! Replaces containerd 1 before the first kubelet that needs version 2. Its configuration stays, because version 2 migrates that at each start.
//! Settings that it would lose block the upgrade.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_base::releases::NEEDS_CONTAINERD_2_SINCE;
use quorate_plan::primitives::version::Version;
use tokio::time::timeout;

use super::{
    Staged,
    checks::{self, Findings},
    kubelet::replace_in_place,
};
use crate::{
    ensure::{TOOL_WITHIN, Work, own_node, packages, previous::Previous},
    error::ActionError,
    facts::{CONTAINERD, list_images},
    images::pull,
    runtime::{containerd::CONTAINERD_CONFIG, migration, open_files, sandbox},
    system::{command::SEARCH, durable, shown},
};

const PROGRAMS: [&str; 3] = ["containerd", "containerd-shim-runc-v2", "ctr"];

/// Time for a pod to start, and for a registry to respond.
const WORKS_WITHIN: Duration = Duration::from_secs(60);

/// Finds a source for version 2, if this host needs it.
pub(super) async fn stage(
    work: &Work<'_>,
    target: Version,
    staged: &mut Staged,
    found: &mut Findings,
) -> Result<(), ActionError> {
    let node = work
        .wait_for("this host's Node object", TOOL_WITHIN, || own_node(work))
        .await?;
    if !crate::facts::compatibility::has_old_containerd(&node)
        || target.minor() < NEEDS_CONTAINERD_2_SINCE
    {
        return Ok(());
    }
    check_settings(work, found).await;
    let there = list_images(work.tools, false, TOOL_WITHIN).await?;
    staged.samples = Box::pin(pull::samples(&work.paths.at(CONTAINERD), &there)).await;
    let replaced = async {
        let by_hand = |what| ActionError::new(what, "install 2.x with `quorate maintain`");
        let folder = SEARCH
            .split(':')
            .map(Path::new)
            .find(|folder| work.paths.at(folder).join("containerd").exists())
            .ok_or_else(|| by_hand("its program was not found"))?;
        let package = match checks::is_packaged(work, &folder.join("containerd")).await? {
            true => Some(Box::pin(packages::runtime::download_second(work)).await?),
            false if work.claim.intent.bundle.id.is_empty() => {
                return Err(by_hand("no package owns it"));
            }
            false => None,
        };
        Ok((folder.to_owned(), package))
    };
    match replaced.await {
        Ok((folder, package)) => {
            (staged.old_containerd, staged.runtime_packages) =
                (Some(folder), Vec::from_iter(package))
        }
        Err(error) => found.risks.push(format!(
            "Kubernetes {target} does not support containerd 1.x, and it cannot be replaced: {}",
            shown::chain(&error)
        )),
    }
    Ok(())
}

async fn check_settings(work: &Work<'_>, found: &mut Findings) {
    match migration::look(work.paths, work.tools).await {
        Some(losses) => {
            found.blockers.extend(losses.certain);
            found.risks.extend(losses.possible);
        }
        None => found.risks.push("`containerd config dump` shows no settings of the CRI, so they were not checked for containerd 2".to_owned()),
    }
}

/// Checks that the new containerd starts a pod, and pulls from the same registries. A node is Ready without either.
pub(super) async fn works(work: &Work<'_>, staged: &Staged) -> Result<(), ActionError> {
    let socket = &work.paths.at(CONTAINERD);
    work.wait_for("containerd 2 to start a pod", WORKS_WITHIN, || async {
        match timeout(WORKS_WITHIN, sandbox::try_one(work.paths, socket)).await {
            Ok(result) => result.map_err(|status| shown::line(status.message())),
            Err(_) => Err("it does not respond".to_owned()),
        }
    })
    .await?;
    for image in &staged.samples {
        let what = format!("containerd 2 to pull {}", shown::line(image));
        work.wait_for(&what, WORKS_WITHIN, || pull::reaches(socket, image))
            .await?;
    }
    Ok(())
}

/// What a rollback puts back. The vendor's package of containerd contains runc.
pub(super) fn files(work: &Work<'_>, folder: &Path) -> Vec<PathBuf> {
    PROGRAMS
        .iter()
        .chain(&["runc"])
        .map(|name| work.paths.at(folder).join(name))
        .chain([work.paths.at(CONTAINERD_CONFIG)])
        .collect()
}

/// Installs version 2, and restarts it. Containers keep running.
pub(super) async fn replace(
    work: &Work<'_>,
    staged: &Staged,
    folder: &Path,
    previous: &Previous<'_>,
) -> Result<(), ActionError> {
    if staged.runtime_packages.is_empty() {
        replace_in_place(work, &folder.join("containerd"), &PROGRAMS).await?;
    } else {
        open_files::pin(work.paths)?;
        let installed = Box::pin(packages::runtime::install(work, &staged.runtime_packages)).await;
        // The configuration in the vendor's package turns the CRI off.
        let config = work.paths.at(CONTAINERD_CONFIG);
        match previous.copy_of(&config).exists() {
            true => previous.put_back(&config),
            false => durable::remove(&config),
        }?;
        installed?;
        work.systemctl(&["enable", "containerd.service"]).await?;
    }
    packages::runtime::restart(work).await
}
