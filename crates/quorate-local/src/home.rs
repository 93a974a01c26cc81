//! The blocking operations on a cluster and its hosts in the state directory. [`Cluster`](crate::Cluster) is the public
//! async interface to them. Start at [`Home::create_host`] and [`Home::power_on`].
//!
//! This program can be killed after any step. Directories that are created in several steps therefore get a temporary
//! name (`.new-…`) first and are then renamed. Directories are renamed (`.gone-…`) before they are removed. Every
//! function can be called again.

mod bridge;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_base::lock::FileLock;
use serde::{Deserialize, Serialize};

use crate::base::Base;
use crate::cgroup::{Cgroups, HostCgroup};
use crate::cuts::Cut;
use crate::error::{During, Error, Result};
use crate::launch::{self, Launch};
use crate::machine::network;
use crate::names::{BridgeName, ClusterKey, ClusterName, HostName};
use crate::spec::{HostSpec, Uplink, data_dir_name};
use crate::ssh::{self, SshAccess};
use crate::status::{HostStatus, Power};
use crate::store;
use crate::subnet::Subnet;
use crate::system::System;
use crate::{prepare, process, requirements};

/// The stored data of a cluster, in its `cluster.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) name: ClusterName,
    pub(crate) key: ClusterKey,
    pub(crate) subnet: Subnet,
    pub(crate) bridge: BridgeName,
    pub(crate) uplink: Uplink,
    /// The directory of the base image that its hosts use.
    pub(crate) base: PathBuf,
    /// The system of that image.
    #[serde(default)]
    pub(crate) system: System,
}

impl Record {
    pub(crate) fn expect_system(&self, wanted: System) -> Result<()> {
        if wanted == self.system {
            return Ok(());
        }
        Err(Error::ClusterDiffers {
            name: self.name.clone(),
            what: format!("system ({}, not {})", self.system.as_str(), wanted.as_str()),
        })
    }
}

/// A cluster in a state directory.
#[derive(Debug, Clone)]
pub(crate) struct Home {
    /// The state directory.
    pub(crate) root: PathBuf,
    pub(crate) record: Record,
}

/// The directory of a cluster in a state directory.
pub(crate) fn cluster_dir(root: &Path, name: &ClusterName) -> PathBuf {
    root.join("clusters").join(name.as_str())
}

/// The lock file of a cluster: exclusive to create or remove it, shared to use its hosts.
pub(crate) fn cluster_lock(root: &Path, name: &ClusterName) -> PathBuf {
    root.join("locks").join(format!("{name}.cluster"))
}

impl Home {
    pub(crate) fn dir(&self) -> PathBuf {
        cluster_dir(&self.root, &self.record.name)
    }

    pub(crate) fn ssh_dir(&self) -> PathBuf {
        self.dir().join("ssh")
    }

    fn hosts_dir(&self) -> PathBuf {
        self.dir().join("hosts")
    }

    pub(crate) fn host_dir(&self, host: &HostName) -> PathBuf {
        self.hosts_dir().join(host.as_str())
    }

    /// Locks the cluster for all other commands.
    fn lock(&self) -> Result<FileLock> {
        let lock = store::lock(
            &cluster_lock(&self.root, &self.record.name),
            FileLock::exclusive,
        )?;
        self.still_there().map(|()| lock)
    }

    /// Locks this host for other commands, and prevents the removal of the cluster.
    fn lock_host(&self, host: &HostName) -> Result<(FileLock, FileLock)> {
        let shared = store::lock(
            &cluster_lock(&self.root, &self.record.name),
            FileLock::shared,
        )?;
        let file = format!("{}.host.{host}", self.record.name);
        let alone = store::lock(&self.root.join("locks").join(file), FileLock::exclusive)?;
        self.still_there().map(|()| (shared, alone))
    }

    /// Fails if the cluster was destroyed after this handle was created, even if a new cluster has the same name.
    fn still_there(&self) -> Result<()> {
        let name = &self.record.name;
        let known = store::read_json::<Record>(&self.dir().join("cluster.json"))?;
        match known.is_some_and(|known| known.key == self.record.key) {
            true => Ok(()),
            false => Err(Error::NoSuchCluster {
                name: name.clone(),
                root: self.root.clone(),
            }),
        }
    }

    fn cgroup(&self, host: &HostName) -> Result<HostCgroup> {
        Ok(Cgroups::of_this_machine()?.host(&self.record.key, host))
    }

    /// The existing hosts, by name.
    pub(crate) fn hosts(&self) -> Result<Vec<HostSpec>> {
        let names = store::entries(&self.hosts_dir())?
            .into_iter()
            .filter_map(|name| name.parse::<HostName>().ok());
        let specs: Result<Vec<_>> = names
            .map(|name| store::read_json(&self.host_dir(&name).join("host.json")))
            .collect();
        // A host without this file is just being removed.
        Ok(specs?.into_iter().flatten().collect())
    }

    /// A host's specification.
    pub(crate) fn spec(&self, host: &HostName) -> Result<HostSpec> {
        store::read_json(&self.host_dir(host).join("host.json"))?.ok_or_else(|| Error::NoSuchHost {
            host: host.clone(),
            cluster: self.record.name.clone(),
        })
    }

    /// Creates a host, powered off. Does nothing if a host with the same specification exists.
    pub(crate) fn create_host(&self, spec: &HostSpec) -> Result<()> {
        spec.check()?;
        let subnet = self.record.subnet;
        if !subnet.takes(spec.address) {
            return Err(Error::AddressOutside {
                address: spec.address,
                subnet,
            });
        }
        requirements::disk(&self.root, requirements::HOST_DISK, "make a host")?;
        let _locks = self.lock_host(&spec.name)?;
        if self.exists_already(spec)? {
            let _names = self.lock_names()?;
            return self.pin_keys();
        }
        let fresh = self.hosts_dir().join(format!(".new-{}", spec.name));
        store::remove_tree(&fresh)?;
        let upper = fresh.join("upper");
        ssh::ensure_key(
            &upper.join("etc/ssh/ssh_host_ed25519_key"),
            &format!("root@{}", spec.name),
        )?;
        let mut keys = vec![ssh::public_key(&ssh::identity(&self.ssh_dir()))?];
        keys.extend(spec.authorized_keys.iter().cloned());
        prepare::lay_out(
            &upper,
            spec,
            subnet,
            self.record.uplink,
            self.record.system,
            &keys,
        )?;
        for dir in &spec.data_dirs {
            store::public_dir(&fresh.join("data").join(data_dir_name(dir)))?;
        }
        store::write_json(&fresh.join("host.json"), spec)?;
        let _names = self.lock_names()?;
        // Hosts are created in parallel: another one may have taken the address meanwhile.
        self.exists_already(spec)?;
        let place = self.host_dir(&spec.name);
        // Left over from an interrupted removal.
        store::remove_tree(&place)?;
        std::fs::rename(&fresh, &place).during("rename into place", &place)?;
        self.pin_keys()
    }

    /// Whether exactly this host exists. Fails if another host has its name or its address.
    fn exists_already(&self, spec: &HostSpec) -> Result<bool> {
        for known in self.hosts()? {
            if known.name == spec.name {
                return match known.difference(spec) {
                    None => Ok(true),
                    Some(what) => Err(Error::HostDiffers {
                        name: known.name,
                        what,
                    }),
                };
            }
            if known.address == spec.address {
                return Err(Error::AddressTaken {
                    address: spec.address,
                    by: known.name,
                });
            }
        }
        Ok(false)
    }

    /// Protects changes to the set of hosts.
    fn lock_names(&self) -> Result<FileLock> {
        let file = format!("{}.names", self.record.name);
        store::lock(&self.root.join("locks").join(file), FileLock::exclusive)
    }

    /// Writes `known_hosts` from the keys of the hosts that exist.
    fn pin_keys(&self) -> Result<()> {
        let mut pinned = Vec::new();
        for host in self.hosts()? {
            let key = self
                .host_dir(&host.name)
                .join("upper/etc/ssh/ssh_host_ed25519_key");
            pinned.push((host.name, host.address, ssh::public_key(&key)?));
        }
        ssh::pin(&ssh::known_hosts(&self.ssh_dir()), &pinned)
    }

    /// Removes what an interrupted create or destroy left behind.
    pub(crate) fn sweep(&self) -> Result<()> {
        for name in store::entries(&self.hosts_dir())?
            .iter()
            .filter(|n| n.starts_with(".new-") || n.starts_with(".gone-"))
        {
            store::remove_tree(&self.hosts_dir().join(name))?;
        }
        Ok(())
    }

    /// Powers a host on. Does nothing if it is running.
    pub(crate) fn power_on(&self, host: &HostName) -> Result<()> {
        let _locks = self.lock_host(host)?;
        let spec = self.spec(host)?;
        let cgroup = self.cgroup(host)?;
        match power(&cgroup)? {
            Power::Running => return Ok(()),
            Power::Frozen => {
                return Err(Error::WrongPower {
                    host: host.clone(),
                    power: Power::Frozen,
                    expected: "off or running",
                });
            }
            Power::Off => {}
        }
        // If an earlier command was killed right after it created the host, the host's key is not in `known_hosts` yet.
        {
            let _names = self.lock_names()?;
            self.pin_keys()?;
        }
        let base = Base::at(&self.record.base).map_err(|_| Error::BaseGone {
            path: self.record.base.clone(),
        })?;
        if let Some(available_bytes) = requirements::memory_available()?
            && available_bytes < requirements::HOST_MEMORY
        {
            let needed_bytes = requirements::HOST_MEMORY;
            return Err(Error::MemoryTooSmall {
                host: host.clone(),
                available_bytes,
                needed_bytes,
            });
        }
        // Check again, because paths may have been removed since the host was created, such as an unmounted layer.
        spec.check()?;
        let only_cgroups = match self.record.system.needs_cgroup_v2() {
            true => Cgroups::of_this_machine()?.v2_beside_v1()?,
            false => None,
        };
        self.ensure_network()?;
        let dir = self.host_dir(host);
        prepare::modules_dir(&dir.join("upper"))?;
        process::clear(&cgroup, host)?;
        cgroup.create(spec.cpu_millis, spec.memory_bytes)?;
        let launch = Launch {
            host,
            dir: &dir,
            lower: spec.layers.iter().cloned().chain([base.rootfs()]).collect(),
            machine: self.record.bridge.machine(spec.address),
            bridge: self.record.bridge.as_str(),
            binds: binds(&dir, &spec),
            cgroup: &cgroup,
            only_cgroups,
        };
        let started = launch::start(&launch);
        if started.is_err() {
            // The first error is more useful than a second one from the cleanup.
            let _ = self.unplug(host, spec.address, &cgroup);
        }
        started
    }

    /// Powers a host off immediately, without a shutdown. If it is already off, removes its leftovers.
    pub(crate) fn power_off(&self, host: &HostName) -> Result<()> {
        let _locks = self.lock_host(host)?;
        let spec = self.spec(host)?;
        self.unplug(host, spec.address, &self.cgroup(host)?)
    }

    fn unplug(
        &self,
        host: &HostName,
        address: std::net::Ipv4Addr,
        cgroup: &HostCgroup,
    ) -> Result<()> {
        process::clear(cgroup, host)?;
        let port = self.record.bridge.port(address);
        // The kernel would remove it together with the host's network namespace, but only a moment later.
        if self.owns_bridge()? && network::exists(&port) {
            network::remove_interface(&port)?;
        }
        Ok(())
    }

    pub(crate) fn freeze(&self, host: &HostName) -> Result<()> {
        let _locks = self.lock_host(host)?;
        self.spec(host)?;
        let cgroup = self.cgroup(host)?;
        match power(&cgroup)? {
            Power::Off => Err(Error::WrongPower {
                host: host.clone(),
                power: Power::Off,
                expected: "running",
            }),
            Power::Running | Power::Frozen => cgroup.freeze(),
        }
    }

    pub(crate) fn thaw(&self, host: &HostName) -> Result<()> {
        let _locks = self.lock_host(host)?;
        self.spec(host)?;
        let cgroup = self.cgroup(host)?;
        match power(&cgroup)? {
            Power::Off => Err(Error::WrongPower {
                host: host.clone(),
                power: Power::Off,
                expected: "frozen",
            }),
            Power::Running | Power::Frozen => cgroup.thaw(),
        }
    }

    /// Removes a host with all its data, including a partly removed one.
    pub(crate) fn destroy_host(&self, host: &HostName) -> Result<()> {
        let _lock = self.lock()?;
        self.remove_host(host)?;
        self.pin_keys()
    }

    /// Does the same as [`destroy_host`](Home::destroy_host); the caller must hold the lock.
    pub(crate) fn remove_host(&self, host: &HostName) -> Result<()> {
        let cgroup = self.cgroup(host)?;
        process::clear(&cgroup, host)?;
        let dir = self.host_dir(host);
        if let Some(spec) = store::read_json::<HostSpec>(&dir.join("host.json"))? {
            self.unplug(host, spec.address, &cgroup)?;
            self.change_cuts(|cuts| cuts.retain(|cut| !cut.concerns(host)))?;
        }
        let gone = self.hosts_dir().join(format!(".gone-{host}"));
        store::remove_tree(&gone)?;
        if dir.exists() {
            std::fs::rename(&dir, &gone).during("rename", &dir)?;
        }
        store::remove_tree(&gone)
    }

    /// The hosts, and whether each runs.
    pub(crate) fn powers(&self) -> Result<Vec<(HostSpec, Power)>> {
        let with_power = |spec: HostSpec| {
            let power = power(&self.cgroup(&spec.name)?)?;
            Ok((spec, power))
        };
        self.hosts()?.into_iter().map(with_power).collect()
    }

    /// The current status of the hosts.
    pub(crate) fn statuses(&self) -> Result<Vec<HostStatus>> {
        let cuts = self.cuts()?;
        self.hosts()?
            .into_iter()
            .map(|spec| self.status(spec, &cuts))
            .collect()
    }

    fn status(&self, spec: HostSpec, cuts: &BTreeSet<Cut>) -> Result<HostStatus> {
        let cgroup = self.cgroup(&spec.name)?;
        let init = process::init(&cgroup.processes()).and_then(process::describe);
        Ok(HostStatus {
            cluster: self.record.name.clone(),
            power: power(&cgroup)?,
            init,
            cuts: cuts
                .iter()
                .filter(|cut| cut.concerns(&spec.name))
                .cloned()
                .collect(),
            name: spec.name,
            address: spec.address,
        })
    }

    /// Whether a host runs.
    pub(crate) fn power_of(&self, host: &HostName) -> Result<Power> {
        power(&self.cgroup(host)?)
    }

    /// The init process of a running host.
    pub(crate) fn init_of(&self, host: &HostName) -> Result<i32> {
        self.spec(host)?;
        let cgroup = self.cgroup(host)?;
        process::init(&cgroup.processes()).ok_or(Error::WrongPower {
            host: host.clone(),
            power: power(&cgroup)?,
            expected: "running",
        })
    }

    pub(crate) fn access(&self, host: &HostName) -> Result<SshAccess> {
        let dir = self.ssh_dir();
        Ok(SshAccess {
            address: self.spec(host)?.address,
            port: 22,
            user: "root".to_owned(),
            identity_file: ssh::identity(&dir),
            known_hosts: ssh::known_hosts(&dir),
        })
    }

    /// The directory on the machine that backs one of a host's data directories.
    pub(crate) fn data_dir(&self, host: &HostName, inside: &Path) -> Result<PathBuf> {
        match self.spec(host)?.data_dirs.iter().any(|dir| dir == inside) {
            true => Ok(self.host_dir(host).join("data").join(data_dir_name(inside))),
            false => Err(Error::Spec {
                host: host.clone(),
                problem: format!("{} is not one of its data directories", inside.display()),
            }),
        }
    }
}

fn power(cgroup: &HostCgroup) -> Result<Power> {
    Ok(match (cgroup.is_empty(), cgroup.frozen()?) {
        (true, _) => Power::Off,
        (false, true) => Power::Frozen,
        (false, false) => Power::Running,
    })
}

fn binds(dir: &Path, spec: &HostSpec) -> Vec<(String, bool)> {
    let pair = |from: &Path, to: &Path| format!("{}:{}", from.display(), to.display());
    let mut binds = Vec::new();
    // Some services read the kernel log.
    if Path::new("/dev/kmsg").exists() {
        binds.push(("/dev/kmsg".to_owned(), true));
    }
    for inside in &spec.data_dirs {
        binds.push((
            pair(&dir.join("data").join(data_dir_name(inside)), inside),
            true,
        ));
    }
    binds.extend(
        spec.binds
            .iter()
            .map(|bind| (pair(&bind.machine, &bind.inside), bind.writable)),
    );
    binds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::Bind;

    #[test]
    fn data_directories_and_binds_become_arguments() {
        let mut spec = HostSpec::new(
            "cp-1".parse().expect("a name"),
            std::net::Ipv4Addr::new(172, 30, 7, 11),
        );
        spec.data_dirs.push("/var/lib/containerd".into());
        spec.binds = vec![
            Bind::read_only("/srv/a", "/a"),
            Bind::writable("/srv/b", "/b"),
        ];
        let got: Vec<_> = binds(Path::new("/h"), &spec)
            .into_iter()
            .filter(|(b, _)| b != "/dev/kmsg")
            .collect();
        let expect = [
            (
                "/h/data/var-lib-containerd:/var/lib/containerd".to_owned(),
                true,
            ),
            ("/srv/a:/a".to_owned(), false),
            ("/srv/b:/b".to_owned(), true),
        ];
        assert_eq!(got, expect);
    }

    #[test]
    fn a_record_reads_as_it_was_written() {
        let record = Record {
            name: "demo".parse().expect("a name"),
            key: "demo-0123abcd".parse().expect("a key"),
            subnet: "172.30.7.0/24".parse().expect("a subnet"),
            bridge: "qr0".parse().expect("a name"),
            uplink: Uplink::Nat,
            base: "/var/base".into(),
            system: System::Debian12,
        };
        let text = serde_json::to_string(&record).expect("JSON");
        let expect = r#"{"name":"demo","key":"demo-0123abcd","subnet":"172.30.7.0/24","bridge":"qr0","uplink":"nat","base":"/var/base","system":"debian-12"}"#;
        assert_eq!(text, expect);
        let released = text.replace(r#","system":"debian-12""#, "");
        assert_eq!(
            serde_json::from_str::<Record>(&released).expect("read"),
            record
        );
        assert_eq!(serde_json::from_str::<Record>(&text).expect("read"), record);
        assert!(serde_json::from_str::<Record>(&text.replace("qr0", "../x")).is_err());
    }
}
