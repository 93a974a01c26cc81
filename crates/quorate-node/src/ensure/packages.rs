//! Installs components from packages: kubelet, kubeadm and kubectl in one exact version from a signed repository, which are then held, and containerd
//! from the distribution. Start at [`install`].
//!
//! Packages without a signature by the repository's key are not installed, no package is downgraded, and a package that is held at another version
//! stays. apt refuses all of that, and its error is passed on.

use std::{collections::BTreeMap, path::Path, time::Duration};

use quorate_plan::spec::Packages;

use super::{TOOL_WITHIN, Work, dpkg_lock::run_alone};
use crate::{
    command::installed,
    command::{Command, CommandError},
    durable,
    error::ActionError,
    facts::packages as installed_packages,
    paths::Paths,
};

/// The apt source of the repository.
pub(super) const SOURCE: &str = "/etc/apt/sources.list.d/quorate-kubernetes.list";

/// The key that signs the repository, and no other one.
pub(super) const KEY: &str = "/etc/apt/keyrings/quorate-kubernetes.asc";

/// Time limit for the download of a package list.
const LISTS_WITHIN: Duration = Duration::from_secs(120);

/// Time limit for the installation: a hundred megabytes over a slow connection.
const INSTALL_WITHIN: Duration = Duration::from_secs(400);

/// Folders with programs that belong to no package, and come first in `PATH`.
const LOCAL: [&str; 2] = ["/usr/local/sbin", "/usr/local/bin"];

/// apt's errors for an invalid signature. Since Debian 13, apt uses `sqv`.
const UNSIGNED: [&str; 8] = [
    "/sqv returned an error code",
    "NO_PUBKEY",
    "BADSIG",
    "EXPKEYSIG",
    "REVKEYSIG",
    "NODATA",
    "is not signed",
    "not valid",
];

/// Give up early on a mirror that does not respond.
const APT: [&str; 2] = ["-o", "Acquire::http::Timeout=30"];

/// After a rollback, dpkg lists the new version although the previous kubelet is in place.
const UPGRADE: [&str; 2] = ["--allow-change-held-packages", "--reinstall"];

/// Ask no questions, and keep configuration files that were changed.
const KEEP: [&str; 2] = ["--force-confdef", "--force-confold"];

/// Use only the list of this repository, so that every error is caused by it.
const THIS_SOURCE: [&str; 6] = [
    "-o",
    "Dir::Etc::sourcelist=/etc/apt/sources.list.d/quorate-kubernetes.list",
    "-o",
    "Dir::Etc::sourceparts=-",
    "-o",
    "APT::Get::List-Cleanup=0",
];

/// Ensures that the packages are installed in their version, and held.
pub(super) async fn install(work: &Work<'_>, packages: &Packages) -> Result<(), ActionError> {
    fits(work.paths)?;
    finish_what_was_begun(work).await?;
    add_source(work.paths, packages)?;
    let mut wanted = missing(work.paths, packages)?;
    if !wanted.is_empty() {
        update(work, packages).await?;
        offered(work, packages).await?;
    }
    if !installed(work.paths, "containerd") {
        known_to_apt(work, "containerd").await?;
        wanted.push("containerd".to_owned());
    }
    if !wanted.is_empty() {
        install_now(work, &[], wanted).await?;
    }
    hold(work, packages).await?;
    as_they_say(work, packages).await
}

/// Downloads the packages of an upgrade, and returns them in apt's notation. Without `packages` they come from the host's own repositories.
pub(super) async fn download(
    work: &Work<'_>,
    packages: Option<&Packages>,
    kubernetes: &str,
) -> Result<Vec<String>, ActionError> {
    let names: Vec<String> = installed_packages(work.paths, &Packages::NAMES)?
        .into_keys()
        .collect();
    let version = match packages {
        Some(packages) => {
            add_source(work.paths, packages)?;
            update(work, packages).await?;
            offered(work, packages).await?;
            packages.version.clone()
        }
        None => {
            run_alone(work, &apt("apt-get", LISTS_WITHIN).arg("update")).await??;
            let list = Command::new("apt-cache", TOOL_WITHIN).args(["madison", "kubelet"]);
            let mut offered = versions(&work.tools.run(list).await?.text()?)
                .into_values()
                .flatten();
            offered.find(|version| version.starts_with(&format!("{kubernetes}-"))).ok_or_else(|| ActionError::unexpected(
      format!("the package kubelet {kubernetes} in this host's repositories"), "no such version",
      "each minor version has its own repository: change it in /etc/apt/sources.list.d"))?
        }
    };
    let wanted: Vec<String> = names
        .iter()
        .map(|name| format!("{name}={version}"))
        .collect();
    let download = apt("apt-get", INSTALL_WITHIN).args(UPGRADE).args([
        "--yes",
        "--quiet",
        "--download-only",
        "install",
    ]);
    unattended(work, download.args(&wanted)).await?;
    Ok(wanted)
}

/// Installs what [`download`] has returned, and holds it.
pub(super) async fn upgrade(work: &Work<'_>, wanted: &[String]) -> Result<(), ActionError> {
    finish_what_was_begun(work).await?;
    install_now(work, &UPGRADE, wanted.to_vec()).await?;
    let names = wanted
        .iter()
        .filter_map(|package| package.split('=').next());
    unattended(
        work,
        Command::new("apt-mark", TOOL_WITHIN)
            .arg("hold")
            .args(names),
    )
    .await
}

fn add_source(paths: &Paths, packages: &Packages) -> Result<(), ActionError> {
    for (place, text) in [(KEY, &packages.key), (SOURCE, &source(packages))] {
        durable::write_if_different(&paths.at(place), text.as_bytes(), 0o644)?;
    }
    Ok(())
}

/// Ensures that a package of the distribution is installed, in any version.
pub(super) async fn of_the_distribution(work: &Work<'_>, name: &str) -> Result<(), ActionError> {
    finish_what_was_begun(work).await?;
    known_to_apt(work, name).await?;
    install_now(work, &[], vec![name.to_owned()]).await
}

async fn install_now(
    work: &Work<'_>,
    options: &[&str],
    wanted: Vec<String>,
) -> Result<(), ActionError> {
    work.progress.say(format!("installs {}", wanted.join(" ")));
    let keep = KEEP.map(|option| format!("Dpkg::Options::={option}"));
    let install = apt("apt-get", INSTALL_WITHIN)
        .args(keep.iter().flat_map(|option| ["-o", option.as_str()]))
        .args(options)
        .args(["--yes", "--quiet", "install"])
        .args(wanted);
    unattended(work, install).await
}

/// Checks that packages can be installed here, and that their programs are the ones that run.
fn fits(paths: &Paths) -> Result<(), ActionError> {
    if !installed(paths, "apt-get") {
        return Err(ActionError::unexpected(
            "a Debian system or its kin, with `apt-get`",
            "there is none here",
            "let `components.source` be `bundle`, which needs no packages",
        ));
    }
    for folder in LOCAL {
        for name in Packages::NAMES {
            let program = Path::new(folder).join(name);
            if paths.at(&program).exists() {
                return Err(ActionError::unexpected(
                    format!("{name} of the package alone"),
                    format!(
                        "another one at {}, which would be run instead",
                        program.display()
                    ),
                    "move it away, if nothing needs it",
                ));
            }
        }
    }
    Ok(())
}

fn source(packages: &Packages) -> String {
    format!(
        "# Written by Quorate; changes are overwritten.\ndeb [signed-by={KEY}] {} /\n",
        packages.repository
    )
}

/// The packages that are not installed in their version, in apt's notation.
fn missing(paths: &Paths, packages: &Packages) -> Result<Vec<String>, ActionError> {
    let there = installed_packages(paths, &Packages::NAMES)?;
    let names = Packages::NAMES.into_iter().filter(|name| {
        there
            .get(*name)
            .is_none_or(|package| package.version != packages.version)
    });
    Ok(names
        .map(|name| format!("{name}={}", packages.version))
        .collect())
}

fn apt(program: &str, within: Duration) -> Command {
    Command::new(program, within).args(APT)
}

/// First configures packages that an earlier attempt had unpacked before a power loss: apt does nothing before that. If another package manager is
/// still running, the state looks the same, and that one has to finish.
async fn finish_what_was_begun(work: &Work<'_>) -> Result<(), ActionError> {
    let audit = Command::new("dpkg", TOOL_WITHIN).arg("--audit");
    if run_alone(work, &audit).await??.text()?.trim().is_empty() {
        return Ok(());
    }
    let rest = Command::new("dpkg", INSTALL_WITHIN).args(KEEP);
    unattended(work, rest.args(["--configure", "-a"])).await
}

async fn unattended(work: &Work<'_>, command: Command) -> Result<(), ActionError> {
    let command = command.env("DEBIAN_FRONTEND", "noninteractive");
    run_alone(work, &command).await??;
    Ok(())
}

/// Fetches the repository's package list, and checks its signature.
async fn update(work: &Work<'_>, packages: &Packages) -> Result<(), ActionError> {
    let update = apt("apt-get", LISTS_WITHIN)
        .args(THIS_SOURCE)
        // Without this option, apt would use an older list if the new one is not available or not signed.
        .args(["-o", "APT::Update::Error-Mode=any"])
        .args(["-o", "Acquire::Retries=1", "update"]);
    match run_alone(work, &update).await? {
        Ok(_) => Ok(()),
        Err(CommandError::Ended { said, .. }) => Err(unusable(packages, &said)),
        Err(late @ CommandError::Late { .. }) => Err(unusable(packages, &late.to_string())),
        Err(other @ (CommandError::Start { .. } | CommandError::Cut { .. })) => Err(other.into()),
    }
}

fn unusable(packages: &Packages, said: &str) -> ActionError {
    let Packages {
        repository,
        key_file,
        ..
    } = packages;
    if UNSIGNED.iter().any(|word| said.contains(word)) {
        let expected =
            format!("the package repository {repository}, signed by the key in {key_file}");
        if said.contains("EXPKEYSIG") || said.contains("expired") {
            return ActionError::unexpected(
                expected,
                said,
                "that key has expired: the same key with a later expiry date is published with the packages of newer minor versions of Kubernetes; put it into that file",
            );
        }
        return ActionError::unexpected(
            expected,
            said,
            "compare that key with what the repository's owner publishes, and the address: without the right signature nothing is installed",
        );
    }
    ActionError::unexpected(
        format!("the package repository {repository}"),
        said,
        "look on this host whether it is reached (`curl -I` of its `InRelease`), and whether `components.repository` is right",
    )
}

/// Checks that the repository has that version of all packages.
async fn offered(work: &Work<'_>, packages: &Packages) -> Result<(), ActionError> {
    let list = Command::new("apt-cache", TOOL_WITHIN)
        .args(THIS_SOURCE)
        .arg("madison")
        .args(Packages::NAMES);
    let offered = versions(&work.tools.run(list).await?.text()?);
    for name in Packages::NAMES {
        let there = offered.get(name).map_or(&[][..], Vec::as_slice);
        if !there.contains(&packages.version) {
            let seen = match there {
                [] => "no version of it".to_owned(),
                some => some.join(", "),
            };
            return Err(ActionError::unexpected(
                format!("{name} {} in {}", packages.version, packages.repository),
                seen,
                "let `components.version` name one that is there, or `components.repository` the repository of that version",
            ));
        }
    }
    Ok(())
}

/// Parses the lines of `apt-cache madison`: ` kubelet | 1.35.4-1.1 | https://… Packages`.
fn versions(text: &str) -> BTreeMap<String, Vec<String>> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in text.lines() {
        let mut parts = line.split('|').map(str::trim);
        if let (Some(name), Some(version)) = (parts.next(), parts.next()) {
            found
                .entry(name.to_owned())
                .or_default()
                .push(version.to_owned());
        }
    }
    found
}

/// Checks that apt knows a package of the distribution, and fetches the distribution's lists if it does not.
async fn known_to_apt(work: &Work<'_>, name: &str) -> Result<(), ActionError> {
    let list = || Command::new("apt-cache", TOOL_WITHIN).args(["madison", name]);
    if versions(&work.tools.run(list()).await?.text()?).contains_key(name) {
        return Ok(());
    }
    run_alone(work, &apt("apt-get", LISTS_WITHIN).arg("update")).await??;
    if versions(&work.tools.run(list()).await?.text()?).contains_key(name) {
        return Ok(());
    }
    Err(ActionError::unexpected(
        format!("the package {name} in the distribution's repositories"),
        "no version of it",
        "look at /etc/apt/sources.list and /etc/apt/sources.list.d on this host, or install it",
    ))
}

async fn hold(work: &Work<'_>, packages: &Packages) -> Result<(), ActionError> {
    let there = installed_packages(work.paths, &Packages::NAMES)?;
    let loose: Vec<&str> = Packages::NAMES
        .into_iter()
        .filter(|name| there.get(*name).is_some_and(|package| !package.held))
        .collect();
    if !loose.is_empty() {
        let hold = Command::new("apt-mark", TOOL_WITHIN)
            .arg("hold")
            .args(&loose);
        unattended(work, hold).await?;
    }
    match missing(work.paths, packages)?.as_slice() {
        [] => Ok(()),
        missing => Err(ActionError::unexpected(
            format!("{} after apt installed them", missing.join(" ")),
            "dpkg does not list them as installed",
            "`dpkg --audit` on this host shows the problem",
        )),
    }
}

/// Checks that the installed program has the version of the package.
async fn as_they_say(work: &Work<'_>, packages: &Packages) -> Result<(), ActionError> {
    let version = Command::new("kubeadm", TOOL_WITHIN).args(["version", "--output", "short"]);
    let text = work.tools.run(version).await?.text()?;
    let said = text.trim().trim_start_matches('v');
    let (kubernetes, _) = packages
        .version
        .split_once('-')
        .unwrap_or((&packages.version, ""));
    if said == kubernetes {
        return Ok(());
    }
    Err(ActionError::unexpected(
        format!(
            "kubeadm {kubernetes} in the package kubeadm {}",
            packages.version
        ),
        said,
        "ask the repository's operator: the package does not match its version",
    ))
}

#[cfg(test)]
#[path = "packages_tests.rs"]
mod tests;
