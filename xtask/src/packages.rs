//! The Debian packages that tasks need. Missing ones are listed before they are installed. Start at [`ensure`].
//!
//! No package here may start a server. `docs/reference/quickstart.md` lists them.

use std::{path::Path, process::Command};

use anyhow::{Result, bail, ensure};

use crate::{machine, progress::Progress, sudo};

/// The directories in which Debian's packages put programs. A user's PATH lacks some of them.
pub const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A Debian package.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Package {
    name: &'static str,
    shown_by: Sign,
    why: &'static str,
}

/// What shows that a package is installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sign {
    /// A program, or a file with its absolute path.
    File(&'static str),
    PythonModule(&'static str),
}

const fn package(name: &'static str, file: &'static str, why: &'static str) -> Package {
    Package {
        name,
        shown_by: Sign::File(file),
        why,
    }
}

/// The packages that local hosts need, from the list that `quorate` itself checks.
pub fn for_hosts() -> Vec<Package> {
    let row = |line: &'static str| match line.split('\t').collect::<Vec<_>>()[..] {
        [name, file, why] => package(name, file, why),
        _ => panic!("a package has three columns: {line}"),
    };
    let list = include_str!("../../crates/quorate-local/src/packages.tsv");
    list.lines().map(row).collect()
}

/// The package with which the build of a bundle verifies its downloads from Debian.
pub fn for_bundles() -> Vec<Package> {
    let mut packages = for_hosts();
    packages.retain(|package| package.name == "debian-archive-keyring");
    packages
}

/// The packages that the tests of the Terraform modules need, which send packets through a network of namespaces.
pub fn for_terraform() -> Vec<Package> {
    let mut packages = for_hosts();
    packages.retain(|package| ["nftables", "iproute2", "util-linux"].contains(&package.name));
    packages.extend([PYTHON, OPENSSL]);
    packages
}

/// The packages that only live tests with their own package repositories need.
#[rustfmt::skip]
pub const FOR_REPOSITORIES: &[Package] = &[
    package("dpkg-dev", "dpkg-scanpackages", "writes the index of an apt repository"),
    package("gnupg", "gpg-agent", "signs repositories"),
    package("rpm", "rpmbuild", "builds and signs RPM packages"),
    package("createrepo-c", "createrepo_c", "writes the index of a dnf repository"),
];

/// The packages that build User-Mode Linux and the disks of its guests.
pub const FOR_KERNEL: &[Package] = &[
    package("flex", "flex", "builds Linux"),
    package("bison", "bison", "builds Linux"),
    package("bc", "bc", "builds Linux"),
    package("make", "make", "builds Linux"),
    package("xz-utils", "xz", "unpacks the source of Linux"),
    package("e2fsprogs", "mke2fs", "creates the disks of guests"),
];

/// The emulator for tests with Debian's kernel.
#[rustfmt::skip]
pub const QEMU: Package = package("qemu-system-x86", "qemu-system-x86_64", "runs a guest with Debian's kernel");

/// For tests of rules beside those of kube-proxy.
pub const IPTABLES: Package = package("iptables", "iptables", "tests of packet rules");

/// For the certificates of servers in the network that stands in for a VPC.
const OPENSSL: Package = package("openssl", "openssl", "creates certificates for tests");

/// The linter of shell scripts.
pub const SHELLCHECK: Package = package("shellcheck", "shellcheck", "checks shell scripts");

/// Python's environments, for the tools from PyPI.
pub const PYTHON: Package = Package {
    name: "python3-venv",
    shown_by: Sign::PythonModule("ensurepip"),
    why: "installs Ansible, linters and a stand-in for AWS below the target directory",
};

impl Sign {
    fn is_there(self) -> bool {
        match self {
            Self::File(file) if file.starts_with('/') => Path::new(file).exists(),
            Self::File(program) => machine::on_path(program),
            Self::PythonModule(module) => Command::new(crate::pypi::Python::System.program())
                .args(["-c", &format!("import {module}")])
                .output()
                .is_ok_and(|output| output.status.success()),
        }
    }
}

/// The packages that are not installed, each once.
pub fn missing(packages: &[Package]) -> Vec<Package> {
    let mut missing = packages.to_vec();
    missing.retain(|package| !package.shown_by.is_there());
    missing.sort_by_key(|package| package.name);
    missing.dedup_by_key(|package| package.name);
    missing
}

/// Lists missing packages and installs them.
///
/// # Errors
/// If a package is missing and cannot or may not be installed.
pub fn ensure(progress: &mut Progress, packages: &[Package], install: bool) -> Result<()> {
    let title = "Debian packages";
    let missing = missing(packages);
    if missing.is_empty() {
        progress.skip(title, "all there");
        return Ok(());
    }
    eprintln!("Debian packages that are missing:");
    for package in &missing {
        eprintln!("    {:<24} {}", package.name, package.why);
    }
    let script = installation(&missing, install, sudo::has_root())?;
    let mut apt = Command::new("/bin/sh");
    apt.args(["-c", &script])
        .env("DEBIAN_FRONTEND", "noninteractive")
        // Otherwise Ubuntu restarts unrelated services afterwards.
        .env("NEEDRESTART_SUSPEND", "1");
    progress.run(title, sudo::as_root(&mut apt))
}

/// The script that installs packages.
fn installation(missing: &[Package], install: bool, has_root: bool) -> Result<String> {
    let names = Vec::from_iter(missing.iter().map(|package| package.name)).join(" ");
    let line = format!("apt-get install --no-install-recommends {names}");
    if !install {
        bail!("packages are missing and --no-install was given; run: sudo {line}");
    }
    ensure!(has_root, "packages are missing; run: sudo {line}");
    // The package lists of a new machine are empty or old. An unrelated source may fail, and automatic upgrades may hold the lock.
    Ok(format!(
        "apt-get update -q; exec {line} --yes --no-remove -o DPkg::Lock::Timeout=600"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_need_debians_keyring_and_no_server() {
        let names = Vec::from_iter(for_hosts().iter().map(|package| package.name));
        assert!(names.contains(&"debian-archive-keyring"));
        assert_eq!(for_bundles().len(), 1);
        assert!(!names.iter().any(|name| name.contains("server")));
    }

    #[test]
    fn the_manual_lists_every_package() {
        let page = include_str!("../../docs/reference/quickstart.md");
        let single = [QEMU, IPTABLES, SHELLCHECK, PYTHON, OPENSSL];
        for Package { name, .. } in [&for_hosts(), FOR_REPOSITORIES, FOR_KERNEL, &single].concat() {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }

    #[test]
    fn only_missing_packages_are_named_and_each_once() {
        let absent = package("absent", "no-such-program", "");
        let found = missing(&[
            absent,
            package("program", "sh", ""),
            package("file", "/bin/sh", ""),
            package("absent", "/no/such/file", ""),
            Package {
                shown_by: Sign::PythonModule("no_such_module"),
                ..PYTHON
            },
        ]);
        let names = Vec::from_iter(found.iter().map(|package| package.name));
        assert_eq!(names, ["absent", PYTHON.name]);
    }

    #[test]
    fn packages_are_installed_only_with_consent_and_root() {
        let script = installation(&[SHELLCHECK], true, true).unwrap();
        assert!(script.contains("shellcheck --yes --no-remove"));
        for (install, has_root) in [(false, true), (true, false)] {
            let error = installation(&[SHELLCHECK], install, has_root).unwrap_err();
            let advice = "run: sudo apt-get install --no-install-recommends shellcheck";
            assert!(error.to_string().ends_with(advice), "{error}");
        }
    }
}
