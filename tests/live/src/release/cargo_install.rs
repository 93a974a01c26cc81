//! Installs the last commit with `cargo install --git`, and runs its quickstart in an empty directory, with no sources or bundle in reach.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};

use super::readme;
use crate::{
    create::bring_up::healthy,
    harness::{
        packages, pages,
        stage::{Stage, finish, said},
    },
};

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    readme::expect_no_demo(stage)?;
    let url = format!("file://{}", fs::canonicalize(pages::root())?.display());
    // Dependencies are kept between runs, beside the bundles.
    let target = stage.bundle.ancestors().nth(2);
    let target = target.context("the bundle lies in a target directory")?;
    let mut install = packages::cargo();
    install
        .args(["install", "--locked", "--git", &url, "quorate"])
        .args(["--root", "installed", "--target-dir"])
        .arg(target.join("cargo-install"));
    stage.surroundings(&mut install);
    let installed = finish(&mut install)?;
    ensure!(installed.status.success(), "{}", said(&installed));
    stage.quorate = stage.directory.join("installed/bin/quorate");
    packages::check_program(stage)?;

    let file = stage.cluster("demo.yaml").display().to_string();
    let output = said(&stage.succeed(&["quickstart", "--build"])?);
    stage.check(
        "the quickstart has built its components from the sources in the program",
        output.contains("$ quorate bundle build"),
    );
    stage.check(
        "its drill has passed",
        output.contains("verdict: every rule held"),
    );
    healthy(stage, &file, Duration::from_secs(60))
}
