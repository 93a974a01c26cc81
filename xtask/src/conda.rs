//! Installs programs from conda-forge with `micromamba`, each set into its own environment below the target directory. They are only used
//! where `micromamba` is on the PATH.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context, Result};

use crate::{build, machine, progress::Progress};

/// The supported versions of Kubernetes that conda-forge has.
pub const KUBERNETES: [&str; 2] = ["1.34.0", "1.34.3"];

/// The version of Rust for which conda-forge has the standard libraries of Linux and macOS on arm64. It is older than `rust-version`, so builds with
/// it need `--ignore-rust-version`.
pub const RUST: &str = "1.96.0";

/// Earlier versions, for which `bundle/` has no sources.
pub const OLD_KUBERNETES: [&str; 5] = ["1.29.4", "1.30.3", "1.31.4", "1.32.3", "1.33.4"];

/// Installs packages such as `terraform=1.15.5`, unless they are there, and returns their environment. `None`: there is no `micromamba`.
///
/// # Errors
/// If the installation fails.
pub fn install(progress: &mut Progress, packages: &[&str]) -> Result<Option<PathBuf>> {
    if !machine::on_path("micromamba") {
        return Ok(None);
    }
    let root = build::target_directory().join("conda");
    let place = root.join(packages.join("+").replace('=', "-"));
    // It is written last, so an interrupted installation does not count.
    let installed = place.join("installed");
    if !installed.exists() {
        if place.exists() {
            fs::remove_dir_all(&place)
                .with_context(|| format!("failed to remove {}", place.display()))?;
        }
        let mut create = Command::new("micromamba");
        create
            .args("create --yes --quiet --override-channels --channel conda-forge".split(' '))
            .arg("--root-prefix")
            .arg(&root)
            .arg("--prefix")
            .arg(&place)
            .args(packages);
        progress.build(&format!("Install {}", packages[0]), &mut create)?;
        fs::write(&installed, "")
            .with_context(|| format!("failed to write {}", installed.display()))?;
    }
    Ok(Some(place))
}
