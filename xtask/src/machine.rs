//! Finds what would stop a task on this machine, before its first long step. Start at [`prepare`].

use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use nix::sys::{statfs, statvfs::statvfs};

use crate::{
    build,
    packages::{self, SYSTEM_PATH},
    progress::Progress,
    sudo,
};

/// Disk space for Rust's builds and a bundle, for Go's modules and cache, and for the hosts of a cluster.
const TARGET_GIB: u64 = 6;
const GO_GIB: u64 = 8;
const HOSTS_GIB: u64 = 8;

/// The least memory for the builds, or for three control-plane nodes and a worker.
const MEMORY_MIN_GIB: u64 = 6;

/// What a task with local hosts will do.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// Whether it builds bundles, or updates them.
    pub builds: bool,
    /// Whether it creates a cluster of the usual size.
    pub creates: bool,
}

impl Demand {
    /// That of tests and benchmarks.
    pub const ALL: Self = Self {
        builds: true,
        creates: true,
    };
}

/// Checks the machine, gets root, and installs the packages for local hosts. What needs no password is checked first.
///
/// # Errors
/// If local hosts cannot run here.
pub fn prepare(progress: &mut Progress, demand: Demand, install: bool) -> Result<()> {
    check_system(on_path)?;
    if demand.builds {
        check_go(on_path("go"), go_setting("GOTOOLCHAIN").is_some())?;
    }
    let is_first_build = demand.builds && !build::bundles().exists();
    let mut needs = Vec::new();
    if is_first_build {
        needs.push((build::target_directory(), TARGET_GIB));
        needs.extend(go_setting("GOCACHE").map(|cache| (cache.into(), GO_GIB)));
    }
    if demand.creates {
        needs.push((hosts_directory(), HOSTS_GIB));
    }
    check_disks(&needs, room)?;
    if is_first_build || demand.creates {
        let meminfo = std::fs::read_to_string("/proc/meminfo");
        check_memory(&meminfo.context("failed to read /proc/meminfo")?)?;
    }
    let hosts = statfs::statfs(existing_ancestor(&hosts_directory()));
    check_file_system(
        hosts
            .context("failed to inspect the hosts' directory")?
            .filesystem_type(),
    )?;
    sudo::acquire("install missing packages and run local hosts")?;
    packages::ensure(progress, &packages::for_hosts(), install)?;
    let mut probe = Command::new("/bin/sh");
    probe.args([
        "-c",
        include_str!("../../crates/quorate-local/src/kernel.sh"),
    ]);
    let lacks = sudo::as_root(&mut probe).output();
    check_kernel(&String::from_utf8_lossy(
        &lacks.context("failed to check the kernel")?.stdout,
    ))
}

fn check_system(has_program: impl Fn(&str) -> bool) -> Result<()> {
    ensure!(
        ["apt-get", "dpkg-deb"].into_iter().all(has_program),
        "this machine has no apt and dpkg; use Debian 12, Ubuntu 22.04, or a later release or derivative of them"
    );
    Ok(())
}

/// Go 1.21 added the setting `GOTOOLCHAIN`, with which it downloads the version that a bundle pins.
fn check_go(is_on_path: bool, selects_toolchains: bool) -> Result<()> {
    let remedy = "install Go 1.27 or later from https://go.dev/dl";
    ensure!(
        is_on_path,
        "`go` is not on the PATH, and Kubernetes' components are built with it; {remedy}"
    );
    ensure!(
        selects_toolchains,
        "the `go` on the PATH is too old; {remedy}"
    );
    Ok(())
}

fn check_kernel(lacks: &str) -> Result<()> {
    ensure!(
        lacks.trim().is_empty(),
        "the running kernel lacks {}; local hosts cannot run without that",
        lacks.trim().replace('\n', ", ")
    );
    Ok(())
}

fn check_file_system(of_hosts: statfs::FsType) -> Result<()> {
    ensure!(
        of_hosts != statfs::OVERLAYFS_SUPER_MAGIC,
        "the directory of local hosts is on an overlay; choose one on a disk with QUORATE_LOCAL_DIR"
    );
    Ok(())
}

fn check_memory(meminfo: &str) -> Result<()> {
    let total = meminfo.lines().find_map(|it| it.strip_prefix("MemTotal:"));
    let total_kib: u64 = total
        .and_then(|text| text.split_whitespace().next()?.parse().ok())
        .context("the kernel reports no size of the memory")?;
    ensure!(
        total_kib >> 20 >= MEMORY_MIN_GIB,
        "this machine has {} MiB of memory, and builds and hosts need at least {MEMORY_MIN_GIB} GiB",
        total_kib >> 10
    );
    Ok(())
}

/// Needs in GiB add up if they are on one file system. `room` returns its device and its free GiB.
fn check_disks(needs: &[(PathBuf, u64)], room: impl Fn(&Path) -> Result<(u64, u64)>) -> Result<()> {
    for (path, _) in needs {
        let (device, free_gib) = room(path)?;
        let mut needed_gib = 0;
        for (other, gib) in needs {
            needed_gib += if room(other)?.0 == device { *gib } else { 0 };
        }
        ensure!(
            free_gib >= needed_gib,
            "the file system of {} has {free_gib} GiB free, and builds and hosts need {needed_gib} GiB there",
            path.display()
        );
    }
    Ok(())
}

fn room(path: &Path) -> Result<(u64, u64)> {
    let place = existing_ancestor(path);
    let failed = || format!("failed to inspect {}", place.display());
    let sizes = statvfs(place).with_context(failed)?;
    let free_bytes = sizes.blocks_available() * sizes.fragment_size();
    let device = place.metadata().with_context(failed)?.dev();
    Ok((device, free_bytes >> 30))
}

fn existing_ancestor(path: &Path) -> &Path {
    let existing = path.ancestors().find(|place| place.exists());
    existing.unwrap_or(Path::new("."))
}

/// The state directory of local hosts.
pub fn hosts_directory() -> PathBuf {
    std::env::var_os("QUORATE_LOCAL_DIR").map_or("/var/lib/quorate/local".into(), PathBuf::from)
}

/// A setting of the user's Go. `None`: there is no Go, or it does not know the setting.
pub fn go_setting(name: &str) -> Option<String> {
    let mut go = Command::new("go");
    go.args(["env", name]).env("GOTOOLCHAIN", "local");
    let output = go.current_dir("/").output().ok()?;
    let value = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !value.is_empty()).then_some(value)
}

/// Whether a program is on the PATH, or in one of Debian's directories for administrators' programs.
pub fn on_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let for_root = std::env::split_paths(SYSTEM_PATH).filter(|place| place.ends_with("sbin"));
    std::env::split_paths(&path)
        .chain(for_root)
        .any(|directory| directory.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn refused(outcome: Result<()>, words: &str) {
        let error = outcome.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }

    #[test]
    fn a_system_without_apt_is_refused() {
        check_system(|_| true).unwrap();
        refused(check_system(|name| name != "apt-get"), "Ubuntu 22.04");
        refused(check_system(|name| name != "dpkg-deb"), "Ubuntu 22.04");
    }

    #[test]
    fn go_has_to_select_toolchains() {
        check_go(true, true).unwrap();
        refused(check_go(true, false), "too old");
        refused(check_go(false, false), "not on the PATH");
    }

    #[test]
    fn what_the_kernel_lacks_is_named() {
        check_kernel("").unwrap();
        refused(check_kernel("veth\nVXLAN\n"), "lacks veth, VXLAN;");
    }

    #[test]
    fn hosts_cannot_be_on_an_overlay() {
        check_file_system(statfs::EXT4_SUPER_MAGIC).unwrap();
        let overlay = check_file_system(statfs::OVERLAYFS_SUPER_MAGIC);
        refused(overlay, "QUORATE_LOCAL_DIR");
    }

    #[test]
    fn too_little_memory_is_refused() {
        check_memory("MemTotal:        7800000 kB\n").unwrap();
        refused(check_memory("MemTotal: 4194304 kB\n"), "has 4096 MiB");
        refused(check_memory("MemFree: 1 kB\n"), "no size");
    }

    #[test]
    fn needs_add_up_only_on_one_file_system() {
        let needs = [("/home".into(), 6), ("/var/lib".into(), 8)];
        let separate = |path: &Path| Ok((path.as_os_str().len() as u64, 10));
        check_disks(&needs, separate).unwrap();
        check_disks(&needs, |_| Ok((1, 14))).unwrap();
        refused(check_disks(&needs, |_| Ok((1, 10))), "need 14 GiB");
        let device = |path: &str| room(Path::new(path)).unwrap().0;
        assert_eq!(device("/no/such/directory"), device("/"));
    }
}
