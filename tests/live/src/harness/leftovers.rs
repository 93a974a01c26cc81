//! Finds what a live scenario left behind on this machine.

use std::{collections::BTreeSet, fs, process::Command};

/// The state of this machine that a scenario must restore.
#[derive(Debug, PartialEq, Eq)]
pub struct Machine {
    mounts: BTreeSet<String>,
    links: BTreeSet<String>,
    cgroups: BTreeSet<String>,
    tables: BTreeSet<String>,
    sysctls: BTreeSet<String>,
    loops: BTreeSet<String>,
    processes: BTreeSet<String>,
}

impl Machine {
    /// Reads the current state.
    pub fn look() -> Self {
        let lines = |text: String| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
        let run = |program: &str, arguments: &[&str]| {
            Command::new(program)
                .args(arguments)
                .output()
                .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
                .unwrap_or_default()
        };
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let sysctls = [
            "net/ipv4/ip_forward",
            "fs/inotify/max_user_instances",
            "fs/inotify/max_user_watches",
        ]
        .map(|name| {
            format!(
                "{name} {}",
                fs::read_to_string(format!("/proc/sys/{name}"))
                    .unwrap_or_default()
                    .trim()
            )
        });
        let links = lines(run("ip", &["-o", "link", "show"]))
            .iter()
            .filter_map(|line| {
                line.split(": ")
                    .nth(1)
                    .map(|name| name.split('@').next().unwrap_or(name).to_owned())
            })
            .collect();
        Self {
            mounts: lines(mounts)
                .into_iter()
                .filter(|line| line.contains("quorate"))
                .collect(),
            links,
            cgroups: cgroups(),
            tables: lines(run("nft", &["list", "tables"])),
            sysctls: sysctls.into(),
            loops: lines(run(
                "losetup",
                &["--noheadings", "--output", "NAME,BACK-FILE"],
            )),
            processes: lines(run("pgrep", &["-a", "systemd-nspawn"])),
        }
    }

    /// One line for each difference.
    pub fn differences(&self, after: &Self) -> Vec<String> {
        let mut found = Vec::new();
        for (what, before, after) in [
            ("mount", &self.mounts, &after.mounts),
            ("link", &self.links, &after.links),
            ("cgroup", &self.cgroups, &after.cgroups),
            ("nft table", &self.tables, &after.tables),
            ("sysctl", &self.sysctls, &after.sysctls),
            ("loop device", &self.loops, &after.loops),
            ("process", &self.processes, &after.processes),
        ] {
            found.extend(
                after
                    .difference(before)
                    .map(|item| format!("left behind: {what} {item}")),
            );
            found.extend(
                before
                    .difference(after)
                    .map(|item| format!("gone: {what} {item}")),
            );
        }
        found
    }
}

/// Control groups of Quorate, two levels deep.
fn cgroups() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for controller in fs::read_dir("/sys/fs/cgroup")
        .into_iter()
        .flatten()
        .flatten()
    {
        for group in fs::read_dir(controller.path())
            .into_iter()
            .flatten()
            .flatten()
        {
            let path = group.path();
            if path.is_dir() && path.to_string_lossy().contains("quorate") {
                found.insert(path.display().to_string());
            }
        }
    }
    found
}
