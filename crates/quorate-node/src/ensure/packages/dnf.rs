//! The commands and files of dnf 4 and rpm.

use std::{collections::BTreeMap, path::Path, time::Duration};

use quorate_plan::{observation::Package, spec::Packages};

use super::{
    CNI, Format,
    openpgp::{self, PublicKey},
    repository::{COMPARE, KUBERNETES, Key, Repository, expired_key},
    runner::{INSTALL_WITHIN, LISTS_WITHIN, Purpose, Runner, versions},
};
use crate::{
    ensure::TOOL_WITHIN,
    error::ActionError,
    system::command::{Command, CommandError},
};

/// The format of package lists.
const LINES: [&str; 2] = ["--queryformat", "%{name}|%{version}-%{release}\\n"];

/// Ends if another dnf is running, so that the wait is shown and does not count against the time limit. Excluded packages are the ones to install.
fn dnf(within: Duration) -> Command {
    Command::new("dnf", within).args([
        "--assumeyes",
        "--setopt=exit_on_lock=True",
        "--disableexcludes=all",
    ])
}

pub(super) fn source(repository: &Repository) -> String {
    let Repository { id, url, .. } = repository;
    let key = match &repository.key {
        Key::Given { .. } => format!("file://{}", Format::Rpm.key_file(id)),
        Key::Published(url) => url.clone(),
    };
    let held = match *id {
        KUBERNETES => format!("exclude={} {CNI} cri-tools\n", Packages::NAMES.join(" ")),
        _ => String::new(),
    };
    format!("[{id}]\nname={id}\nbaseurl={url}\nenabled=1\ngpgcheck=1\ngpgkey={key}\n{held}")
}

/// Downloads a key with curl, which rpm depends on. dnf has no command for that.
pub(super) async fn fetch_key(runner: &Runner<'_>, url: &str) -> Result<String, ActionError> {
    let fetch = Command::new("curl", LISTS_WITHIN)
        .args(["--fail", "--silent", "--show-error", "--location"])
        .args(["--proto", "=https", "--connect-timeout", "10", url]);
    let text = runner.run(fetch).await?;
    match text.contains(openpgp::BEGIN) {
        true => Ok(text),
        false => Err(ActionError::new(
            format!("{url} is not an armored PGP key"),
            "check `components.repository`",
        )),
    }
}

/// The keys that rpm trusts, each with the name under which it lists it.
pub(super) async fn imported_keys(
    runner: &Runner<'_>,
) -> Result<Vec<(String, PublicKey)>, ActionError> {
    let query = Command::new("rpm", TOOL_WITHIN)
        .args(["--query", "--all", "--queryformat"])
        .args([
            "gpg-pubkey-%{version}-%{release}\\n%{description}\\n",
            "gpg-pubkey",
        ]);
    let text = format!("\n{}", runner.run(query).await?);
    let entry = |entry: &str| {
        let (version, key) = entry.split_once('\n')?;
        Some((format!("gpg-pubkey-{version}"), PublicKey::parse(key)?))
    };
    Ok(text.split("\ngpg-pubkey-").filter_map(entry).collect())
}

/// Imports a key in place of its old copies: rpm ignores a key that it has already. If this is interrupted, dnf imports the repository's copy.
pub(super) async fn replace_key(
    runner: &Runner<'_>,
    old: &[&str],
    file: &Path,
) -> Result<(), ActionError> {
    let rpm = || Command::new("rpm", TOOL_WITHIN);
    if !old.is_empty() {
        let erase = rpm().args(["--erase", "--allmatches"]).args(old);
        runner.run(erase).await?;
    }
    runner.run(rpm().arg("--import").arg(file)).await.map(drop)
}

/// A package that an interrupted upgrade has left in two versions shows both.
pub(super) async fn installed(
    runner: &Runner<'_>,
    names: &[&str],
) -> Result<BTreeMap<String, Package>, ActionError> {
    // With `--all`, a missing package is no error.
    let query = Command::new("rpm", TOOL_WITHIN).args(["--query", "--all"]);
    let found = versions(&runner.run(query.args(LINES).args(names)).await?);
    let package = |(name, versions): (String, Vec<String>)| {
        let version = match versions.as_slice() {
            [one] => one.clone(),
            several => format!("both {}", several.join(" and ")),
        };
        let held = true;
        (name, Package { version, held })
    };
    Ok(found.into_iter().map(package).collect())
}

pub(super) fn refresh(repository: &Repository) -> Command {
    let id = repository.id;
    dnf(LISTS_WITHIN)
        .arg(format!("--repo={id}"))
        .arg(format!("--setopt={id}.skip_if_unavailable=False"))
        .args(["--refresh", "makecache"])
}

/// The lists of a RHEL system have more than a hundred megabytes.
pub(super) fn refresh_all() -> Command {
    dnf(INSTALL_WITHIN).args(["--refresh", "makecache"])
}

/// Kubernetes' repository has the packages of all processors. Owners exclude those to hold them, and a containerd because they do not want it.
pub(super) fn list(only: Option<&Repository>, names: &[&str]) -> Command {
    let command = match names.iter().any(|name| name.starts_with("containerd")) {
        true => with_exclusions(),
        false => dnf(INSTALL_WITHIN),
    };
    command
        .args(only.map(|repository| format!("--repo={}", repository.id)))
        .args(["--quiet", "repoquery"])
        .arg(format!("--arch={}", std::env::consts::ARCH))
        .args(LINES)
}

/// The owner's exclusions apply, and Quorate's own do not.
fn with_exclusions() -> Command {
    Command::new("dnf", INSTALL_WITHIN)
        .args(["--assumeyes", "--setopt=exit_on_lock=True"])
        .arg(format!("--disableexcludes={KUBERNETES}"))
}

pub(super) fn updates(names: &[&str]) -> Command {
    with_exclusions()
        .arg("--refresh")
        .args(["--quiet", "repoquery", "--upgrades", "--latest-limit=1"])
        .arg(format!("--arch={}", std::env::consts::ARCH))
        .args(LINES)
        .args(names)
}

pub(super) async fn install(
    runner: &Runner<'_>,
    purpose: Purpose,
    wanted: &[String],
) -> Result<(), ActionError> {
    let there = match purpose {
        Purpose::Install => BTreeMap::new(),
        Purpose::Download | Purpose::Upgrade => {
            let names = wanted.iter().filter_map(|one| one.split('=').next());
            installed(runner, &names.collect::<Vec<_>>()).await?
        }
    };
    let is_there = |wanted: &&String| {
        let exact = wanted.split_once('=');
        exact.is_some_and(|(name, version)| there.get(name).is_some_and(|it| it.version == version))
    };
    let (again, new): (Vec<&String>, Vec<&String>) = wanted.iter().partition(is_there);
    for (verb, packages) in [("install", new), ("reinstall", again)] {
        if packages.is_empty() {
            continue;
        }
        let command = dnf(INSTALL_WITHIN)
            .args((purpose == Purpose::Download).then_some("--downloadonly"))
            .arg(verb)
            .args(packages.iter().map(|package| package.replace('=', "-")));
        match runner.attempt(command).await? {
            Ok(_) => {}
            // dnf checks the signature of each package, after its download.
            Err(CommandError::Ended { said, .. })
                if said.contains("GPG check FAILED") || said.contains("Key import failed") =>
            {
                let setting = "`components.key` or `components.containerd.key`, after `rpm -e gpg-pubkey-ID` for the old one";
                return Err(
                    expired_key("the key of a package repository", &said, setting).unwrap_or_else(
                        || {
                            ActionError::because(
                                "packages are not signed by the key of their repository",
                                said,
                                COMPARE,
                            )
                        },
                    ),
                );
            }
            Err(other) => return Err(other.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excluded_containerd_is_not_offered() {
        let ignores = |name| format!("{:?}", list(None, &[name])).contains("disableexcludes=all");
        assert!(ignores("kubelet") && !ignores("containerd.io"));
    }
}
