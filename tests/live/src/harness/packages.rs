//! What the scenarios about installation share: Quorate's packages, and scripts that inspect programs.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};

use super::{
    pages,
    stage::{Stage, finish, said},
};

/// The cargo that runs the scenarios.
pub fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Runs `cargo xtask package` with these options, and returns the directory of the packages.
pub fn build(options: &[&OsStr]) -> Result<PathBuf> {
    let mut package = cargo();
    package
        .current_dir(pages::root())
        .args(["xtask", "package"]);
    let packaged = finish(package.args(options))?;
    ensure!(
        packaged.status.success(),
        "cargo xtask package: {}",
        said(&packaged)
    );
    Ok(String::from_utf8(packaged.stdout)?.trim().into())
}

/// Runs a script in the directory of the chain, with a path as `$0`, and returns its standard output.
pub fn shell(stage: &Stage, script: &str, path: &Path) -> Result<String> {
    let mut sh = Command::new("bash");
    stage.surroundings(sh.args(["-eo", "pipefail", "-c", script]).arg(path));
    let output = finish(&mut sh)?;
    ensure!(output.status.success(), "{script}\n{}", said(&output));
    Ok(String::from_utf8(output.stdout)?)
}

/// Checks the installed program for what a change of the build can lose without an error. Every host receives a copy of it.
pub fn check_program(stage: &mut Stage) -> Result<()> {
    let program = stage.quorate.clone();
    stage.check(
        "the installed program is static",
        is_static(stage, &program)?,
    );
    let sections = shell(stage, "readelf --wide --section-headers \"$0\"", &program)?;
    stage.check(
        "it has no symbol table",
        sections.contains(".text") && !sections.contains(".symtab"),
    );
    Ok(())
}

/// Whether a program needs neither a dynamic loader nor a shared library.
pub fn is_static(stage: &Stage, program: &Path) -> Result<bool> {
    let headers = shell(stage, "readelf --program-headers --dynamic \"$0\"", program)?;
    Ok(headers.contains("LOAD") && !headers.contains("INTERP") && !headers.contains("NEEDED"))
}
