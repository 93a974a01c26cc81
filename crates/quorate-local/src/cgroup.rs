//! The cgroups of a host. They identify, limit, freeze and kill its processes. Start at [`Cgroups`], then
//! [`HostCgroup`].
//!
//! Every cgroup hierarchy of the machine has a cgroup `quorate-local/CLUSTER/HOST` that contains all processes of a
//! host: the launcher enters it before it starts anything, and the host sees its own cgroup as the root. So the kernel
//! defines which processes belong to a host, never a stored PID.
//!
//! With cgroup v1 the host's cgroup contains both the launcher and the host. With v2 a cgroup that delegates
//! controllers must not contain processes, so it has the child cgroups `launcher` and `machine`.

mod host;

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::error::{During, Error, Result};
use crate::names::{ClusterKey, HostName};
use crate::store;

pub(crate) use host::HostCgroup;

/// The top-level cgroup for local hosts in every hierarchy.
const OURS: &str = "quorate-local";

/// Controllers that hosts get with cgroup v2, if the machine has them.
const PASSED_ON: [&str; 6] = ["cpuset", "cpu", "io", "memory", "pids", "hugetlb"];

/// The cgroup version of the machine, or of one hierarchy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A mounted hierarchy and its controllers: `name=systemd` for systemd's hierarchy, empty for cgroup v2.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Hierarchy {
    mount: PathBuf,
    version: Version,
    controls: Vec<String>,
}

/// The machine's cgroups.
#[derive(Debug, Clone)]
pub(crate) struct Cgroups {
    version: Version,
    hierarchies: Vec<Hierarchy>,
}

impl Cgroups {
    /// Reads the hierarchies that are mounted at `/sys/fs/cgroup`.
    pub(crate) fn of_this_machine() -> Result<Cgroups> {
        let table = Path::new("/proc/self/mountinfo");
        let text = fs::read_to_string(table).during("read", table)?;
        Cgroups::in_mounts(&text).map_err(|why| Error::NoCgroups { why })
    }

    fn in_mounts(mountinfo: &str) -> Result<Cgroups, String> {
        let top = Path::new("/sys/fs/cgroup");
        let mut mounts = Vec::new();
        for line in mountinfo.lines() {
            let Some((before, after)) = line.split_once(" - ") else {
                continue;
            };
            let (Some(at), mut after) = (before.split(' ').nth(4), after.split(' ')) else {
                continue;
            };
            let (kind, options) = (
                after.next().unwrap_or_default(),
                after.nth(1).unwrap_or_default(),
            );
            mounts.push((PathBuf::from(at), kind.to_owned(), options.to_owned()));
        }
        // The last mount at a path hides the earlier ones.
        let seen = |at: &Path| mounts.iter().rev().find(|(mount, ..)| mount == at);
        if seen(top).is_some_and(|(_, kind, _)| kind == "cgroup2") {
            let hierarchies = vec![Hierarchy {
                mount: top.to_owned(),
                version: Version::V2,
                controls: Vec::new(),
            }];
            return Ok(Cgroups {
                version: Version::V2,
                hierarchies,
            });
        }
        let below: BTreeSet<_> = mounts
            .iter()
            .map(|(at, ..)| at)
            .filter(|at| at.parent() == Some(top))
            .collect();
        let mut hierarchies = Vec::new();
        for at in below {
            let Some((_, kind, options)) = seen(at) else {
                continue;
            };
            if kind == "cgroup" || kind == "cgroup2" {
                let controls = options
                    .split(',')
                    .filter(|o| !["rw", "ro", "xattr"].contains(o))
                    .map(str::to_owned);
                hierarchies.push(Hierarchy {
                    mount: at.clone(),
                    version: if kind == "cgroup" {
                        Version::V1
                    } else {
                        Version::V2
                    },
                    controls: controls.collect(),
                });
            }
        }
        let cgroups = Cgroups {
            version: Version::V1,
            hierarchies,
        };
        match ["freezer", "pids"]
            .into_iter()
            .find(|&needed| cgroups.controlling(needed).is_none())
        {
            None => Ok(cgroups),
            Some(missing) => Err(format!(
                "neither cgroup2 nor a v1 hierarchy with the controller `{missing}` is mounted there"
            )),
        }
    }

    fn controlling(&self, controller: &str) -> Option<&Hierarchy> {
        self.hierarchies
            .iter()
            .find(|h| h.controls.iter().any(|c| c == controller))
    }

    /// Where a machine with cgroup v1 has also mounted v2, for a host that needs v2. `None`: the machine has only v2.
    pub(crate) fn v2_beside_v1(&self) -> Result<Option<PathBuf>> {
        if self.version == Version::V2 {
            return Ok(None);
        }
        match self.hierarchies.iter().find(|h| h.version == Version::V2) {
            Some(hierarchy) => Ok(Some(hierarchy.mount.clone())),
            None => Err(Error::NoCgroups {
                why: "the hosts' system needs cgroup v2, and only v1 is mounted there".to_owned(),
            }),
        }
    }

    /// The cgroup of a host, which may not exist yet.
    pub(crate) fn host(&self, cluster: &ClusterKey, host: &HostName) -> HostCgroup {
        let path = PathBuf::from(OURS)
            .join(cluster.as_str())
            .join(host.as_str());
        HostCgroup {
            cgroups: self.clone(),
            host: host.clone(),
            path,
        }
    }

    /// The hosts that have a cgroup in the cluster's cgroup, whether they run or not.
    pub(crate) fn hosts(&self, cluster: &ClusterKey) -> Result<BTreeSet<HostName>> {
        let mut found = BTreeSet::new();
        for hierarchy in &self.hierarchies {
            let dir = hierarchy.mount.join(OURS).join(cluster.as_str());
            found.extend(
                store::entries(&dir)?
                    .iter()
                    .filter(|n| dir.join(n).is_dir())
                    .filter_map(|n| n.parse().ok()),
            );
        }
        Ok(found)
    }

    /// Removes the cluster's cgroup, and the top-level one if it is empty. The cgroups of its hosts must be removed
    /// first.
    pub(crate) fn remove_cluster(&self, cluster: &ClusterKey) -> Result<()> {
        for hierarchy in &self.hierarchies {
            for dir in [
                hierarchy.mount.join(OURS).join(cluster.as_str()),
                hierarchy.mount.join(OURS),
            ] {
                match fs::remove_dir(&dir) {
                    Err(err)
                        if [ErrorKind::NotFound, ErrorKind::ResourceBusy].contains(&err.kind()) => {
                    }
                    other => other.during("remove", &dir)?,
                }
            }
        }
        Ok(())
    }

    /// With cgroup v2: the controllers that hosts need and that the machine has but does not enable in the root's
    /// `cgroup.subtree_control`, with the path of that file. `None` with v1.
    pub(crate) fn not_passed_on(&self) -> Result<Option<(PathBuf, Vec<String>)>> {
        if self.version == Version::V1 {
            return Ok(None);
        }
        let root = &self.hierarchies[0].mount;
        let have = words(&root.join("cgroup.controllers"))?;
        let control = root.join("cgroup.subtree_control");
        let passed = words(&control)?;
        let wanted = PASSED_ON
            .iter()
            .filter(|c| have.iter().any(|h| h == *c) && !passed.iter().any(|p| p == *c));
        Ok(Some((control, wanted.map(|c| c.to_string()).collect())))
    }
}

fn words(file: &Path) -> Result<Vec<String>> {
    let text = fs::read_to_string(file).during("read", file)?;
    Ok(text.split_whitespace().map(str::to_owned).collect())
}

/// Polls a condition every 5 ms, if the kernel sends no event for it. Returns `false` after the timeout.
pub(crate) fn until(within: Duration, mut so: impl FnMut() -> Result<bool>) -> Result<bool> {
    let start = Instant::now();
    loop {
        if so()? {
            return Ok(true);
        }
        if start.elapsed() >= within {
            return Ok(false);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "\
        20 1 0:19 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755\n\
        21 20 0:20 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
        22 20 0:21 / /sys/fs/cgroup/freezer rw shared:1 - cgroup cgroup rw,freezer\n\
        23 20 0:22 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n\
        24 20 0:23 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd\n\
        25 20 0:24 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
        26 1 0:24 / /mnt/other rw - cgroup cgroup rw,memory\n";

    #[test]
    fn v1_hierarchies_are_taken_from_the_mounts() {
        let cgroups = Cgroups::in_mounts(V1).expect("v1");
        assert_eq!(cgroups.version, Version::V1);
        let seen: Vec<_> = cgroups
            .hierarchies
            .iter()
            .map(|h| (h.mount.to_str(), h.controls.join("+")))
            .collect();
        let expect = [
            (Some("/sys/fs/cgroup/cpu,cpuacct"), "cpu+cpuacct".to_owned()),
            (Some("/sys/fs/cgroup/freezer"), "freezer".to_owned()),
            (Some("/sys/fs/cgroup/pids"), "pids".to_owned()),
            (Some("/sys/fs/cgroup/systemd"), "name=systemd".to_owned()),
            (Some("/sys/fs/cgroup/unified"), String::new()),
        ];
        assert_eq!(seen, expect);
    }

    #[test]
    fn a_host_only_gets_v2_where_it_is_mounted() {
        let v2 = |mounts: &str| Cgroups::in_mounts(mounts).expect("usable").v2_beside_v1();
        assert_eq!(
            v2(V1).expect("beside v1"),
            Some("/sys/fs/cgroup/unified".into())
        );
        let alone = "20 1 0:19 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n";
        assert_eq!(v2(alone).expect("alone"), None);
        let error = v2(&V1.replace("/sys/fs/cgroup/unified", "/mnt/v2")).expect_err("elsewhere");
        assert!(error.to_string().contains("needs cgroup v2"), "{error}");
    }

    #[test]
    fn what_is_mounted_last_counts() {
        let text = format!("{V1}30 20 0:30 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n");
        assert_eq!(Cgroups::in_mounts(&text).expect("v2").version, Version::V2);
    }

    #[test]
    fn without_a_freezer_there_are_no_hosts() {
        let text: String = V1
            .lines()
            .filter(|l| !l.contains("freezer"))
            .map(|l| format!("{l}\n"))
            .collect();
        let err = Cgroups::in_mounts(&text).expect_err("no freezer");
        assert_eq!(
            err,
            "neither cgroup2 nor a v1 hierarchy with the controller `freezer` is mounted there"
        );
    }

    #[test]
    fn v2_has_a_place_for_the_launcher_and_one_for_the_host() {
        let v2 = Cgroups::in_mounts("30 20 0:30 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")
            .expect("v2");
        let host = v2.host(
            &"one-00000000".parse().expect("a key"),
            &"cp-1".parse().expect("a name"),
        );
        let at = |part: &str| {
            vec![PathBuf::from(format!(
                "/sys/fs/cgroup/quorate-local/one-00000000/cp-1/{part}"
            ))]
        };
        assert_eq!(host.launcher_entries(), at("launcher/cgroup.procs"));
        assert_eq!(host.machine_entries(), at("machine/cgroup.procs"));
        assert_eq!(host.swept_on_reboot(), at("machine"));
        let v1 = Cgroups::in_mounts(V1).expect("v1").host(
            &"one-00000000".parse().expect("a key"),
            &"cp-1".parse().expect("a name"),
        );
        assert_eq!(v1.launcher_entries().len(), 5);
        let first =
            Path::new("/sys/fs/cgroup/freezer/quorate-local/one-00000000/cp-1/cgroup.procs");
        assert_eq!(v1.launcher_entries()[0], first);
        assert!(v1.machine_entries().is_empty());
    }
}
