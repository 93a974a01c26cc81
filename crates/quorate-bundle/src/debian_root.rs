//! The Debian system from which images get programs and libraries. Start at [`DebianRoot`].

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use quorate_base::debian::{Download, unpack};

use crate::arch::Arch;
use crate::build::BuildError;
use crate::digest::Sha256;
use crate::network_root;
use crate::progress::{Outcome, Progress};

/// Debian 12, the oldest system of hosts. Its `nft` crashes on sets that a newer one has written, so images must not have a newer one.
const SUITE: &str = "bookworm";

/// Where images get `nft`, `iptables` and libraries.
#[derive(Debug, Clone, Copy)]
pub enum DebianRoot<'a> {
    /// From the system in this folder.
    Given(&'a Path),
    /// From Debian 12's packages. The first build downloads and unpacks them below this folder; later ones need no network.
    DownloadedTo(&'a Path),
}

impl DebianRoot<'_> {
    /// Returns the root folder of the system.
    pub(crate) fn ensure(
        self,
        arch: Arch,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<PathBuf, BuildError> {
        let folder = match self {
            Self::Given(root) => return Ok(root.to_owned()),
            Self::DownloadedTo(folder) => folder,
        };
        let root = place(folder, arch);
        if root.is_dir() {
            return Ok(root);
        }
        let (name, started) = ("Debian's packages".to_owned(), Instant::now());
        progress(Progress::Started {
            name: name.clone(),
            number: 1,
            of: 1,
        });
        let bytes = download(folder, &root, arch).map_err(BuildError::Packages)?;
        progress(Progress::Finished {
            name,
            number: 1,
            of: 1,
            outcome: Outcome::Fetched,
            elapsed: started.elapsed(),
            bytes,
        });
        Ok(root)
    }
}

/// The root below `folder`. Its name changes with the list of packages.
fn place(folder: &Path, arch: Arch) -> PathBuf {
    let digest = Sha256::of(network_root::packages().join(" ").as_bytes()).to_string();
    folder.join(format!("debian-{SUITE}-{}-{}", arch.name(), &digest[..8]))
}

/// Creates `root` complete or not at all. Returns the size of the packages.
fn download(folder: &Path, root: &Path, arch: Arch) -> io::Result<u64> {
    fs::create_dir_all(folder)?;
    let scratch = tempfile::Builder::new()
        .prefix(".debian-")
        .tempdir_in(folder)?;
    let at = |name: &str| scratch.path().join(name);
    let download = Download {
        suite: SUITE,
        arch: arch.name(),
        names: &network_root::packages(),
        system: None,
    };
    let packages = download.run(&at("apt"), &at("packages"))?;
    unpack(&packages, &at("root"))?;
    // Another build may have been faster.
    if let Err(err) = fs::rename(at("root"), root)
        && !root.is_dir()
    {
        return Err(err);
    }
    let size = |package: &PathBuf| fs::metadata(package).map(|about| about.len());
    packages.iter().map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_are_downloaded_once_for_each_processor() {
        let dir = tempfile::tempdir().unwrap();
        let root = place(dir.path(), Arch::Arm64);
        assert_ne!(root, place(dir.path(), Arch::Amd64));
        fs::create_dir(&root).unwrap();
        let found = DebianRoot::DownloadedTo(dir.path())
            .ensure(Arch::Arm64, &mut |event| panic!("{event:?}"));
        assert_eq!(found.unwrap(), root);
    }
}
