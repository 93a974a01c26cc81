//! Hardware, operating system, identity and kernel settings.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use nix::sys::statvfs::statvfs;
use quorate_base::releases::ETCDUTL_FROM;
use quorate_plan::{
    Seen,
    observation::{Cgroup, Machine},
};

use crate::system::{
    confinement::{self, Confinement},
    durable::{self, FileError},
    interfaces, ipv6,
    paths::Paths,
    process::Process,
};

/// Kernel settings that are always reported, in addition to those that Quorate set.
const SYSCTLS: [&str; 4] = [
    "net.ipv4.ip_forward",
    "net.bridge.bridge-nf-call-iptables",
    "fs.inotify.max_user_instances",
    "fs.inotify.max_user_watches",
];

/// The file that keeps Quorate's kernel settings across boots.
pub(crate) const SYSCTL_FILE: &str = "/etc/sysctl.d/90-quorate.conf";

/// How long after a boot the kubelet may need to start etcd and the API server.
const PODS_START_WITHIN: Duration = Duration::from_secs(120);

pub(crate) fn look(paths: &Paths, binary: &str) -> Result<Machine, FileError> {
    let machine_id = word(paths, "/etc/machine-id")?;
    let meminfo = text(paths, "/proc/meminfo")?;
    let os = text(paths, "/etc/os-release")?;
    let cgroup = if paths.at("/sys/fs/cgroup/cgroup.controllers").exists() {
        Cgroup::V2
    } else {
        Cgroup::V1
    };
    let disk = disk(&paths.at("/var/lib"))?;
    Ok(Machine {
        machine_id,
        boot_id: word(paths, "/proc/sys/kernel/random/boot_id")?,
        just_booted: just_booted(paths)?,
        hostname: word(paths, "/proc/sys/kernel/hostname")?,
        arch: std::env::consts::ARCH.to_owned(),
        os: os_name(&os),
        kernel: word(paths, "/proc/sys/kernel/osrelease")?,
        systemd: systemd(paths),
        cpus: std::thread::available_parallelism()
            .map_or(1, |n| u32::try_from(n.get()).unwrap_or(u32::MAX)),
        memory_bytes: memory(&meminfo),
        disk_free_bytes: disk.free_bytes,
        disk_bytes: disk.bytes,
        cgroup,
        oom_score_adjustable: Confinement::read(paths)?.may_lower_oom_scores,
        fixed_conntrack_limit: confinement::has_fixed_conntrack_limit(paths)?,
        shared_disk: confinement::shares_disk(paths)?,
        swap: text(paths, "/proc/swaps")?.lines().count() > 1,
        lacks_runc: !crate::system::command::installed(paths, "runc"),
        lacks_ctr: crate::system::command::installed(paths, "containerd")
            && !crate::system::command::installed(paths, "ctr"),
        lacks_etcdutl: lacks_etcdutl(paths),
        lacks_package_manager: !["apt-get", "dnf"]
            .into_iter()
            .any(|program| crate::system::command::installed(paths, program)),
        enforces_selinux: word(paths, "/sys/fs/selinux/enforce").is_ok_and(|mode| mode == "1"),
        containerd: None,
        system: Some(Box::new(super::system::look(paths)?)),
        clock_ms: clock_ms(),
        addresses: interfaces::addresses(),
        ipv6_beside: ipv6::beside_ipv4(paths)?,
        binary: binary.to_owned(),
    })
}

/// Judged by the age of the first process, because the kernel of a container is older.
fn just_booted(paths: &Paths) -> Result<bool, FileError> {
    let started = Process::init(paths).started(paths)?;
    let now = Duration::from_millis(clock_ms());
    Ok(started.is_some_and(|started| now.saturating_sub(started) < PODS_START_WITHIN))
}

fn lacks_etcdutl(paths: &Paths) -> bool {
    let manifest = durable::read_text(&paths.manifest("etcd"))
        .ok()
        .flatten()
        .unwrap_or_default();
    let has_it = |process: &Process| {
        process.name() == "etcd" && process.entry("root/usr/local/bin/etcdutl").exists()
    };
    let is_rebuilt = || {
        manifest.contains(ETCDUTL_FROM.0)
            && Process::all(paths).is_ok_and(|all| all.iter().any(has_it))
    };
    !crate::system::command::installed(paths, "etcdutl") && !is_rebuilt()
}

/// Sets the clock to the current time immediately before the report is sent. Collecting the other facts may have taken longer than the clocks of two
/// hosts may differ.
pub(super) fn tell_time(machine: &mut Seen<Machine>) {
    if let Seen::Known { value, .. } = machine {
        value.clock_ms = clock_ms();
    }
}

/// This host's clock, in milliseconds since 1970.
fn clock_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}

pub(super) fn sysctls(paths: &Paths) -> Result<BTreeMap<String, String>, FileError> {
    let kept = durable::read_text(&paths.at(SYSCTL_FILE))?.unwrap_or_default();
    let own = parse_sysctls(&kept);
    let names: BTreeSet<&str> = SYSCTLS
        .into_iter()
        .chain(own.keys().map(String::as_str))
        .collect();
    let mut seen = BTreeMap::new();
    for name in names {
        if let Some(value) = sysctl(paths, name)? {
            seen.insert(name.to_owned(), value);
        }
    }
    Ok(seen)
}

/// The value of a kernel setting. `None`: this kernel does not have the setting.
pub(crate) fn sysctl(paths: &Paths, name: &str) -> Result<Option<String>, FileError> {
    let value = durable::read_text(&sysctl_path(paths, name))?;
    Ok(value.map(|value| value.split_whitespace().collect::<Vec<_>>().join(" ")))
}

/// The path to read and write a kernel setting. The name of an interface may have dots, so its settings are written with slashes.
pub(crate) fn sysctl_path(paths: &Paths, name: &str) -> std::path::PathBuf {
    let path = match name.starts_with("net/") {
        true => name.to_owned(),
        false => name.replace('.', "/"),
    };
    paths.at("/proc/sys").join(path)
}

/// The settings in the text of a sysctl.d file.
pub(crate) fn parse_sysctls(text: &str) -> BTreeMap<String, String> {
    text.lines()
        .filter(|line| !line.trim_start().starts_with(['#', ';']))
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()))
        .collect()
}

fn text(paths: &Paths, path: &'static str) -> Result<String, FileError> {
    let path = paths.at(path);
    durable::read_text(&path)?
        .ok_or_else(|| FileError::new("read", &path)(std::io::ErrorKind::NotFound.into()))
}

fn word(paths: &Paths, path: &'static str) -> Result<String, FileError> {
    Ok(crate::system::shown::line(&text(paths, path)?))
}

fn os_name(release: &str) -> String {
    let field = |name| os_field(release, name);
    crate::system::shown::line(&format!("{} {}", field("ID"), field("VERSION_ID")))
}

/// A value in the text of os-release. Empty: it is missing.
pub(crate) fn os_field<'a>(release: &'a str, name: &str) -> &'a str {
    release
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
        .map(|value| value.trim_matches(['"', '\'']))
        .unwrap_or_default()
}

/// systemd's version, if it is PID 1. The file name of its own library contains the version.
fn systemd(paths: &Paths) -> Option<u32> {
    let maps = durable::read_text(&paths.at("/proc/1/maps")).ok()??;
    systemd_version(&maps)
}

fn systemd_version(maps: &str) -> Option<u32> {
    let (_, rest) = maps
        .split_once("libsystemd-shared-")
        .or_else(|| maps.split_once("libsystemd-core-"))?;
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().ok()
}

fn memory(meminfo: &str) -> u64 {
    let kib = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))
        .and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or_default() * 1024
}

/// The file system that contains a path.
#[derive(Clone, Copy)]
pub(crate) struct Disk {
    /// Free space in bytes.
    pub(crate) free_bytes: u64,
    /// Size in bytes.
    pub(crate) bytes: u64,
}

/// The file system of a path.
pub(crate) fn disk(path: &Path) -> Result<Disk, FileError> {
    let fs =
        statvfs(path).map_err(|err| FileError::new("read the free space of", path)(err.into()))?;
    Ok(Disk {
        free_bytes: fs.blocks_available() * fs.fragment_size(),
        bytes: fs.blocks() * fs.fragment_size(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn a_machine_from_its_files() {
        let machine = testing::machine();
        for (path, text) in [
            ("/etc/machine-id", "0123456789abcdef\n"),
            (
                "/etc/os-release",
                "NAME=\"x\"\nID=debian\nVERSION_ID=\"12\"\n",
            ),
            ("/proc/self/status", "Name:\tx\nCapEff:\t0000000001000000\n"),
            ("/proc/meminfo", "MemTotal:       2048 kB\nMemFree: 1 kB\n"),
            ("/proc/swaps", "Filename Type Size\n"),
            ("/proc/sys/kernel/random/boot_id", "b\n"),
            ("/proc/sys/kernel/hostname", "cp-1\n"),
            ("/proc/sys/kernel/osrelease", "6.1\n"),
            (
                "/proc/1/maps",
                "7f /usr/lib/x86_64-linux-gnu/systemd/libsystemd-shared-252.so\n",
            ),
            ("/sys/fs/cgroup/cgroup.controllers", "cpu\n"),
            ("/var/lib/x", ""),
        ] {
            machine.write(path, text);
        }
        let seen = look(&machine.paths, "hash").unwrap();
        // Searching the objects of a large cluster takes longer than clocks may differ.
        let mut late = Seen::now(Machine {
            clock_ms: seen.clock_ms - 30_000,
            ..seen.clone()
        });
        tell_time(&mut late);
        assert!(late.get().unwrap().clock_ms >= seen.clock_ms);
        assert_eq!(seen.machine_id, "0123456789abcdef");
        assert_eq!(seen.os, "debian 12");
        assert_eq!(seen.systemd, Some(252));
        assert_eq!(seen.memory_bytes, 2 << 20);
        assert_eq!(seen.cgroup, Cgroup::V2);
        assert!(seen.oom_score_adjustable && !seen.swap);
        assert!(seen.disk_free_bytes > 0 && seen.cpus > 0);
        assert!(seen.lacks_runc);
        machine.write("/usr/sbin/runc", "");
        assert!(!look(&machine.paths, "hash").unwrap().lacks_runc);
        assert!(!seen.lacks_ctr);
        machine.write("/usr/sbin/containerd", "");
        assert!(look(&machine.paths, "hash").unwrap().lacks_ctr);
        machine.write("/usr/sbin/ctr", "");
        assert!(!look(&machine.paths, "hash").unwrap().lacks_ctr);
        std::fs::remove_file(machine.paths.at("/proc/swaps")).unwrap();
        let err = look(&machine.paths, "hash").unwrap_err();
        assert!(err.to_string().contains("/proc/swaps"), "{err}");
    }

    #[test]
    fn a_boot_is_recent_by_the_age_of_the_first_process() {
        let machine = testing::machine();
        assert!(!just_booted(&machine.paths).unwrap());
        machine.write("/proc/uptime", "10000.00 5.00\n");
        for (age_s, is_recent) in [(5.0, true), (110.0, true), (130.0, false)] {
            crate::system::process::tests::process(&machine, 1, "systemd", age_s);
            assert_eq!(just_booted(&machine.paths).unwrap(), is_recent, "{age_s}");
        }
    }

    #[test]
    fn settings_of_the_kernel_and_of_our_file() {
        let machine = testing::machine();
        machine.write("/proc/sys/net/ipv4/ip_forward", "1\n");
        machine.write("/proc/sys/kernel/x", "1\t2\n");
        machine.write("/proc/sys/kernel/unnamed", "1\n");
        machine.write(SYSCTL_FILE, "# ours\nkernel.x = 1 2\nkernel.gone=1\n");
        let seen = sysctls(&machine.paths).unwrap();
        let expected = [("kernel.x", "1 2"), ("net.ipv4.ip_forward", "1")];
        assert_eq!(
            seen,
            expected.map(|(n, v)| (n.to_owned(), v.to_owned())).into()
        );
    }
}
