//! Compiles the guests' kernel from Debian's source, once. Start at [`kernel`].

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use quorate_base::debian::Download;
use quorate_base::sha256::Sha256;

use crate::harness::{
    go_module,
    stage::{finish, said, tail},
};

/// User-Mode Linux runs on several processors since 6.19, and Debian 13 itself has 6.12.
const SUITE: &str = "trixie-backports";

const SCRIPT: &str = include_str!("build.sh");
const OPTIONS: &str = include_str!("options.txt");

/// Where the kernel is kept. Another script or other options get another place.
pub fn path() -> Result<PathBuf> {
    let digest = Sha256::digest([SCRIPT, OPTIONS].concat());
    let folder = go_module::output("user-mode-linux", &format!("{digest:x}")[..12])?;
    Ok(folder.join("linux"))
}

/// Builds the kernel, unless it is there. This needs no root.
pub fn kernel() -> Result<()> {
    let path = path()?;
    if path.exists() {
        return Ok(());
    }
    ensure!(
        cfg!(target_arch = "x86_64"),
        "User-Mode Linux needs an x86-64 machine"
    );
    let folder = path.parent().context("the kernel is in a folder")?;
    fs::create_dir_all(folder)?;
    let work = tempfile::tempdir_in(folder)?;
    let package = source(work.path())?;
    let options = work.path().join("options.txt");
    fs::write(&options, OPTIONS)?;
    let mut bash = Command::new("bash");
    bash.args(["-c", SCRIPT, "build.sh"])
        .args([package, options]);
    let output = finish(bash.current_dir(&work))?;
    ensure!(
        output.status.success(),
        "the kernel's build has failed:\n{}",
        tail(&said(&output), 40)
    );
    Ok(fs::rename(work.path().join("linux"), path)?)
}

/// Downloads the suite's newest source.
fn source(work: &Path) -> Result<PathBuf> {
    // The package depends on these two, which only the main suite has.
    let installed = ["binutils", "xz-utils"].map(|name| {
        format!("Package: {name}\nStatus: install ok installed\nArchitecture: all\nVersion: 1\n")
    });
    fs::create_dir_all(work.join("var/lib/dpkg"))?;
    fs::write(work.join("var/lib/dpkg/status"), installed.join("\n"))?;
    let download = Download {
        suite: SUITE,
        arch: "amd64",
        names: &["linux-source"],
        system: Some(work),
    };
    let packages = download.run(&work.join("apt"), &work.join("packages"))?;
    let is_source = |path: &PathBuf| path.to_string_lossy().contains("/linux-source-");
    let source = packages.into_iter().find(is_source);
    source.context("`linux-source` depends on no source")
}
