//! The cgroups of one host: creates, limits, freezes and removes them, and lists their processes.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Cgroups, PASSED_ON, Version, until, words};
use crate::error::{During, Error, Result};
use crate::names::HostName;
use crate::store;

/// How long the kernel may take to freeze all processes.
const SETTLE: Duration = Duration::from_secs(5);

/// How often the creation of a cgroup is retried if the removal of another cluster interferes, which rarely happens
/// even once.
const TRIES: usize = 20;

/// The cgroups of one host, in every hierarchy.
#[derive(Debug, Clone)]
pub(crate) struct HostCgroup {
    pub(super) cgroups: Cgroups,
    pub(super) host: HostName,
    pub(super) path: PathBuf,
}

impl HostCgroup {
    fn dirs(&self) -> impl Iterator<Item = PathBuf> + '_ {
        self.cgroups
            .hierarchies
            .iter()
            .map(|h| h.mount.join(&self.path))
    }

    /// The cgroup that defines which processes belong to the host. Any hierarchy would do; the freezer always exists.
    fn tracking(&self) -> PathBuf {
        let hierarchy = match self.cgroups.version {
            Version::V1 => self
                .cgroups
                .controlling("freezer")
                .expect("checked when the hierarchies were read"),
            Version::V2 => &self.cgroups.hierarchies[0],
        };
        hierarchy.mount.join(&self.path)
    }

    /// All processes of the host, including the launcher; empty if the host is off.
    pub(crate) fn processes(&self) -> Vec<i32> {
        let found: BTreeSet<i32> = self.walk().collect();
        found.into_iter().collect()
    }

    /// Whether the host has no process.
    pub(crate) fn is_empty(&self) -> bool {
        self.walk().next().is_none()
    }

    /// The processes of each cgroup of the host, as far as they are asked for.
    fn walk(&self) -> impl Iterator<Item = i32> {
        let mut open = vec![self.tracking()];
        let cgroups = std::iter::from_fn(move || {
            let dir = open.pop()?;
            // A cgroup can disappear during the walk, and threaded cgroups cannot be read. Neither contains processes.
            let text = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            let children =
                entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            open.extend(children.map(|child| child.path()));
            let ids = text.lines().filter_map(|line| line.parse().ok());
            Some(ids.filter(|&pid| pid > 0).collect::<Vec<i32>>())
        });
        cgroups.flatten()
    }

    /// Whether a process belongs to the host, according to `/proc/PID/cgroup`.
    pub(crate) fn holds(&self, pid: i32) -> bool {
        let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        lists(&text, &format!("/{}", self.path.display()))
    }

    /// Creates the cgroups and sets the limits. They must not exist, because leftovers of a killed host slow down the
    /// next one: call [`remove`](HostCgroup::remove) first.
    pub(crate) fn create(&self, cpu_millis: Option<u32>, memory_bytes: Option<u64>) -> Result<()> {
        let make = || {
            self.make()
                .and_then(|()| self.limit(cpu_millis, memory_bytes))
        };
        // Removing the last host of another cluster can remove the shared parent directory between two steps.
        for _ in 0..TRIES {
            match make() {
                Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                other => return other,
            }
        }
        make()
    }

    fn make(&self) -> Result<()> {
        for hierarchy in &self.cgroups.hierarchies {
            let mut dir = hierarchy.mount.clone();
            for part in self.path.components() {
                if self.cgroups.version == Version::V2 {
                    pass_on(&dir)?;
                }
                let above = dir.clone();
                dir.push(part);
                directory(&dir)?;
                if hierarchy.controls.iter().any(|c| c == "cpuset") {
                    inherit_cpuset(&above, &dir)?;
                }
            }
            if self.cgroups.version == Version::V2 {
                pass_on(&dir)?;
                directory(&dir.join("launcher"))?;
                directory(&dir.join("machine"))?;
            }
        }
        Ok(())
    }

    fn limit(&self, cpu_millis: Option<u32>, memory_bytes: Option<u64>) -> Result<()> {
        // The kernel's default period is 100 ms: a thousandth of a CPU is 100 µs of it.
        let quota = cpu_millis.map(|millis| u64::from(millis) * 100);
        let (cpu, memory) = match self.cgroups.version {
            Version::V1 => {
                let dir = |c| {
                    self.cgroups
                        .controlling(c)
                        .map(|h| h.mount.join(&self.path))
                };
                let quota = quota.map(|quota| (dir("cpu"), "cpu.cfs_quota_us", quota.to_string()));
                (
                    quota,
                    memory_bytes
                        .map(|bytes| (dir("memory"), "memory.limit_in_bytes", bytes.to_string())),
                )
            }
            Version::V2 => {
                let dir = Some(self.tracking());
                let quota = quota.map(|quota| (dir.clone(), "cpu.max", format!("{quota} 100000")));
                (
                    quota,
                    memory_bytes.map(|bytes| (dir, "memory.max", bytes.to_string())),
                )
            }
        };
        for (dir, file, value) in [cpu, memory].into_iter().flatten() {
            let dir = dir.ok_or_else(|| Error::NoCgroups {
                why: format!("no hierarchy has `{file}`, which a limit of this host needs"),
            })?;
            let file = dir.join(file);
            fs::write(&file, value).during("set the limit", &file)?;
        }
        Ok(())
    }

    /// The `cgroup.procs` files through which the launcher enters. The hierarchy that tracks the host's processes comes
    /// first, so a launcher that has entered any cgroup can be found.
    pub(crate) fn launcher_entries(&self) -> Vec<PathBuf> {
        let mut dirs: Vec<_> = self.dirs().collect();
        let tracking = self.tracking();
        dirs.sort_by_key(|dir| *dir != tracking);
        let dirs = dirs.into_iter();
        dirs.map(|dir| self.inner(dir, "launcher").join("cgroup.procs"))
            .collect()
    }

    /// The `cgroup.procs` files through which the host enters, if they differ from the launcher's.
    pub(crate) fn machine_entries(&self) -> Vec<PathBuf> {
        match self.cgroups.version {
            Version::V1 => Vec::new(),
            Version::V2 => self
                .dirs()
                .map(|dir| dir.join("machine/cgroup.procs"))
                .collect(),
        }
    }

    /// The directories in which a host leaves cgroups behind when it reboots itself.
    pub(crate) fn swept_on_reboot(&self) -> Vec<PathBuf> {
        self.dirs().map(|dir| self.inner(dir, "machine")).collect()
    }

    fn inner(&self, dir: PathBuf, name: &str) -> PathBuf {
        match self.cgroups.version {
            Version::V1 => dir,
            Version::V2 => dir.join(name),
        }
    }

    /// Whether the host's processes are frozen or being frozen.
    pub(crate) fn frozen(&self) -> Result<bool> {
        let (file, yes): (_, &[&str]) = match self.cgroups.version {
            Version::V1 => ("freezer.state", &["FROZEN", "FREEZING"]),
            Version::V2 => ("cgroup.freeze", &["1"]),
        };
        let state = store::read_optional(&self.tracking().join(file))?.unwrap_or_default();
        Ok(yes.contains(&state.trim()))
    }

    /// Freezes all processes and waits until all have stopped.
    pub(crate) fn freeze(&self) -> Result<()> {
        self.set_frozen(true)?;
        // Only v2 sends an event for this change, so poll both versions.
        let settled = until(SETTLE, || {
            let dir = self.tracking();
            Ok(match self.cgroups.version {
                Version::V1 => {
                    store::read_optional(&dir.join("freezer.state"))?
                        .unwrap_or_default()
                        .trim()
                        == "FROZEN"
                }
                Version::V2 => words(&dir.join("cgroup.events"))?
                    .windows(2)
                    .any(|pair| pair == ["frozen", "1"]),
            })
        })?;
        match settled {
            true => Ok(()),
            false => {
                self.set_frozen(false)?;
                let what = "processes that cannot be stopped (thawed again)".to_owned();
                Err(Error::Lingering {
                    host: self.host.clone(),
                    what,
                    waited: SETTLE,
                })
            }
        }
    }

    /// Resumes all processes.
    pub(crate) fn thaw(&self) -> Result<()> {
        self.set_frozen(false)
    }

    fn set_frozen(&self, frozen: bool) -> Result<()> {
        let (file, value) = match (self.cgroups.version, frozen) {
            (Version::V1, true) => ("freezer.state", "FROZEN"),
            (Version::V1, false) => ("freezer.state", "THAWED"),
            (Version::V2, true) => ("cgroup.freeze", "1"),
            (Version::V2, false) => ("cgroup.freeze", "0"),
        };
        let file = self.tracking().join(file);
        match fs::OpenOptions::new()
            .write(true)
            .open(&file)
            .and_then(|mut f| std::io::Write::write_all(&mut f, value.as_bytes()))
        {
            Err(err) if err.kind() == ErrorKind::NotFound && !frozen => Ok(()),
            other => other.during("write", &file),
        }
    }

    /// Removes the cgroups with all their children and returns whether all are removed. A cgroup is busy while it
    /// contains a process, and for a moment after the process has ended.
    pub(crate) fn remove(&self) -> bool {
        // Try all of them even if one fails: then a new process can no longer enter every hierarchy.
        let kept = self.dirs().filter(|dir| !remove_below(dir)).count();
        kept == 0
    }
}

/// Creates one cgroup. Its parent must exist.
fn directory(dir: &Path) -> Result<()> {
    match fs::create_dir(dir) {
        Err(err) if err.kind() == ErrorKind::AlreadyExists => Ok(()),
        other => other.during("create", dir),
    }
}

/// Whether the content of a `/proc/PID/cgroup` file shows the process in `path` or in a child of it.
fn lists(text: &str, path: &str) -> bool {
    let at = text.lines().filter_map(|line| line.splitn(3, ':').nth(2));
    let mut inside = at.filter_map(|at| at.find(path).map(|start| &at[start + path.len()..]));
    inside.any(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Enables every available controller of `dir` for its children.
fn pass_on(dir: &Path) -> Result<()> {
    let control = dir.join("cgroup.subtree_control");
    let (have, passed) = (words(&dir.join("cgroup.controllers"))?, words(&control)?);
    let missing = have
        .iter()
        .filter(|c| PASSED_ON.contains(&c.as_str()) && !passed.contains(c));
    let text: Vec<_> = missing.map(|c| format!("+{c}")).collect();
    match text.is_empty() {
        true => Ok(()),
        false => fs::write(&control, text.join(" ")).during("pass controllers on in", &control),
    }
}

/// A new v1 cpuset has no CPUs and no memory nodes, and no process can enter it until both are set.
fn inherit_cpuset(above: &Path, dir: &Path) -> Result<()> {
    for name in ["cpuset.cpus", "cpuset.mems"] {
        let (from, to) = (above.join(name), dir.join(name));
        if fs::read_to_string(&to)
            .during("read", &to)?
            .trim()
            .is_empty()
        {
            let value = fs::read_to_string(&from).during("read", &from)?;
            fs::write(&to, value.trim()).during("write", &to)?;
        }
    }
    Ok(())
}

/// Removes a cgroup with all its children and returns whether it is removed.
fn remove_below(dir: &Path) -> bool {
    for name in store::entries(dir).unwrap_or_default() {
        let child = dir.join(name);
        if child.is_dir() {
            remove_below(&child);
        }
    }
    match fs::remove_dir(dir) {
        Ok(()) => true,
        Err(err) => err.kind() == ErrorKind::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_belongs_to_a_host_by_its_whole_name() {
        let path = "/quorate-local/one-00000000/cp-1";
        assert!(lists("3:pids:/quorate-local/one-00000000/cp-1\n", path));
        assert!(lists(
            "0::/quorate-local/one-00000000/cp-1/machine/payload/init.scope\n",
            path
        ));
        assert!(lists("0::/user/quorate-local/one-00000000/cp-1\n", path));
        assert!(!lists("3:pids:/quorate-local/one-00000000/cp-11\n", path));
        assert!(!lists("3:pids:/\n0::/\n", path));
    }
}
