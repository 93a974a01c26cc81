//! Installs components from packages: kubelet, kubeadm and kubectl in one exact version from a signed repository, which are then held, and
//! containerd. Start at [`install`].
//!
//! Packages without a valid signature are not installed, no package is downgraded, and a package that is held at another version stays.

mod apt;
mod containerd;
mod dnf;
mod format;
mod lock;
mod manager;
mod openpgp;
mod renewal;
mod repository;
mod runner;
pub(super) mod runtime;

use std::{collections::BTreeMap, path::Path};

use quorate_plan::spec::Packages;

pub(super) use self::format::Format;
use self::{manager::Manager, repository::Repository, runner::Purpose};
use super::{TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    system::{
        command::{Command, installed},
        paths::Paths,
    },
};

/// Folders with programs that belong to no package, and come first in `PATH`.
const LOCAL: [&str; 2] = ["/usr/local/sbin", "/usr/local/bin"];

/// The package with the CNI plugins, which has its own releases.
const CNI: &str = "kubernetes-cni";

/// The files with which repositories may be configured on a host.
pub(super) fn files() -> impl Iterator<Item = String> {
    [Format::Deb, Format::Rpm].into_iter().flat_map(|format| {
        [repository::KUBERNETES, repository::CONTAINERD]
            .into_iter()
            .flat_map(move |id| [format.source_file(id), format.key_file(id)])
    })
}

/// Ensures that the packages are installed in their version, and held. Returns their versions with the revision.
pub(super) async fn install(
    work: &Work<'_>,
    packages: &Packages,
) -> Result<BTreeMap<String, String>, ActionError> {
    if packages.official.is_none() && Format::of(work.paths) != Some(Format::Deb) {
        return Err(ActionError::new(
            "this host has no `apt-get`, so it is not a Debian-based system",
            "let `components.source` be `official`, which also works with dnf, or `bundle`, which needs no packages",
        ));
    }
    let manager = Manager::new(work, Some(packages))?;
    nothing_in_the_way(work.paths)?;
    manager.finish_what_was_begun().await?;
    let missing = missing(&manager, packages).await?;
    let repository = Repository::of_kubernetes(packages, manager.format);
    let owners_entry = match packages.official {
        Some(_) => manager.is_not_configured(&repository),
        None => Ok(()),
    };
    let mut wanted = Vec::new();
    if missing.is_empty() {
        // A host that was reset for its replacement keeps the packages and the repository of its owner.
        if owners_entry.is_ok() {
            manager.keep(&repository).await?;
        }
    } else {
        owners_entry?;
        manager.add(&repository).await?;
        wanted = chosen(&manager, &repository, packages, &missing).await?;
    }
    match &packages.official {
        Some(official) => {
            let needs_lists = !wanted.is_empty();
            wanted.extend(containerd::wanted(&manager, official, needs_lists).await?);
            if manager.installed(&[CNI]).await?.is_empty() {
                wanted.push(CNI.to_owned());
            }
        }
        None if installed(work.paths, "containerd") => {}
        None => {
            known(&manager, "containerd").await?;
            wanted.push("containerd".to_owned());
        }
    }
    if !wanted.is_empty() {
        manager.install(Purpose::Install, &wanted).await?;
    }
    let versions = held(&manager, packages).await?;
    as_they_say(work, packages).await?;
    Ok(versions)
}

/// Writes the files of those repositories whose name is `chosen`. apt cannot update its lists while a key is missing.
pub(super) async fn configure_again(
    work: &Work<'_>,
    chosen: &(dyn Fn(&str) -> bool + Sync),
) -> Result<(), ActionError> {
    let Some(packages) = &work.claim.intent.spec.packages else {
        return Ok(());
    };
    if chosen(repository::KUBERNETES) {
        let manager = Manager::new(work, Some(packages))?;
        manager
            .keep(&Repository::of_kubernetes(packages, manager.format))
            .await?;
    }
    if let Some(official) = packages
        .official
        .as_ref()
        .filter(|_| chosen(repository::CONTAINERD))
    {
        let manager = Manager::new(work, Some(packages))?;
        manager
            .keep(&containerd::vendor(&manager, official)?)
            .await?;
    }
    Ok(())
}

/// Downloads the packages of an upgrade, and returns them as `NAME=VERSION`. Without `packages`, the host's own repositories come before
/// that of the cluster file.
pub(super) async fn download(
    work: &Work<'_>,
    packages: Option<&Packages>,
    kubernetes: &str,
) -> Result<Vec<String>, ActionError> {
    let manager = Manager::new(work, work.claim.intent.spec.packages.as_ref())?;
    let there = manager.installed(&Packages::NAMES).await?;
    let names: Vec<&str> = there.keys().map(String::as_str).collect();
    let (named, mut own) = (packages.or(work.claim.intent.spec.packages.as_ref()), None);
    if packages.is_none() {
        // An old host may list a repository that no longer exists.
        match named {
            Some(named) => {
                // An earlier upgrade may have added the repository.
                let repository = Repository::of_kubernetes(named, manager.format);
                renewal::of_this_host(&manager.runner, manager.format, &repository).await?;
                manager.refresh_if_possible().await;
            }
            None => manager.refresh_all().await?,
        }
        let offered = manager
            .offered(None, &["kubelet"])
            .await?
            .remove("kubelet")
            .unwrap_or_default();
        own = newest(&offered, |one| one.starts_with(&format!("{kubernetes}-"))).cloned();
    }
    let wanted = match (own, named) {
        (Some(version), _) => names
            .iter()
            .map(|name| format!("{name}={version}"))
            .collect(),
        (None, Some(packages)) => {
            let packages = packages.for_version(kubernetes);
            let repository = Repository::of_kubernetes(&packages, manager.format);
            manager.is_not_configured(&repository)?;
            manager.add(&repository).await?;
            chosen(&manager, &repository, &packages, &names).await?
        }
        (None, None) => {
            return Err(ActionError::new(
                format!("this host's repositories do not offer the package kubelet {kubernetes}"),
                format!(
                    "each minor version has its own repository: change it in {}, or use `source: official`",
                    manager.format.sources()
                ),
            ));
        }
    };
    manager.install(Purpose::Download, &wanted).await?;
    Ok(wanted)
}

/// Installs what [`download`] has returned, and holds it.
pub(super) async fn upgrade(work: &Work<'_>, wanted: &[String]) -> Result<(), ActionError> {
    let manager = Manager::new(work, work.claim.intent.spec.packages.as_ref())?;
    manager.finish_what_was_begun().await?;
    manager.install(Purpose::Upgrade, wanted).await?;
    let names = wanted.iter().filter_map(|one| one.split('=').next());
    manager.hold(&names.collect::<Vec<_>>()).await
}

/// Ensures that a package of the distribution is installed, in any version.
pub(super) async fn of_the_distribution(work: &Work<'_>, name: &str) -> Result<(), ActionError> {
    let manager = Manager::new(work, work.claim.intent.spec.packages.as_ref())?;
    manager.finish_what_was_begun().await?;
    manager.refresh_if_possible().await;
    known(&manager, name).await?;
    manager.install(Purpose::Install, &[name.to_owned()]).await
}

/// Checks that the programs of the packages are the ones that run.
fn nothing_in_the_way(paths: &Paths) -> Result<(), ActionError> {
    for folder in LOCAL {
        for name in Packages::NAMES {
            let program = Path::new(folder).join(name);
            if paths.at(&program).exists() {
                return Err(ActionError::new(
                    format!(
                        "{} would run instead of the package's {name}",
                        program.display()
                    ),
                    "move it away, if nothing needs it",
                ));
            }
        }
    }
    Ok(())
}

/// The packages that are not installed in their version.
async fn missing(
    manager: &Manager<'_>,
    packages: &Packages,
) -> Result<Vec<&'static str>, ActionError> {
    let there = manager.installed(&Packages::NAMES).await?;
    let mut missing = Vec::new();
    for name in Packages::NAMES {
        match there.get(name) {
            Some(package) if packages.accepts(&package.version) => {}
            // apt itself refuses to downgrade a package, or to change a held one. dnf would do both.
            Some(package) if manager.format == Format::Rpm => {
                return Err(ActionError::new(
                    format!(
                        "this host already has {name} {}, not {}",
                        package.version, packages.version
                    ),
                    "`quorate upgrade` changes the version of a node; on a new host remove the package; after an interrupted dnf run `dnf remove --duplicates`",
                ));
            }
            Some(_) | None => missing.push(name),
        }
    }
    Ok(missing)
}

/// The newest revision of these packages in the wanted version, as `NAME=VERSION`.
async fn chosen(
    manager: &Manager<'_>,
    repository: &Repository,
    packages: &Packages,
    names: &[&str],
) -> Result<Vec<String>, ActionError> {
    let offered = manager.offered(Some(repository), names).await?;
    let choose = |name: &&str| {
        let there = offered.get(*name).map_or(&[][..], Vec::as_slice);
        if let Some(version) = newest(there, |version| packages.accepts(version)) {
            return Ok(format!("{name}={version}"));
        }
        Err(ActionError::because(
            format!(
                "{} does not offer {name} {}",
                repository.url, packages.version
            ),
            format!("it has {}", listed(there)),
            match packages.official {
                Some(_) => {
                    "let `kubernetes`, and `components.version` if you have set it, name a version that is there"
                }
                None => {
                    "let `components.version` name one that is there, or `components.repository` the repository of that version"
                }
            },
        ))
    };
    names.iter().map(choose).collect()
}

fn listed(versions: &[String]) -> String {
    match versions {
        [] => "no version of it".to_owned(),
        some => some.join(", "),
    }
}

/// The fitting version with the highest numbers.
fn newest(versions: &[String], fits: impl Fn(&str) -> bool) -> Option<&String> {
    let fitting = versions.iter().filter(|one| fits(one));
    fitting.max_by_key(|version| numbers(version))
}

fn numbers(version: &str) -> Vec<u64> {
    let parts = version.split(|c: char| !c.is_ascii_digit());
    parts.filter_map(|part| part.parse().ok()).collect()
}

/// Checks that the distribution has a package, and fetches its lists if they do not show it.
async fn known(manager: &Manager<'_>, name: &str) -> Result<(), ActionError> {
    if manager.offered(None, &[name]).await?.contains_key(name) {
        return Ok(());
    }
    manager.refresh_all().await?;
    if manager.offered(None, &[name]).await?.contains_key(name) {
        return Ok(());
    }
    Err(ActionError::new(
        format!("the distribution's repositories do not offer the package {name}"),
        format!(
            "look at {} on this host, or install it",
            manager.format.sources()
        ),
    ))
}

/// Holds the packages, checks that they are installed, and returns their versions.
async fn held(
    manager: &Manager<'_>,
    packages: &Packages,
) -> Result<BTreeMap<String, String>, ActionError> {
    let there = manager.installed(&Packages::NAMES).await?;
    let loose = there.iter().filter(|(_, package)| !package.held);
    let loose: Vec<&str> = loose.map(|(name, _)| name.as_str()).collect();
    if !loose.is_empty() {
        manager.hold(&loose).await?;
    }
    let missing = missing(manager, packages).await?;
    if !missing.is_empty() {
        return Err(ActionError::new(
            format!(
                "the package manager does not list {} at {} after their installation",
                missing.join(", "),
                packages.version
            ),
            "`dpkg --audit` or `dnf check` on this host shows the problem",
        ));
    }
    let versions = there.into_iter().map(|(name, one)| (name, one.version));
    Ok(versions.collect())
}

/// Checks that the installed program has the version of the package.
async fn as_they_say(work: &Work<'_>, packages: &Packages) -> Result<(), ActionError> {
    let version = Command::new("kubeadm", TOOL_WITHIN).args(["version", "--output", "short"]);
    let text = work.tools.run(version).await?.text()?;
    let said = text.trim().trim_start_matches('v');
    let kubernetes = packages.kubernetes();
    if said == kubernetes {
        return Ok(());
    }
    Err(ActionError::because(
        format!(
            "the package kubeadm {} does not contain kubeadm {kubernetes}",
            packages.version
        ),
        format!("it has {said}"),
        "ask the repository's operator: the package does not match its version",
    ))
}

#[cfg(test)]
mod official_tests;
#[cfg(test)]
mod renewal_tests;
#[cfg(test)]
mod tests;
