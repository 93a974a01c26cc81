//! All paths on a host. They share one root, so a test can use a temporary folder as its machine.

use std::path::{Path, PathBuf};

/// The cluster's CA certificate on a load balancer host.
pub(crate) const BALANCER_CA: &str = "/etc/quorate/ca.crt";

/// The paths of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    root: PathBuf,
}

impl Paths {
    /// The paths of this machine.
    pub fn host() -> Self {
        Self::below("/")
    }

    /// The paths below `root`, as if that were the root of a machine.
    pub fn below(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// Whether these are the paths of this machine. Only then does the kernel's information belong to it.
    pub fn is_host(&self) -> bool {
        self.root == Path::new("/")
    }

    /// Whether SELinux is on. A permissive host may be enforcing after its next boot.
    pub(crate) fn has_selinux(&self) -> bool {
        self.at("/sys/fs/selinux/enforce").exists()
    }

    /// The actual path for an absolute path of the machine.
    pub fn at(&self, absolute: impl AsRef<Path>) -> PathBuf {
        let path = absolute.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Quorate's persistent state: binaries, bundles, the fencing state, markers.
    pub fn state(&self, name: &str) -> PathBuf {
        self.at("/var/lib/quorate").join(name)
    }

    /// Files in memory that exist until the next boot: locks and files with secrets. Their folder has mode 0700.
    pub fn run(&self, name: &str) -> PathBuf {
        self.at("/run/quorate").join(name)
    }

    /// Quorate's binaries, whose names contain their hashes.
    pub fn binaries(&self) -> PathBuf {
        self.state("bin")
    }

    /// A bundle, by its ID.
    pub fn bundle(&self, id: &str) -> PathBuf {
        self.state("bundles").join(id)
    }

    /// A path below `/etc/kubernetes`.
    pub fn kubernetes(&self, name: &str) -> PathBuf {
        self.at("/etc/kubernetes").join(name)
    }

    /// A path below `/etc/kubernetes/pki`.
    pub fn pki(&self, name: &str) -> PathBuf {
        self.at("/etc/kubernetes/pki").join(name)
    }

    /// The manifest of a static pod, by name without `.yaml`.
    pub fn manifest(&self, name: &str) -> PathBuf {
        self.at("/etc/kubernetes/manifests")
            .join(format!("{name}.yaml"))
    }

    /// A systemd unit or drop-in in the administrator's folder, which overrides that of a package.
    pub fn unit(&self, name: &str) -> PathBuf {
        self.at("/etc/systemd/system").join(name)
    }

    /// The load balancer's configuration.
    pub fn balancer(&self) -> PathBuf {
        self.at("/etc/quorate/lb.json")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_stays_below_the_root() {
        let paths = Paths::below("/tmp/x");
        assert_eq!(paths.at("/etc/hosts"), Path::new("/tmp/x/etc/hosts"));
        assert_eq!(
            paths.pki("etcd/ca.crt"),
            Path::new("/tmp/x/etc/kubernetes/pki/etcd/ca.crt")
        );
        assert_eq!(Paths::host().at("/proc/1"), Path::new("/proc/1"));
    }
}
