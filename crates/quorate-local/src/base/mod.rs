//! The base image of all hosts with one [`System`]: built once per machine with debootstrap and read-only afterwards.
//! Start at [`Base`]. [`debootstrap`] runs the program.

mod debootstrap;

use std::path::{Path, PathBuf};

use quorate_base::debian::Mirror;
use quorate_base::lock::FileLock;
use quorate_base::sha256::Sha256;
use serde::{Deserialize, Serialize};

use crate::error::{During, Error, Result};
use crate::system::System;
use crate::{program, requirements, store};

pub use debootstrap::Phase;

/// Increase this when the content of new base images changes for a reason that is not part of [`inputs`].
const RECIPE: u32 = 1;

/// Units that would change the machine (trace and debug file systems, kernel modules), wait for a console login, or
/// start during a measurement.
const MASKED: &[&str] = &[
    "apt-daily-upgrade.timer",
    "apt-daily.timer",
    "console-getty.service",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "fstrim.timer",
    "getty.target",
    "modprobe@.service",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
];

/// Files that differ between machines or hosts, and files that only use disk space.
const REMOVED: &[&str] = &[
    "etc/hostname",
    "etc/machine-id",
    "etc/resolv.conf",
    "var/lib/dbus/machine-id",
    "var/log/bootstrap.log",
    "var/log/dpkg.log",
    "var/log/alternatives.log",
];

/// A finished base image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Base {
    path: PathBuf,
    facts: BaseFacts,
}

/// The metadata of a base image, stored in its `base.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseFacts {
    /// The first 12 hex digits of the SHA-256 of its inputs: recipe, suite, architecture, packages, script.
    pub id: String,
    /// Its operating system.
    #[serde(default)]
    pub system: System,
    /// Debian's version, from the image's `/etc/debian_version`.
    pub debian: String,
    /// The requested packages, without their dependencies.
    pub packages: Vec<String>,
}

/// The progress of building the base image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaseProgress {
    /// The current phase.
    pub phase: Phase,
    /// The total progress from 0 to 100; it never decreases.
    pub percent: u8,
    /// The current item, usually a package, worded to follow the phase. May be empty.
    pub item: String,
}

impl Base {
    /// Opens the base image in the directory `path`, which [`ensure`] created.
    pub(crate) fn at(path: &Path) -> Result<Base> {
        let not = |why: String| Error::NotABase {
            path: path.to_owned(),
            why,
        };
        let facts: BaseFacts = store::read_json(&path.join("base.json"))?
            .ok_or_else(|| not("it holds no base.json, which is written last".to_owned()))?;
        if !path.join("rootfs/usr").is_dir() {
            return Err(not("it holds no rootfs/usr".to_owned()));
        }
        Ok(Base {
            path: path.to_owned(),
            facts,
        })
    }

    /// The directory of the image.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The root of its file system.
    pub fn rootfs(&self) -> PathBuf {
        self.path.join("rootfs")
    }

    /// Its metadata.
    pub fn facts(&self) -> &BaseFacts {
        &self.facts
    }
}

/// All inputs of a base image as text: two machines with equal inputs may share an image.
fn inputs(system: System) -> String {
    let arch = std::env::consts::ARCH;
    let (packages, masked, removed) = (
        system.packages().join(","),
        MASKED.join(","),
        REMOVED.join(","),
    );
    let (suite, script) = (system.suite(), system.script());
    format!(
        "recipe {RECIPE}\nsuite {suite}\narch {arch}\npackages {packages}\nmasked {masked}\nremoved {removed}\n{script}"
    )
}

/// The ID of the base image that this program builds: a digest of [`inputs`].
pub(crate) fn id(system: System) -> String {
    format!("{:x}", Sha256::digest(inputs(system)))[..12].to_owned()
}

/// Finds the base image in `root`, or builds it once, which takes about two minutes and 350 MB.
///
/// If another command is building the image, this waits for it. An interrupted build leaves a directory that the next
/// build removes.
pub(crate) fn ensure(
    root: &Path,
    system: System,
    mirror: Option<&str>,
    report: &mut dyn FnMut(BaseProgress),
) -> Result<Base> {
    let id = id(system);
    let path = root.join(format!("base-{id}"));
    if path.join("base.json").exists() {
        return Base::at(&path);
    }
    let lock_file = root.join("locks").join(match system {
        // Earlier releases build the same image, under this lock.
        System::Debian12 => "base".to_owned(),
        _ => format!("base-{id}"),
    });
    let _lock = match store::lock(&lock_file, FileLock::try_exclusive)? {
        Some(lock) => lock,
        None => {
            report(BaseProgress {
                phase: Phase::Waiting,
                percent: 0,
                item: String::new(),
            });
            store::lock(&lock_file, FileLock::exclusive)?
        }
    };
    if path.join("base.json").exists() {
        return Base::at(&path);
    }
    requirements::disk(root, requirements::BASE_DISK, "build the base image")?;
    let partial = root.join(format!(".base-{id}.partial"));
    store::remove_tree(&partial)?;
    store::private_dir(&partial)?;
    let rootfs = partial.join("rootfs");
    let source = match mirror {
        Some(uri) => Mirror::given(uri).map_err(|rule| Error::Mirror { rule })?,
        None => Mirror::of_this_machine(system.suite()).during("read", Path::new("/etc/apt"))?,
    };
    let packages = system.packages();
    debootstrap::run(
        &source,
        system.suite(),
        &packages,
        &partial,
        &rootfs,
        report,
    )?;
    report(BaseProgress {
        phase: Phase::Tidying,
        percent: 97,
        item: String::new(),
    });
    tidy(&rootfs)?;
    let version = rootfs.join("etc/debian_version");
    let debian = std::fs::read_to_string(&version)
        .during("read", &version)?
        .trim()
        .to_owned();
    finish(&rootfs, system.script())?;
    let facts = BaseFacts {
        id,
        system,
        debian,
        packages: packages.iter().map(|&p| p.to_owned()).collect(),
    };
    store::write_json(&partial.join("base.json"), &facts)?;
    // A directory at the final path has no base.json here: it is an incomplete copy.
    store::remove_tree(&path)?;
    std::fs::rename(&partial, &path).during("rename into place", &path)?;
    report(BaseProgress {
        phase: Phase::Done,
        percent: 100,
        item: String::new(),
    });
    Ok(Base { path, facts })
}

/// Runs a system's script with the image as its root directory.
fn finish(rootfs: &Path, script: &str) -> Result<()> {
    let root = rootfs.to_string_lossy();
    let script = format!("umask 022\n{script}");
    program::run_with_input("chroot", &[&root, "sh"], &script).map(drop)
}

fn tidy(rootfs: &Path) -> Result<()> {
    for name in REMOVED {
        store::remove_file(&rootfs.join(name))?;
    }
    for dir in [
        "var/cache/apt/archives",
        "var/lib/apt/lists",
        "var/log/journal",
    ] {
        let dir = rootfs.join(dir);
        for entry in store::entries(&dir)? {
            let entry = dir.join(entry);
            match entry.is_dir() {
                true => store::remove_tree(&entry)?,
                false => store::remove_file(&entry)?,
            }
        }
    }
    for cache in [
        "var/cache/apt/pkgcache.bin",
        "var/cache/apt/srcpkgcache.bin",
    ] {
        store::remove_file(&rootfs.join(cache))?;
    }
    // Host keys generated here would be the same on every host, and known to everyone who can read this image.
    let ssh = rootfs.join("etc/ssh");
    for entry in store::entries(&ssh)?
        .iter()
        .filter(|name| name.starts_with("ssh_host_"))
    {
        store::remove_file(&ssh.join(entry))?;
    }
    let units = rootfs.join("etc/systemd/system");
    for unit in MASKED {
        let link = units.join(unit);
        store::remove_file(&link)?;
        std::os::unix::fs::symlink("/dev/null", &link).during("create", &link)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_follows_from_the_inputs_alone() {
        let ids = std::collections::BTreeSet::from(System::ALL.map(id));
        assert_eq!(ids.len(), System::ALL.len());
        assert!(MASKED.is_sorted());
        if cfg!(target_arch = "x86_64") {
            assert_eq!(
                id(System::default()),
                "e7ffda61f0aa",
                "existing images are found"
            );
        }
    }

    #[test]
    fn a_directory_without_its_last_file_is_no_base() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir_all(dir.path().join("rootfs/usr")).expect("created");
        let err = Base::at(dir.path()).expect_err("unfinished");
        let expect = format!(
            "{} is not a base image: it holds no base.json, which is written last",
            dir.path().display()
        );
        assert_eq!(err.to_string(), expect);
        let facts = BaseFacts {
            id: id(System::Debian12),
            system: System::Debian12,
            debian: "12.0".to_owned(),
            packages: Vec::new(),
        };
        store::write_json(&dir.path().join("base.json"), &facts).expect("written");
        assert_eq!(Base::at(dir.path()).expect("finished").facts(), &facts);
        let without_system =
            serde_json::json!({ "id": facts.id, "debian": "12.0", "packages": [] });
        store::write_json(&dir.path().join("base.json"), &without_system).expect("written");
        assert_eq!(Base::at(dir.path()).expect("finished").facts(), &facts);
    }

    #[test]
    fn tidying_removes_identities_and_can_be_repeated() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let root = dir.path();
        for file in [
            "etc/ssh/ssh_host_rsa_key",
            "etc/ssh/sshd_config",
            "etc/machine-id",
            "var/lib/apt/lists/x/y",
        ] {
            let file = root.join(file);
            std::fs::create_dir_all(file.parent().expect("a parent")).expect("created");
            std::fs::write(file, "x").expect("written");
        }
        std::fs::create_dir_all(root.join("etc/systemd/system")).expect("created");
        tidy(root).expect("tidied");
        tidy(root).expect("tidied again");
        assert_eq!(
            store::entries(&root.join("etc/ssh")).expect("listed"),
            ["sshd_config"]
        );
        assert!(
            !root.join("etc/machine-id").exists() && !root.join("var/lib/apt/lists/x").exists()
        );
        let masked =
            std::fs::read_link(root.join("etc/systemd/system/fstrim.timer")).expect("a link");
        assert_eq!(masked, Path::new("/dev/null"));
    }
}
