//! Runs Go in the modules below `tests/live`, which pin the versions of programs that scenarios need.

use std::{path::PathBuf, process::Command};

use anyhow::{Context, Result, bail};

use super::{
    pages,
    stage::{finish, said},
};

/// Runs Go in the module of that directory, and returns its output.
pub fn run(module: &str, arguments: &[&str]) -> Result<String> {
    let mut go = Command::new("go");
    go.current_dir(pages::root().join("tests/live").join(module))
        .env("CGO_ENABLED", "0")
        .env("GOFLAGS", "-mod=readonly")
        .args(arguments);
    let output = finish(&mut go)?;
    if !output.status.success() {
        bail!("go {} failed: {}", arguments.join(" "), said(&output));
    }
    String::from_utf8(output.stdout).context("go prints text")
}

/// The directory for what is built from a module. It outlasts the scenario.
pub fn output(module: &str, version: &str) -> Result<PathBuf> {
    let root = pages::root().canonicalize()?;
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    Ok(target.join(module).join(version))
}
