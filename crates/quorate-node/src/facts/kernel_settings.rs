//! The kernel settings for the pod network that this host has now, and would not have after a boot. Start at [`lost_at_boot`].

use std::{collections::BTreeMap, fs, path::PathBuf};

use super::{
    machine::{SYSCTL_FILE, parse_sysctls, sysctl},
    system::{BRIDGE_MODULE, boots_with_bridge_module, has_bridge_module},
};
use crate::system::{
    durable::{self, FileError},
    paths::Paths,
    shown,
};

/// The folders that systemd-sysctl reads. A file hides those with the same name in the later folders.
const FOLDERS: [&str; 4] = [
    "/etc/sysctl.d",
    "/usr/local/lib/sysctl.d",
    "/usr/lib/sysctl.d",
    "/lib/sysctl.d",
];

/// The names of the switch for forwarding.
const FORWARDING: [&str; 2] = ["net.ipv4.ip_forward", "net.ipv4.conf.all.forwarding"];

pub(super) fn lost_at_boot(paths: &Paths) -> Result<Vec<String>, FileError> {
    let mut lost = Vec::new();
    // Docker sets both when it starts.
    if paths
        .unit("multi-user.target.wants/docker.service")
        .is_symlink()
    {
        return Ok(lost);
    }
    match at_boot(paths, &FORWARDING) {
        Some((value, _)) if value != "0" => {}
        Some((_, file)) => lost.push(shown::line(&format!(
            "{} turns {} off at boot",
            file.display(),
            FORWARDING[0]
        ))),
        None if sysctl(paths, FORWARDING[0])?.as_deref() == Some("1") => {
            lost.push(format!("no file sets {} at boot", FORWARDING[0]))
        }
        None => {}
    }
    // Quorate sets it in dual-stack clusters. Hardening guides turn it off.
    let own = durable::read_text(&paths.at(SYSCTL_FILE))?.unwrap_or_default();
    let name = quorate_plan::state::Prepared::IPV6_FORWARDING;
    if parse_sysctls(&own).contains_key(name)
        && let Some((_, file)) = at_boot(paths, &[name]).filter(|(value, _)| value == "0")
    {
        let why = format!("{} turns {name} off at boot", file.display());
        lost.push(shown::line(&why));
    }
    // A container uses the modules of its machine.
    let loads_modules = !paths.at("/run/systemd/container").exists();
    if loads_modules && has_bridge_module(paths) && !boots_with_bridge_module(paths) {
        lost.push(format!("no file loads the module {BRIDGE_MODULE} at boot"));
    }
    Ok(lost)
}

/// The last value that a boot gives to a setting with one of these names, and its file.
fn at_boot(paths: &Paths, names: &[&str]) -> Option<(String, PathBuf)> {
    let mut files = BTreeMap::new();
    for folder in FOLDERS {
        for entry in fs::read_dir(paths.at(folder))
            .into_iter()
            .flatten()
            .flatten()
        {
            let path = PathBuf::from(folder).join(entry.file_name());
            if path.extension().is_some_and(|end| end == "conf") {
                files.entry(entry.file_name()).or_insert(path);
            }
        }
    }
    files.into_values().rev().find_map(|file| {
        // A link to /dev/null only hides another file.
        let text = durable::read(&paths.at(&file)).ok()??;
        let mut settings = parse_sysctls(&String::from_utf8_lossy(&text)).into_iter();
        let is_named =
            |name: &str| names.contains(&&*name.trim_start_matches('-').replace('/', "."));
        Some((settings.find(|(name, _)| is_named(name))?.1, file))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn the_last_file_decides_about_forwarding() {
        let machine = testing::machine();
        let lost = || lost_at_boot(&machine.paths).unwrap().join("; ");
        machine.write("/proc/sys/net/ipv4/ip_forward", "1\n");
        assert_eq!(lost(), "no file sets net.ipv4.ip_forward at boot");
        machine.write("/etc/sysctl.d/90-k8s.conf", "-net/ipv4/ip_forward=1\r\n");
        assert_eq!(lost(), "");
        machine.write(
            "/usr/lib/sysctl.d/99-cis.conf",
            "net.ipv4.conf.all.forwarding = 0\n",
        );
        assert_eq!(
            lost(),
            "/usr/lib/sysctl.d/99-cis.conf turns net.ipv4.ip_forward off at boot"
        );
        machine.write("/etc/sysctl.d/99-cis.conf", "# net.ipv4.ip_forward = 0\n");
        assert_eq!(lost(), "");
    }

    #[test]
    fn a_module_that_was_loaded_by_hand_is_lost() {
        let machine = testing::machine();
        let lost = || lost_at_boot(&machine.paths).unwrap().len();
        machine.write("/proc/sys/net/bridge/bridge-nf-call-iptables", "1\n");
        assert_eq!(lost(), 0, "it is built in");
        machine.write("/sys/module/br_netfilter/initstate", "live\n");
        assert_eq!(lost(), 1);
        machine.write("/etc/modules-load.d/k8s.conf", "overlay\nbr_netfilter\n");
        assert_eq!(lost(), 0);
    }
}
