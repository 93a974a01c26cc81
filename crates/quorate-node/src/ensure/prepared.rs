//! Ensures that the host has the cluster's ownership marker, kernel settings and managed lines in `/etc/hosts`.

use std::{collections::BTreeMap, fs, net::IpAddr};

use quorate_plan::{NodeName, Permit, observation::HostMark, refusal::Refusal, state};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::{
        self,
        machine::{SYSCTL_FILE, parse_sysctls, sysctl, sysctl_path},
        system::{BRIDGE_MODULE, MODULES_FILE, has_bridge_module},
    },
    runtime::{edited::HEAD, own_files},
    system::{
        command::Command,
        durable::{self, FileError},
        hosts_file, ipv6,
        paths::Paths,
    },
};

impl Act for state::Prepared {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let mark = &self.mark;
        let sysctls = &self.sysctls;
        let names = &self.hosts_file;
        // Write the marker first: from now on, no operator of another cluster changes this host.
        place_mark(work.paths, mark)?;
        modules(work, sysctls).await?;
        if sysctls.contains_key(Self::IPV6_FORWARDING) {
            let names = ipv6::keep_advertisements(work.paths)?.into_iter();
            settings(
                work.paths,
                &names.map(|name| (name, "2".to_owned())).collect(),
            )?;
        }
        settings(work.paths, sysctls)?;
        set_names(work.paths, work.node, names)
    }
}

/// Writes exactly these names into `/etc/hosts`, and keeps them across boots.
pub(super) fn set_names(
    paths: &Paths,
    node: &NodeName,
    names: &BTreeMap<String, IpAddr>,
) -> Result<(), ActionError> {
    let (unit, link) = (
        own_files::unit(hosts_file::UNIT),
        paths.at(hosts_file::UNIT_LINK),
    );
    if let Some(text) = hosts_file::boot_unit(paths, names) {
        let why = "the names that it restores in /etc/hosts have changed";
        own_files::write_needed(paths, node, &unit, &format!("{HEAD}{text}"), why)?;
        if !link.is_symlink() {
            fs::create_dir_all(paths.unit("multi-user.target.wants"))
                .and_then(|()| std::os::unix::fs::symlink(paths.at(&unit), &link))
                .map_err(FileError::new("create", &link))?;
        }
    } else {
        durable::remove(&link)?;
        own_files::remove(paths, unit)?;
    }
    hosts_file::ensure(paths, names)?;
    Ok(())
}

fn place_mark(paths: &Paths, mark: &HostMark) -> Result<(), ActionError> {
    match facts::mark(paths)? {
        Some(there) if there == *mark => Ok(()),
        Some(there) if there.cluster != mark.cluster || there.node != mark.node => {
            Err(Refusal::ForeignHost {
                node: mark.node.clone(),
                mark: format!("cluster `{}` as `{}`", there.cluster, there.node),
                expected: format!("cluster `{}` as `{}`", mark.cluster, mark.node),
            }
            .into())
        }
        _ => Ok(durable::write_json(&paths.state("mark.json"), mark)?),
    }
}

/// Loads the module for bridge settings, now and at every boot.
async fn modules(work: &Work<'_>, sysctls: &BTreeMap<String, String>) -> Result<(), ActionError> {
    // The step for a node that has joined does not name the setting.
    let is_own_node = !sysctls.is_empty() && facts::Installed::read(work.paths)?.is_some();
    if !is_own_node && !sysctls.keys().any(|name| name.starts_with("net.bridge.")) {
        return Ok(());
    }
    if !has_bridge_module(work.paths) {
        let load = Command::new("modprobe", TOOL_WITHIN).arg(BRIDGE_MODULE);
        work.tools.run(load).await.map_err(|err| ActionError::because(
                "cannot load the kernel module br_netfilter, which kube-proxy's rules need", err.to_string(),
                "install the running kernel's modules (RHEL 10: `dnf install kernel-modules-extra-$(uname -r)`), and look for a rule against it in /etc/modprobe.d"))?;
    }
    let file = work.paths.at(MODULES_FILE);
    let text = durable::read_text(&file)?.unwrap_or_default();
    let text = with_line(&text, BRIDGE_MODULE, |line| line == BRIDGE_MODULE);
    durable::write_if_different(&file, text.as_bytes(), 0o644)?;
    Ok(())
}

/// Raises or changes settings that differ, now and for the next boot.
fn settings(paths: &Paths, wanted: &BTreeMap<String, String>) -> Result<(), ActionError> {
    if wanted.is_empty() {
        return Ok(());
    }
    for (name, value) in wanted {
        let path = sysctl_path(paths, name);
        match sysctl(paths, name)? {
            Some(seen) if at_least(&seen, value) => {}
            Some(_) => fs::write(&path, value).map_err(FileError::new("write", &path))?,
            None => {
                return Err(ActionError::new(
                    format!("this kernel has no setting {name}"),
                    "load the module it belongs to",
                ));
            }
        }
    }
    let file = paths.at(SYSCTL_FILE);
    let head = "# Quorate sets these; see its documentation on changes to hosts.\n";
    let text = durable::read_text(&file)?.filter(|text| !text.is_empty());
    let mut text = text.unwrap_or_else(|| head.to_owned());
    for (name, value) in wanted {
        if !parse_sysctls(&text)
            .get(name)
            .is_some_and(|kept| at_least(kept, value))
        {
            let names_it = |line: &str| parse_sysctls(line).contains_key(name);
            text = with_line(&text, &format!("{name} = {value}"), names_it);
        }
    }
    durable::write_if_different(&file, text.as_bytes(), 0o644)?;
    Ok(())
}

/// The text with this line in place of those that it `replaces`, or else at its end. The owner's other lines stay.
fn with_line(text: &str, new: &str, replaces: impl Fn(&str) -> bool) -> String {
    let lines = text
        .lines()
        .map(|line| if replaces(line.trim()) { new } else { line });
    let mut lines = Vec::from_iter(lines);
    if !lines.contains(&new) {
        lines.push(new);
    }
    lines.join("\n") + "\n"
}

/// A limit that is already higher stays unchanged.
fn at_least(seen: &str, wanted: &str) -> bool {
    match (seen.parse::<u64>(), wanted.parse::<u64>()) {
        (Ok(seen), Ok(wanted)) => seen >= wanted,
        _ => seen == wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn mark(cluster: &str, node: &str, disposable: bool) -> HostMark {
        HostMark {
            cluster: cluster.parse().unwrap(),
            node: node.parse().unwrap(),
            disposable,
        }
    }

    #[test]
    fn a_mark_is_never_another_clusters() {
        let machine = testing::machine();
        place_mark(&machine.paths, &mark("demo", "cp-1", true)).unwrap();
        place_mark(&machine.paths, &mark("demo", "cp-1", false)).unwrap();
        for other in [mark("prod", "cp-1", true), mark("demo", "cp-2", true)] {
            let err = place_mark(&machine.paths, &other).unwrap_err();
            assert!(matches!(err, ActionError::Refused(_)), "{err}");
        }
        let kept = facts::mark(&machine.paths).unwrap().unwrap();
        assert_eq!(kept, mark("demo", "cp-1", false));
    }

    #[test]
    fn settings_are_raised_never_lowered_and_kept() {
        let machine = testing::machine();
        for (name, value) in [
            ("net/ipv4/ip_forward", "0\n"),
            ("fs/inotify/max_user_instances", "9000\n"),
        ] {
            machine.write(&format!("/proc/sys/{name}"), value);
        }
        machine.write(
            SYSCTL_FILE,
            "# ours\nkernel.panic = 10\nnet.ipv4.ip_forward=0\n",
        );
        let wanted: BTreeMap<String, String> = [
            ("net.ipv4.ip_forward".to_owned(), "1".to_owned()),
            (
                "fs.inotify.max_user_instances".to_owned(),
                "8192".to_owned(),
            ),
        ]
        .into();
        settings(&machine.paths, &wanted).unwrap();
        assert_eq!(machine.read("/proc/sys/net/ipv4/ip_forward"), "1");
        assert_eq!(
            machine.read("/proc/sys/fs/inotify/max_user_instances"),
            "9000\n"
        );
        let kept = machine.read(SYSCTL_FILE);
        for line in [
            "# ours\nkernel.panic = 10",
            "net.ipv4.ip_forward = 1",
            "fs.inotify.max_user_instances = 8192",
        ] {
            assert!(kept.contains(line), "{kept}");
        }
        settings(&machine.paths, &wanted).unwrap();
        assert_eq!(machine.read(SYSCTL_FILE), kept);
        let err = settings(
            &machine.paths,
            &[("no.such".to_owned(), "1".to_owned())].into(),
        )
        .unwrap_err();
        assert!(err.to_string().contains("no.such"), "{err}");
    }
}
