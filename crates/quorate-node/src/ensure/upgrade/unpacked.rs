//! Without a bundle, an upgrade takes the new kubeadm and kubelet from their packages. It needs them for its checks, long before it installs the packages.
//! Start at [`ensure`].

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{checks, folder};
use crate::{
    ensure::{
        TOOL_WITHIN, Work, components,
        packages::{self, Format},
    },
    error::ActionError,
    facts::Installed,
    system::{
        command::Command,
        durable::{self, FileError},
        paths::Paths,
    },
};

const NAMES: [&str; 2] = ["kubeadm", "kubelet"];

fn root(paths: &Paths) -> PathBuf {
    folder(paths).join("packages")
}

/// The folder with the unpacked programs.
pub(super) fn programs(paths: &Paths) -> PathBuf {
    root(paths).join("usr/bin")
}

/// Downloads the packages of the new version, and unpacks them beside the staged upgrade. `kubelet` is the path of the running one.
pub(super) async fn ensure(
    work: &Work<'_>,
    installed: Option<&Installed>,
    kubelet: &Path,
) -> Result<(), ActionError> {
    let spec = &work.claim.intent.spec;
    components::same_source(installed, spec.packages.as_ref())?;
    if !checks::is_packaged(work, kubelet).await? {
        return Err(ActionError::new(
            "no package owns this host's kubelet",
            "upgrade this cluster with a bundle: `components: { source: bundle }`",
        ));
    }
    let own = spec.packages.as_ref().filter(|_| installed.is_some());
    let wanted = packages::download(work, own, &spec.kubernetes).await?;
    durable::private_folder(&root(work.paths))?;
    let format = Format::of(work.paths).unwrap_or(Format::Deb);
    let caches = caches(work, format).await?;
    for name in NAMES {
        let (file, root) = (archive(&caches, format, name, &wanted)?, root(work.paths));
        let extract = match format {
            Format::Deb => Command::new("dpkg-deb", TOOL_WITHIN)
                .arg("--extract")
                .arg(file)
                .arg(root),
            // A host may have neither cpio nor tar. That root has its own database without keys, and dnf has checked the signature.
            Format::Rpm => Command::new("rpm", TOOL_WITHIN)
                .arg("--root")
                .arg(root)
                .args(["--install", "--force", "--nodeps", "--nosignature"])
                .args(["--noscripts", "--notriggers", "--noplugins"])
                .arg(file),
        };
        work.tools.run(extract).await?;
    }
    Ok(())
}

/// The folders in which the package manager keeps its downloads. dnf has one for each repository.
async fn caches(work: &Work<'_>, format: Format) -> Result<Vec<PathBuf>, ActionError> {
    if format == Format::Rpm {
        let top = work.paths.at("/var/cache/dnf");
        let entries = fs::read_dir(&top).map_err(FileError::new("read", &top))?;
        let folders = entries.flatten().map(|entry| entry.path().join("packages"));
        return Ok(folders.collect());
    }
    let ask =
        Command::new("apt-config", TOOL_WITHIN).args(["shell", "A", "Dir::Cache::archives/d"]);
    let answer = work.tools.run(ask).await?.text()?;
    let cache = answer.trim().trim_start_matches("A=").trim_matches('\'');
    Ok(vec![work.paths.at(cache)])
}

/// The file of a package in one of the caches. `wanted` has the downloaded packages, as `NAME=VERSION`.
fn archive(
    caches: &[PathBuf],
    format: Format,
    name: &str,
    wanted: &[String],
) -> Result<PathBuf, ActionError> {
    let version = wanted
        .iter()
        .find_map(|package| package.strip_prefix(name)?.strip_prefix('='));
    let found = version.and_then(|version| {
        let start = match format {
            Format::Deb => format!("{name}_{version}_"),
            Format::Rpm => format!("{name}-{version}.{}.", std::env::consts::ARCH),
        };
        let mut files = caches.iter().flat_map(fs::read_dir).flatten().flatten();
        files.find(|file| file.file_name().to_string_lossy().starts_with(&start))
    });
    found.map(|file| file.path()).ok_or_else(|| {
        ActionError::new(
            format!("the package {name} is not in the package manager's cache after its download"),
            format!("install {name} from its package, and let apt or dnf keep downloads in its default place"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_downloaded_version_is_found_among_older_ones() {
        let cache = tempfile::tempdir().unwrap();
        for file in [
            "kubeadm_1.35.4-1.1",
            "kubeadm_1.36.8-1.1",
            "kubelet_1.35.4-1.1",
        ] {
            fs::write(cache.path().join(format!("{file}_amd64.deb")), "").unwrap();
        }
        let wanted = NAMES.map(|name| format!("{name}=1.36.8-1.1"));
        let caches = [cache.path().join("absent"), cache.path().to_owned()];
        let found = archive(&caches, Format::Deb, "kubeadm", &wanted).unwrap();
        assert!(found.ends_with("kubeadm_1.36.8-1.1_amd64.deb"));
        let rpm = format!("kubeadm-1.36.8-1.1.{}.rpm", std::env::consts::ARCH);
        fs::write(cache.path().join(&rpm), "").unwrap();
        let found = archive(&caches, Format::Rpm, "kubeadm", &wanted).unwrap();
        assert!(found.ends_with(rpm));
        let error = archive(&caches, Format::Deb, "kubelet", &wanted).unwrap_err();
        assert!(error.to_string().contains("kubelet"), "{error}");
    }
}
