//! Errors of local hosts. Start at [`Error`]. Every variant states what was expected, what was found and, if there is
//! one, the next command to run.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::names::{BadName, BridgeName, ClusterName, HostName};
use crate::requirements::MissingPackage;
use crate::status::Power;
use crate::subnet::{BadSubnet, Subnet};

/// An error while creating, running or removing local hosts.
///
/// Output of programs and of host consoles is truncated, and its control characters are escaped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Creating namespaces, cgroups and packet filter rules requires root.
    #[error(
        "local hosts need root: this process runs as user {uid}; run the same command with sudo"
    )]
    NotRoot {
        /// The effective user of this process.
        uid: u32,
    },
    /// Required programs are not installed on the machine.
    #[error("{}", missing_text(.packages))]
    Missing {
        /// The Debian packages to install, each with the file that is missing.
        packages: Vec<MissingPackage>,
    },
    /// The kernel or the file system of the state directory does not support overlays.
    #[error("no overlay file system for {}: {why}", .path.display())]
    NoOverlay {
        /// The state directory.
        path: PathBuf,
        /// The cause and how to fix it.
        why: &'static str,
    },
    /// Kubernetes could not run on local hosts.
    #[error(
        "the running kernel lacks {lacks}: use a virtual machine with a distribution's own kernel"
    )]
    Kernel {
        /// What is missing.
        lacks: String,
    },
    /// The running kernel cannot load `br_netfilter`.
    #[error(
        "the running kernel lacks the module br_netfilter: run `apt-get install --reinstall kmod linux-image-$(uname -r)`, or reboot if the kernel was updated"
    )]
    NoBridgeModule,
    /// The kernel's cgroups are not mounted in a supported way.
    #[error("no usable cgroups at /sys/fs/cgroup: {why}")]
    NoCgroups {
        /// What was found instead.
        why: String,
    },
    /// The state directory has not enough free disk space.
    #[error("{} has {} MiB free, {} MiB are needed to {what}; free some, or choose another directory with QUORATE_LOCAL_DIR",
        .path.display(), .free_bytes >> 20, .needed_bytes >> 20)]
    DiskTooSmall {
        /// The state directory.
        path: PathBuf,
        /// What the space is needed for.
        what: &'static str,
        /// Free space for root, in bytes.
        free_bytes: u64,
        /// Required space, in bytes.
        needed_bytes: u64,
    },
    /// The machine has not enough free memory for one more host.
    #[error("{} MiB of memory are available, {} MiB are needed to start host `{host}`; power off others first",
        .available_bytes >> 20, .needed_bytes >> 20)]
    MemoryTooSmall {
        /// The host to start.
        host: HostName,
        /// `MemAvailable` of the machine, in bytes.
        available_bytes: u64,
        /// Required memory, in bytes.
        needed_bytes: u64,
    },
    /// An invalid name.
    #[error(transparent)]
    Name(#[from] BadName),
    /// An invalid subnet.
    #[error(transparent)]
    Subnet(#[from] BadSubnet),
    /// A path that cannot be passed to `mount` and `systemd-nspawn`.
    #[error("cannot use the path `{}`: {rule}", .path.display())]
    Path {
        /// The path as given.
        path: PathBuf,
        /// The rule it violates.
        rule: &'static str,
    },
    /// A specification that is invalid or does not fit its cluster.
    #[error("host `{host}`: {problem}")]
    Spec {
        /// The host.
        host: HostName,
        /// What is wrong.
        problem: String,
    },
    /// Another state directory on this machine has a cluster with this name.
    #[error("the name `{name}` is taken: a cluster of that name has its state in {}", .root.display())]
    NameTaken {
        /// The requested name.
        name: ClusterName,
        /// The state directory of the existing cluster.
        root: PathBuf,
    },
    /// The bridge does not belong to this cluster.
    #[error("the bridge name `{bridge}` is taken by {by}")]
    BridgeTaken {
        /// The requested bridge.
        bridge: BridgeName,
        /// Its owner.
        by: String,
    },
    /// The subnet overlaps a network that this machine already uses.
    #[error("the subnet {subnet} is taken: it overlaps {by}")]
    SubnetTaken {
        /// The requested subnet.
        subnet: Subnet,
        /// The route, interface or cluster it overlaps.
        by: String,
    },
    /// Every subnet or bridge name that can be selected automatically is in use.
    #[error("no free {what} is left on this machine; destroy a cluster, or choose one yourself")]
    NoneFree {
        /// "subnet" or "bridge name".
        what: &'static str,
    },
    /// The address is outside the host addresses of the cluster's subnet.
    #[error("{address} is not a valid host address in {subnet}: expected {} to {}", .subnet.host(2), .subnet.host(254))]
    AddressOutside {
        /// The requested address.
        address: Ipv4Addr,
        /// The cluster's subnet.
        subnet: Subnet,
    },
    /// Another host has the address.
    #[error("{address} is the address of host `{by}`")]
    AddressTaken {
        /// The requested address.
        address: Ipv4Addr,
        /// The host that has it.
        by: HostName,
    },
    /// A cluster with this name exists and has other settings.
    #[error("cluster `{name}` exists with another {what}; destroy it first or choose another name")]
    ClusterDiffers {
        /// The cluster.
        name: ClusterName,
        /// The setting that differs, with both values.
        what: String,
    },
    /// A host with this name exists and has another specification.
    #[error("host `{name}` exists with another {what}; destroy it first or choose another name")]
    HostDiffers {
        /// The host.
        name: HostName,
        /// The setting that differs.
        what: &'static str,
    },
    /// The state directory has no cluster with this name.
    #[error("there is no cluster `{name}` in {}", .root.display())]
    NoSuchCluster {
        /// The requested name.
        name: ClusterName,
        /// The state directory.
        root: PathBuf,
    },
    /// The cluster has no host with this name.
    #[error("there is no host `{host}` in cluster `{cluster}`")]
    NoSuchHost {
        /// The requested name.
        host: HostName,
        /// The cluster.
        cluster: ClusterName,
    },
    /// The host's power state does not allow the action.
    #[error("host `{host}` is {power}, expected it to be {expected}")]
    WrongPower {
        /// The host.
        host: HostName,
        /// The current power state.
        power: Power,
        /// The power state that the action requires.
        expected: &'static str,
    },
    /// The base image of a cluster no longer exists.
    #[error("the base image at {} is gone, and the hosts of this cluster need it; destroy the cluster and create it again", .path.display())]
    BaseGone {
        /// The path where it was.
        path: PathBuf,
    },
    /// The directory does not contain a valid base image.
    #[error("{} is not a base image: {why}", .path.display())]
    NotABase {
        /// The directory.
        path: PathBuf,
        /// The expected content.
        why: String,
    },
    /// An invalid mirror URL.
    #[error("cannot use this Debian mirror: {rule}")]
    Mirror {
        /// The rule it violates. The URL itself may contain a password and is not shown.
        rule: &'static str,
    },
    /// debootstrap failed.
    #[error("debootstrap failed ({status}); the end of its output:\n{tail}")]
    Debootstrap {
        /// Its exit status.
        status: String,
        /// The end of its output.
        tail: String,
    },
    /// A program on the machine failed.
    #[error("`{command}` failed ({status}): {said}")]
    Program {
        /// The command line.
        command: String,
        /// Its exit status.
        status: String,
        /// What it wrote to stderr.
        said: String,
    },
    /// A host did not start.
    #[error("host `{host}` did not start; the end of its console:\n{console}")]
    NotStarted {
        /// The host.
        host: HostName,
        /// The end of its console.
        console: String,
    },
    /// A host's SSH server did not respond in time.
    #[error(
        "host `{host}` did not answer by SSH within {waited:?}: {last}; the end of its console:\n{console}"
    )]
    NotBooted {
        /// The host.
        host: HostName,
        /// How long the command waited.
        waited: Duration,
        /// The result of the last attempt.
        last: String,
        /// The end of its console.
        console: String,
    },
    /// Processes or cgroups of a host still exist after SIGKILL.
    #[error(
        "{what} of host `{host}` did not go away within {waited:?}; run the same command again"
    )]
    Lingering {
        /// The host.
        host: HostName,
        /// What still exists.
        what: String,
        /// How long the command waited.
        waited: Duration,
    },
    /// A directory to be removed contains a mount point.
    #[error("{} is a mount point inside the directory to remove; unmount it and run the same command again", .at.display())]
    Mounted {
        /// The mount point.
        at: PathBuf,
    },
    /// A state file cannot be parsed.
    #[error("cannot parse the state file {}", .path.display())]
    State {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        #[source]
        source: serde_json::Error,
    },
    /// A kernel setting has another value after it was written.
    #[error("{what} is {seen} after {wanted} was written to it")]
    Setting {
        /// The setting.
        what: String,
        /// The value that was written.
        wanted: String,
        /// The value that was read back.
        seen: String,
    },
    /// The file system or the kernel returned an error.
    #[error("failed to {doing} {}", .path.display())]
    Io {
        /// The failed action, as a verb.
        doing: &'static str,
        /// The path.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: std::io::Error,
    },
}

/// `std::result::Result` with this crate's [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

fn missing_text(packages: &[MissingPackage]) -> String {
    let files: Vec<_> = packages.iter().map(|m| m.file).collect();
    let names: Vec<_> = packages.iter().map(|m| m.package).collect();
    format!(
        "not found on this machine: {}; run `apt-get install {}`",
        files.join(", "),
        names.join(" ")
    )
}

/// Adds the failed action and its path to an I/O error.
pub(crate) trait During<T> {
    fn during(self, doing: &'static str, path: &Path) -> Result<T>;
}

impl<T> During<T> for std::io::Result<T> {
    fn during(self, doing: &'static str, path: &Path) -> Result<T> {
        self.map_err(|source| told(doing, path, source, nix::unistd::geteuid().as_raw()))
    }
}

/// Without root, "permission denied" means that root is needed, which helps the user more than the path.
fn told(doing: &'static str, path: &Path, source: std::io::Error, uid: u32) -> Error {
    if source.kind() == std::io::ErrorKind::PermissionDenied && uid != 0 {
        return Error::NotRoot { uid };
    }
    Error::Io {
        doing,
        path: path.to_owned(),
        source,
    }
}

impl<T> During<T> for nix::Result<T> {
    fn during(self, doing: &'static str, path: &Path) -> Result<T> {
        self.map_err(std::io::Error::from).during(doing, path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_denied_to_others_needs_root() {
        let denied = |uid| {
            let source = std::io::ErrorKind::PermissionDenied.into();
            told("read", Path::new("/x"), source, uid).to_string()
        };
        assert!(denied(1000).starts_with("local hosts need root: this process runs as user 1000"));
        assert_eq!(denied(0), "failed to read /x");
    }

    #[test]
    fn missing_programs_come_with_the_command_that_installs_them() {
        let err = Error::Missing {
            packages: vec![
                MissingPackage {
                    package: "systemd-container",
                    file: "systemd-nspawn",
                },
                MissingPackage {
                    package: "nftables",
                    file: "nft",
                },
            ],
        };
        assert_eq!(
            err.to_string(),
            "not found on this machine: systemd-nspawn, nft; run `apt-get install systemd-container nftables`"
        );
    }
}
