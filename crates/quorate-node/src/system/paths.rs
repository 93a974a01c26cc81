//! All paths on a host. They share one root, so a test can use a temporary folder as its machine.

use std::path::{Path, PathBuf};

use quorate_plan::control_plane::{adopted::CERTIFICATES, pods::API_SERVER};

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

    /// A path below `/etc/kubernetes`. `pki/` means the folder with the certificates, wherever that is.
    pub fn kubernetes(&self, name: &str) -> PathBuf {
        name.strip_prefix("pki/").map_or_else(
            || self.at("/etc/kubernetes").join(name),
            |name| self.pki(name),
        )
    }

    /// A path below [`Self::pki_folder`].
    pub fn pki(&self, name: &str) -> PathBuf {
        self.at(self.pki_folder()).join(name)
    }

    /// kubeadm's `certificatesDir`, as a path of the machine. The API server's manifest shows it, and on a worker the kubelet's configuration.
    pub(crate) fn pki_folder(&self) -> String {
        let folder_in = |file: PathBuf, key: &str, name: &str| {
            // Reading a pipe would block.
            let text = file
                .is_file()
                .then(|| std::fs::read_to_string(file))?
                .ok()?;
            let mut lines = text
                .lines()
                .filter(|line| !line.trim_start().starts_with('#'));
            lines.find_map(|line| {
                let folder = line
                    .split_once(key)?
                    .1
                    .split_once(name)?
                    .0
                    .trim_start_matches([' ', '"', '\''])
                    .trim_end_matches('/');
                (folder.starts_with('/') && !folder.contains("..")).then(|| folder.to_owned())
            })
        };
        let of_kubelet = || match self.at(CERTIFICATES).join("ca.crt").exists() {
            true => None,
            false => folder_in(
                self.at("/var/lib/kubelet/config.yaml"),
                "clientCAFile:",
                "/ca.crt",
            ),
        };
        folder_in(
            self.manifest(API_SERVER),
            "--kubelet-client-certificate=",
            "/apiserver-kubelet-client.crt",
        )
        .or_else(of_kubelet)
        .unwrap_or_else(|| CERTIFICATES.to_owned())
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
