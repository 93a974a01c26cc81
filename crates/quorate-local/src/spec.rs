//! The requested state: [`ClusterSpec`] and [`HostSpec`]. Plain values, validated before anything is created.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::names::{BridgeName, ClusterName, HostName};
use crate::subnet::Subnet;

/// A cluster of local hosts: name, network, and whether it has access beyond the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSpec {
    /// Its name, unique on the machine.
    pub name: ClusterName,
    /// Its network; `None` selects the first free one from 172.30.0.0/24 to 172.30.255.0/24.
    pub subnet: Option<Subnet>,
    /// Its bridge; `None` selects the first free name of `qr0`, `qr1` and so on.
    pub bridge: Option<BridgeName>,
    /// Whether its hosts can connect beyond the machine.
    pub uplink: Uplink,
}

impl ClusterSpec {
    /// A cluster with an automatically selected network and no access beyond the machine.
    pub fn new(name: ClusterName) -> ClusterSpec {
        ClusterSpec {
            name,
            subnet: None,
            bridge: None,
            uplink: Uplink::None,
        }
    }
}

/// Whether hosts can connect beyond the machine they run on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Uplink {
    /// Hosts reach only each other and the machine, which forwards no packets for them.
    #[default]
    None,
    /// The machine forwards their packets with NAT. This needs `net.ipv4.ip_forward`, which is a
    /// [change](crate::Change) of the machine. A firewall on the machine that drops forwarded packets still drops them.
    Nat,
}

impl Uplink {
    /// `none` or `nat`.
    pub fn as_str(self) -> &'static str {
        match self {
            Uplink::None => "none",
            Uplink::Nat => "nat",
        }
    }
}

/// A host: a separately booted Debian system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostSpec {
    /// Its name and hostname.
    pub name: HostName,
    /// Its address in the cluster's subnet.
    pub address: Ipv4Addr,
    /// Whether it also has an IPv6 address, which ends with that one. Only the other hosts reach it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_ipv6: bool,
    /// CPU limit in thousandths of a CPU; `None` means no limit.
    pub cpu_millis: Option<u32>,
    /// Memory limit in bytes, for its processes and their page cache; `None` means no limit.
    pub memory_bytes: Option<u64>,
    /// Public keys, one line each, that may log in as root in addition to the cluster's key.
    pub authorized_keys: Vec<String>,
    /// Directories and files of the machine that are mounted into the host.
    pub binds: Vec<Bind>,
    /// Paths inside the host that are plain directories of the machine instead of parts of the overlay. Software that
    /// creates overlays itself, such as an image store, cannot do so on another overlay. These directories exist as
    /// long as the host.
    pub data_dirs: Vec<PathBuf>,
    /// Directories of the machine that are mounted as layers above the base image and below the host's writable layer,
    /// the topmost first. They must not change while a host uses them.
    pub layers: Vec<PathBuf>,
}

impl HostSpec {
    /// A host without limits, binds, data directories and layers.
    pub fn new(name: HostName, address: Ipv4Addr) -> HostSpec {
        HostSpec {
            name,
            address,
            has_ipv6: false,
            cpu_millis: None,
            memory_bytes: None,
            authorized_keys: Vec::new(),
            binds: Vec::new(),
            data_dirs: Vec::new(),
            layers: Vec::new(),
        }
    }

    /// Its IPv6 address in a /64 of unique local addresses. Clusters share that network, because each has its own bridge.
    pub fn ipv6(&self) -> Option<Ipv6Addr> {
        const NETWORK: Ipv6Addr = Ipv6Addr::new(0xfd71, 0x756f, 0x7261, 0, 0, 0, 0, 0);
        self.has_ipv6
            .then(|| (NETWORK.to_bits() | u128::from(self.address.to_bits())).into())
    }

    /// Rejects values that are invalid in any cluster.
    pub(crate) fn check(&self) -> Result<()> {
        let refuse = |problem: String| {
            Err(Error::Spec {
                host: self.name.clone(),
                problem,
            })
        };
        // The kernel's smallest quota is 1 ms per period of 100 ms.
        if self.cpu_millis.is_some_and(|cpu| cpu < 10) {
            return refuse("a limit below 10 thousandths of a processor".to_owned());
        }
        // Debian needs about half of this to boot.
        if self.memory_bytes.is_some_and(|memory| memory < 128 << 20) {
            return refuse(
                "a limit below 128 MiB of memory, less than Debian needs to boot".to_owned(),
            );
        }
        for key in &self.authorized_keys {
            if key.trim().is_empty() || key.chars().any(char::is_control) {
                return refuse("an authorized key has to be one line of text".to_owned());
            }
        }
        let mut inside = BTreeSet::new();
        for path in self.binds.iter().map(|b| &b.inside).chain(&self.data_dirs) {
            check_path(path)?;
            if path == Path::new("/") || !inside.insert(path) {
                return refuse(format!("{} is bound twice or is the root", path.display()));
            }
        }
        for path in self.binds.iter().map(|b| &b.machine).chain(&self.layers) {
            check_path(path)?;
            if !path.exists() {
                return refuse(format!("{} does not exist on this machine", path.display()));
            }
        }
        let mut names = BTreeSet::new();
        if !self
            .data_dirs
            .iter()
            .all(|dir| names.insert(data_dir_name(dir)))
        {
            return refuse(
                "two data directories whose names differ only in `/` and `-`".to_owned(),
            );
        }
        Ok(())
    }

    /// The name of the first setting that differs in `other`.
    pub(crate) fn difference(&self, other: &HostSpec) -> Option<&'static str> {
        let HostSpec {
            name,
            address,
            has_ipv6,
            cpu_millis,
            memory_bytes,
            authorized_keys,
            binds,
            data_dirs,
            layers,
        } = self;
        [
            ("name", *name == other.name),
            ("address", *address == other.address),
            ("IPv6 address", *has_ipv6 == other.has_ipv6),
            ("processor limit", *cpu_millis == other.cpu_millis),
            ("memory limit", *memory_bytes == other.memory_bytes),
            (
                "set of authorized keys",
                *authorized_keys == other.authorized_keys,
            ),
            ("set of binds", *binds == other.binds),
            ("set of data directories", *data_dirs == other.data_dirs),
            ("set of layers", *layers == other.layers),
        ]
        .into_iter()
        .find_map(|(what, same)| (!same).then_some(what))
    }
}

/// A directory or file of the machine that is mounted into a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bind {
    /// Its path on the machine.
    pub machine: PathBuf,
    /// Its path inside the host.
    pub inside: PathBuf,
    /// Whether the host may write to it.
    pub writable: bool,
}

impl Bind {
    /// A bind that the host can only read.
    pub fn read_only(machine: impl Into<PathBuf>, inside: impl Into<PathBuf>) -> Bind {
        Bind {
            machine: machine.into(),
            inside: inside.into(),
            writable: false,
        }
    }

    /// A bind that the host can write to.
    pub fn writable(machine: impl Into<PathBuf>, inside: impl Into<PathBuf>) -> Bind {
        Bind {
            machine: machine.into(),
            inside: inside.into(),
            writable: true,
        }
    }
}

/// The name of the directory on the machine that backs a data directory.
pub(crate) fn data_dir_name(inside: &Path) -> String {
    inside.to_string_lossy().trim_matches('/').replace('/', "-")
}

/// Rejects paths that `mount -o` or `--bind` would parse differently.
pub(crate) fn check_path(path: &Path) -> Result<()> {
    let refuse = |rule| {
        Err(Error::Path {
            path: path.to_owned(),
            rule,
        })
    };
    if !path.is_absolute() {
        return refuse("it has to be absolute");
    }
    if path.components().any(|c| c == Component::ParentDir) {
        return refuse("it must not contain `..`");
    }
    let Some(text) = path.to_str() else {
        return refuse("it has to be UTF-8");
    };
    if text
        .chars()
        .any(|c| c.is_control() || c.is_whitespace() || ":,\\'\"".contains(c))
    {
        return refuse(
            "it must not contain white space, control characters, quotes, `:`, `,` or `\\`",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> HostSpec {
        HostSpec::new(
            "cp-1".parse().expect("a name"),
            Ipv4Addr::new(172, 30, 7, 11),
        )
    }

    #[track_caller]
    fn check(change: impl FnOnce(&mut HostSpec), expect: &str) {
        let mut spec = host();
        change(&mut spec);
        let got = spec
            .check()
            .map(|()| "fine".to_owned())
            .unwrap_or_else(|e| e.to_string());
        assert_eq!(got, expect);
    }

    #[test]
    fn a_specification_is_checked_before_anything_is_made() {
        check(|_| {}, "fine");
        check(
            |s| s.cpu_millis = Some(9),
            "host `cp-1`: a limit below 10 thousandths of a processor",
        );
        check(
            |s| s.memory_bytes = Some(1 << 20),
            "host `cp-1`: a limit below 128 MiB of memory, less than Debian needs to boot",
        );
        check(
            |s| s.authorized_keys = vec!["ssh-ed25519 A\nssh-ed25519 B".into()],
            "host `cp-1`: an authorized key has to be one line of text",
        );
        check(
            |s| s.binds = vec![Bind::read_only("/etc", "/x"), Bind::writable("/usr", "/x")],
            "host `cp-1`: /x is bound twice or is the root",
        );
        check(
            |s| s.binds = vec![Bind::read_only("/no/such", "/x")],
            "host `cp-1`: /no/such does not exist on this machine",
        );
        check(
            |s| s.data_dirs = vec!["/a/b".into(), "/a-b".into()],
            "host `cp-1`: two data directories whose names differ only in `/` and `-`",
        );
        check(
            |s| s.layers = vec!["usr".into()],
            "cannot use the path `usr`: it has to be absolute",
        );
        check(
            |s| s.binds = vec![Bind::read_only("/etc:/usr", "/x")],
            "cannot use the path `/etc:/usr`: it must not contain white space, control characters, quotes, `:`, `,` or `\\`",
        );
        check(
            |s| s.data_dirs = vec!["/var/../etc".into()],
            "cannot use the path `/var/../etc`: it must not contain `..`",
        );
    }

    #[test]
    fn the_first_difference_is_named() {
        let mut other = host();
        assert_eq!(host().difference(&other), None);
        other.data_dirs.push("/var/lib/containerd".into());
        assert_eq!(host().difference(&other), Some("set of data directories"));
    }
}
