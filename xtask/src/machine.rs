//! Debian packages and toolchains that this machine needs. Missing packages are listed before they are installed.

use std::process::Command;

use anyhow::{Result, bail};

use crate::progress::Progress;

/// A Debian package, and a program whose existence shows that the package is installed.
pub struct Package {
    name: &'static str,
    shows: &'static str,
    why: &'static str,
}

/// The packages that local hosts, the bundle and their tests need.
const PACKAGES: &[Package] = &[
    Package {
        name: "debootstrap",
        shows: "debootstrap",
        why: "builds the base system of local hosts",
    },
    Package {
        name: "systemd-container",
        shows: "systemd-nspawn",
        why: "boots local hosts",
    },
    Package {
        name: "nftables",
        shows: "nft",
        why: "blocks and restores traffic; part of kube-proxy's image",
    },
    Package {
        name: "iptables",
        shows: "iptables",
        why: "part of kube-proxy's and Flannel's images",
    },
    Package {
        name: "iproute2",
        shows: "ip",
        why: "bridges and addresses",
    },
    Package {
        name: "conntrack",
        shows: "conntrack",
        why: "part of kube-proxy's image",
    },
    Package {
        name: "openssh-client",
        shows: "ssh",
        why: "connects to hosts",
    },
    Package {
        name: "openssh-server",
        shows: "sshd",
        why: "tests of host keys on loopback",
    },
    Package {
        name: "gcc",
        shows: "gcc",
        why: "builds Flannel and the pause program",
    },
];

/// The packages that only live tests with their own package repositories need.
pub const FOR_REPOSITORIES: &[Package] = &[
    Package {
        name: "dpkg-dev",
        shows: "dpkg-scanpackages",
        why: "writes the index of an apt repository",
    },
    Package {
        name: "gnupg",
        shows: "gpg-agent",
        why: "signs repositories",
    },
    Package {
        name: "rpm",
        shows: "rpmbuild",
        why: "builds and signs RPM packages",
    },
    Package {
        name: "createrepo-c",
        shows: "createrepo_c",
        why: "writes the index of a dnf repository",
    },
];

/// The emulator for tests with a kernel of their own.
pub const QEMU: Package = Package {
    name: "qemu-system-x86",
    shows: "qemu-system-x86_64",
    why: "runs a guest with Debian's kernel",
};

/// The linter of shell scripts.
pub const SHELLCHECK: Package = Package {
    name: "shellcheck",
    shows: "shellcheck",
    why: "checks shell scripts",
};

/// What this machine can run.
#[derive(Debug)]
pub struct Machine {
    /// The names of missing packages.
    pub missing: Vec<&'static str>,
    /// Whether this process runs as root.
    pub root: bool,
    /// Whether `go` is installed.
    pub go: bool,
}

impl Machine {
    /// Checks this machine.
    pub fn look() -> Self {
        Self {
            missing: PACKAGES
                .iter()
                .filter(|package| !on_path(package.shows))
                .map(|package| package.name)
                .collect(),
            root: effective_root(),
            go: on_path("go"),
        }
    }

    /// Why local hosts cannot run here. `None`: they can.
    pub fn obstacle(&self) -> Option<String> {
        if !self.root {
            Some("local hosts need root".into())
        } else if !self.go {
            Some("`go` is not on the PATH: the bundle is built from Go modules".into())
        } else if !self.missing.is_empty() {
            Some(format!(
                "Debian packages are missing: {}",
                self.missing.join(" ")
            ))
        } else {
            None
        }
    }
}

/// Lists missing packages and installs them.
///
/// # Errors
/// If a package is missing and `install` is false, or if the installation fails.
pub fn ensure_packages(progress: &mut Progress, install: bool) -> Result<()> {
    ensure_packages_with(progress, install, &[])
}

/// Like [`ensure_packages`], with `more` packages.
///
/// # Errors
/// As for [`ensure_packages`].
pub fn ensure_packages_with(
    progress: &mut Progress,
    install: bool,
    more: &[&Package],
) -> Result<()> {
    let mut machine = Machine::look();
    let missing = more.iter().filter(|one| !on_path(one.shows));
    machine.missing.extend(missing.map(|one| one.name));
    if machine.missing.is_empty() {
        progress.skip("Debian packages", "all there");
        return Ok(());
    }
    eprintln!("Debian packages that are missing:");
    for package in PACKAGES
        .iter()
        .chain(more.iter().copied())
        .filter(|package| machine.missing.contains(&package.name))
    {
        eprintln!("    {:<18} {}", package.name, package.why);
    }
    let line = format!(
        "apt-get install -y --no-install-recommends {}",
        machine.missing.join(" ")
    );
    if !install {
        bail!("packages are missing and --no-install was given; install them with: {line}");
    }
    if !machine.root {
        bail!("packages are missing and installing them needs root; run: sudo {line}");
    }
    // Update first, because the package lists of a new machine are empty or old.
    let script = format!("apt-get update -q && DEBIAN_FRONTEND=noninteractive {line}");
    progress.run("Debian packages", Command::new("sh").args(["-c", &script]))
}

/// Whether a program is on the PATH, or in one of Debian's directories for administrators' programs.
pub fn on_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin".into(), "/sbin".into()])
        .any(|directory| directory.join(program).is_file())
}

fn effective_root() -> bool {
    std::fs::read_to_string("/proc/self/status")
        .ok()
        .and_then(|status| {
            let line = status
                .lines()
                .find(|line| line.starts_with("Uid:"))?
                .to_owned();
            Some(line.split_whitespace().nth(2)? == "0")
        })
        .unwrap_or(false)
}
