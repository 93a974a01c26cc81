//! Chooses the package of containerd 2: the distribution's, or else its vendor's. A containerd that is installed stays.

use std::{collections::BTreeMap, fs};

use quorate_plan::spec::Official;

use super::{
    Format, apt, known, listed,
    manager::Manager,
    newest,
    repository::{CONTAINERD, Repository},
};
use crate::{
    error::ActionError,
    system::{command::installed, durable},
};

/// The vendor's package. It contains runc, and replaces the distribution's.
const VENDORS: &str = "containerd.io";

/// The names of the package in order of preference. The host's owner may have configured the vendor's repository.
pub(super) const NAMES: [&str; 2] = ["containerd", VENDORS];

/// The folder in which runc keeps the containers of Podman and CRI-O.
const CONTAINERS_OF_RUNC: &str = "/run/runc";

/// The packages that this host lacks to run containers. `needs_lists`: other packages are about to be installed, with their dependencies.
pub(super) async fn wanted(
    manager: &Manager<'_>,
    official: &Official,
    needs_lists: bool,
) -> Result<Vec<String>, ActionError> {
    let paths = manager.work.paths;
    let chose_vendor = paths.at(manager.format.source_file(CONTAINERD)).exists();
    // An interrupted installation may have left the program without the rest of its package.
    let is_there = installed(paths, "containerd")
        && (!chose_vendor
            || paths.at("/usr/local/bin/containerd").exists()
            || !manager.installed(&NAMES).await?.is_empty());
    if needs_lists || !is_there {
        manager.refresh_if_possible().await;
    }
    if is_there {
        if chose_vendor {
            manager.keep(&vendor(manager, official)?).await?;
        }
        if installed(paths, "runc") {
            return Ok(Vec::new());
        }
        known(manager, "runc").await?;
        return Ok(vec!["runc".to_owned()]);
    }
    let found = if chose_vendor {
        None
    } else {
        offered(manager).await?
    };
    let package = match found {
        Some(package) => package,
        None => of_the_vendor(manager, &vendor(manager, official)?).await?,
    };
    displaces_nothing(manager, &package).await?;
    Ok(vec![package])
}

/// The package that replaces a containerd 1. Only official components add the vendor's repository for it.
pub(super) async fn successor(
    manager: &Manager<'_>,
    official: Option<&Official>,
) -> Result<String, ActionError> {
    let package = match (offered(manager).await?, official) {
        (Some(package), _) => package,
        (None, Some(official)) => of_the_vendor(manager, &vendor(manager, official)?).await?,
        (None, None) => {
            return Err(ActionError::new(
                "this host's repositories offer no containerd 2",
                "add Docker's repository there",
            ));
        }
    };
    displaces_nothing(manager, &package).await?;
    Ok(package)
}

pub(super) fn vendor(
    manager: &Manager<'_>,
    official: &Official,
) -> Result<Repository, ActionError> {
    let release = durable::read_text(&manager.work.paths.at("/etc/os-release"))?;
    Repository::of_containerd(official, &release.unwrap_or_default())
}

/// The newest containerd 2 in the host's repositories.
async fn offered(manager: &Manager<'_>) -> Result<Option<String>, ActionError> {
    let offered = without_pinned(manager, manager.offered(None, &NAMES).await?).await?;
    Ok(NAMES
        .into_iter()
        .find_map(|name| Some(format!("{name}={}", newest(offered.get(name)?, is_second)?))))
}

/// Removes the versions that the owner's pins exclude. apt installs a version that is named in spite of them.
async fn without_pinned(
    manager: &Manager<'_>,
    mut offered: BTreeMap<String, Vec<String>>,
) -> Result<BTreeMap<String, Vec<String>>, ActionError> {
    if manager.format == Format::Deb {
        let permitted = apt::permitted(&manager.runner.run(apt::policy(&NAMES)).await?);
        for (name, versions) in &mut offered {
            versions.retain(|version| permitted.get(name).is_none_or(|all| all.contains(version)));
        }
    }
    Ok(offered)
}

/// Whether this is a version 2.x, with or without an epoch.
fn is_second(version: &str) -> bool {
    let version = version.split_once(':').map_or(version, |(_, rest)| rest);
    version.starts_with("2.")
}

async fn of_the_vendor(manager: &Manager<'_>, vendor: &Repository) -> Result<String, ActionError> {
    manager.is_not_configured(vendor)?;
    manager.add(vendor).await?;
    let offered = manager.offered(Some(vendor), &[VENDORS]).await?;
    let mut offered = without_pinned(manager, offered).await?;
    let offered = offered.remove(VENDORS).unwrap_or_default();
    match newest(&offered, is_second) {
        Some(version) => Ok(format!("{VENDORS}={version}")),
        None => Err(ActionError::because(
            format!("{} does not offer {VENDORS} 2.x", vendor.url),
            format!("it has {}", listed(&offered)),
            "update the mirror in `components.containerd.repository`, check apt's pins or dnf's exclusions, or install containerd 2 on this host yourself",
        )),
    }
}

/// Checks that the package removes nothing but an earlier containerd, and a runc that is not in use. dnf removes no conflicting package by itself.
async fn displaces_nothing(manager: &Manager<'_>, package: &str) -> Result<(), ActionError> {
    let paths = manager.work.paths;
    if manager.format == Format::Deb {
        let mut removed = apt::removed_for(&manager.runner, package).await?;
        removed.retain(|name| name != "runc" && !NAMES.contains(&name.as_str()));
        if !removed.is_empty() {
            return Err(ActionError::because(
                format!("installed packages conflict with {package}"),
                removed.join(", "),
                "remove them if nothing needs them, or install containerd 2 on this host yourself",
            ));
        }
    }
    if !package.starts_with(VENDORS) || !installed(paths, "runc") {
        return Ok(());
    }
    let containers = fs::read_dir(paths.at(CONTAINERS_OF_RUNC));
    if containers.is_ok_and(|mut containers| containers.next().is_some()) {
        return Err(ActionError::new(
            format!(
                "{VENDORS} would replace runc, which still has containers in {CONTAINERS_OF_RUNC}"
            ),
            "stop them (`runc list` shows them), or install containerd 2 on this host yourself",
        ));
    }
    let line = format!("{VENDORS} replaces the distribution's runc with its own");
    manager.work.progress.say(line);
    Ok(())
}
