//! Kernel modules, `nft` and the firewall of this host. Start at [`look`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
};

use quorate_base::{flannel, sha256::Sha256};
use quorate_plan::{
    Seen,
    observation::{Firewall, Look, Nft, System, Unit},
};
use serde::{Deserialize, Serialize};

use crate::system::{
    command::{Tools, installed},
    durable::{self, FileError},
    paths::Paths,
    process::Process,
};

/// Among the files of this boot: nftables could not be installed.
pub(crate) const NFT_UNAVAILABLE: &str = "nft-unavailable";

/// Names in Quorate's state.
pub(crate) const OPENED: &str = "firewall.json";
pub(crate) const TESTED_ADDRESS: &str = "tested-address.json";

/// The only module that the kernel does not load on demand, and the file that loads it at boot.
pub(crate) const BRIDGE_MODULE: &str = "br_netfilter";
pub(crate) const MODULES_FILE: &str = "/etc/modules-load.d/90-quorate.conf";

/// What Quorate has added to the firewall.
#[derive(Serialize, Deserialize)]
pub(crate) struct Opened {
    /// The digest of the end state.
    pub(crate) rules: String,
    /// [`saved_rules`] afterwards.
    pub(crate) saved: String,
}

pub(super) fn look(paths: &Paths) -> Result<System, FileError> {
    let opened: Option<Opened> = durable::read_derived_json(&paths.state(OPENED))?;
    let (kube_vip, (other_runtime, allows_cgroup_v1)) =
        (super::kube_vip::look(paths), super::kubelet::runtime(paths));
    Ok(System {
        stalled_peers: match paths.manifest("etcd").exists() {
            true => super::connections::stalled_peers(paths)?,
            false => BTreeSet::new(),
        },
        containerd_losses: None,
        kubelet_error: None,
        other_runtime,
        allows_cgroup_v1,
        runs_kube_vip: kube_vip.is_some() && super::kube_vip::process(paths).is_some(),
        kube_vip,
        nft: match (installed(paths, "nft"), paths.run(NFT_UNAVAILABLE).exists()) {
            (true, _) => Nft::Installed,
            (false, false) => Nft::Missing,
            (false, true) => Nft::Unavailable,
        },
        missing_modules: match paths.kubernetes("kubelet.conf").exists() {
            true => BTreeSet::new(),
            false => missing_modules(paths),
        },
        firewall: firewall(paths)?,
        opened: opened
            .filter(|opened| opened.saved == saved_rules(paths))
            .map(|opened| opened.rules),
        tested_address: durable::read_derived_json(&paths.state(TESTED_ADDRESS))?,
    })
}

/// Adds the facts that take a program, and are rarely needed.
pub(super) async fn add_on_demand(
    paths: &Paths,
    tools: &Tools,
    look: &Look,
    units: &Seen<BTreeMap<String, Unit>>,
    system: &mut System,
) {
    if look.compatibility {
        system.containerd_losses = crate::runtime::migration::look(paths, tools).await;
    }
    let kubelet = units.get().ok().and_then(|units| units.get("kubelet"));
    // Before a host has joined, its kubelet always exits.
    if kubelet.is_some_and(|unit| !unit.active && unit.kept_running())
        && paths.kubernetes("kubelet.conf").exists()
    {
        system.kubelet_error = super::static_pods::kubelet_error(tools, "kubelet.service").await;
    }
}

/// A file of the system. Empty if it cannot be read.
fn text(path: PathBuf) -> String {
    durable::open(&path)
        .and_then(std::io::read_to_string)
        .unwrap_or_default()
}

fn files_with(extension: &str, folder: PathBuf) -> BTreeSet<PathBuf> {
    let all = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    all.filter(|path| path.extension().is_some_and(|own| own == extension))
        .collect()
}

pub(crate) fn has_bridge_module(paths: &Paths) -> bool {
    paths
        .at("/proc/sys/net/bridge/bridge-nf-call-iptables")
        .exists()
}

fn missing_modules(paths: &Paths) -> BTreeSet<String> {
    let folder = paths
        .at("/lib/modules")
        .join(text(paths.at("/proc/sys/kernel/osrelease")).trim());
    let [loadable, built_in] =
        ["modules.dep", "modules.builtin"].map(|name| text(folder.join(name)));
    let is_there = |name: &str| {
        let file = format!("/{name}.ko");
        let mut files = loadable.lines().filter_map(|line| line.split(':').next());
        let is_in_kernel = match name {
            BRIDGE_MODULE => has_bridge_module(paths),
            // A container has no lists, and uses the modules of its machine.
            _ => {
                built_in.is_empty()
                    || built_in.contains(&file)
                    || paths.at("/sys/module").join(name).exists()
            }
        };
        is_in_kernel || files.any(|own| own.contains(&file) && folder.join(own).exists())
    };
    [BRIDGE_MODULE, "overlay", flannel::MODULE, "xt_conntrack"]
        .into_iter()
        .filter(|name| !is_there(name))
        .map(str::to_owned)
        .collect()
}

/// Whether the kernel has [`BRIDGE_MODULE`] after a boot without [`MODULES_FILE`]: it is built in, or a file of the owner loads it.
pub(super) fn boots_with_bridge_module(paths: &Paths) -> bool {
    let is_built_in =
        has_bridge_module(paths) && !paths.at("/sys/module/br_netfilter/initstate").exists();
    let mut lists = ["/etc/modules-load.d", "/usr/lib/modules-load.d"]
        .into_iter()
        .flat_map(|folder| files_with("conf", paths.at(folder)));
    is_built_in
        || lists.any(|list| {
            text(list)
                .lines()
                .any(|line| line.trim().replace('-', "_") == BRIDGE_MODULE)
        })
}

pub(crate) fn firewall(paths: &Paths) -> Result<Option<Firewall>, FileError> {
    if installed(paths, "firewall-cmd")
        && Process::all(paths)?
            .iter()
            .any(|process| process.name() == "firewalld")
    {
        return Ok(Some(Firewall::Firewalld));
    }
    let is_enabled = || {
        super::os_field(&text(paths.at("/etc/ufw/ufw.conf")), "ENABLED").eq_ignore_ascii_case("yes")
    };
    Ok((installed(paths, "ufw") && is_enabled()).then_some(Firewall::Ufw))
}

/// The digest of the rules that ufw and firewalld load at boot.
pub(crate) fn saved_rules(paths: &Paths) -> String {
    let others =
        ["/etc/firewalld/firewalld.conf", "/etc/ufw/user.rules"].map(|file| paths.at(file));
    let files = files_with("xml", paths.at("/etc/firewalld/zones"))
        .into_iter()
        .chain(others);
    format!("{:x}", Sha256::digest(files.map(text).collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_of_a_newer_kernel_do_not_count() {
        let machine = crate::testing::machine();
        machine.write("/proc/sys/kernel/osrelease", "6.12.0-55\n");
        machine.write(
            "/lib/modules/6.12.0-55/modules.builtin",
            "kernel/fs/overlay.ko\n",
        );
        for (release, name) in [("55", "vxlan"), ("124", "br_netfilter")] {
            let folder = format!("/lib/modules/6.12.0-{release}");
            machine.write(
                &format!("{folder}/modules.dep"),
                format!("kernel/{name}.ko.xz: kernel/llc.ko.xz\n"),
            );
            machine.write(&format!("{folder}/kernel/{name}.ko.xz"), "");
        }
        assert_eq!(
            Vec::from_iter(missing_modules(&machine.paths)),
            ["br_netfilter", "xt_conntrack"]
        );
    }

    #[test]
    fn a_module_that_was_loaded_by_hand_is_gone_after_a_boot() {
        let machine = crate::testing::machine();
        machine.write("/proc/sys/net/bridge/bridge-nf-call-iptables", "1\n");
        assert!(boots_with_bridge_module(&machine.paths));
        machine.write("/sys/module/br_netfilter/initstate", "live\n");
        machine.write("/etc/modules-load.d/k8s.conf", "# br_netfilter\n");
        assert!(!boots_with_bridge_module(&machine.paths));
        machine.write(
            "/etc/modules-load.d/k8s.conf",
            "overlay\r\nbr-netfilter\r\n",
        );
        assert!(boots_with_bridge_module(&machine.paths));
    }
}
