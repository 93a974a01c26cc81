//! Follows README and guide like a reader who knows nothing else. Each scenario runs the blocks that name it.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};

use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        pages::{self, Reading},
        stage::{Stage, finish, said},
        stock,
    },
    lifecycle::cluster::{GATEWAY, HOSTS, NETWORK, boot, for_this_site},
    servers::{official_repository::OfficialRepositories, registry::Registry},
};

/// README's first session, on stock servers with official components. Name, network, version, SSH key and mirrors are those of the test.
pub fn run(stage: &mut Stage) -> Result<()> {
    const NAME: &str = "live-readme";
    let hosts = Bare::make(stage, NAME, &format!("{NETWORK}0/24"), &[])?;
    let repositories = OfficialRepositories::make(stage, GATEWAY.into())?;
    repositories.mirror(stage, &stock::PACKAGES)?;
    let registry = Registry::start(stage, GATEWAY.into())?;
    for host in HOSTS {
        boot(stage, &hosts, &repositories, host)?;
    }
    let directory = stage.directory.clone();
    let file = directory.join("cluster.yaml");
    let after = |_: &mut Stage, command: &str| {
        if command.starts_with("quorate init") {
            let text = fs::read_to_string(&file)?;
            fs::write(
                &file,
                for_this_site(text, &hosts, &repositories, &registry)?,
            )?;
        }
        Ok(())
    };
    let init = format!("quorate init --kubernetes {}", stage.kubernetes());
    let reading = Reading {
        words: &[
            ("prod", NAME),
            ("10.0.0.", NETWORK),
            ("quorate init", &init),
            // These are the values of one run.
            ("of cp-1", "of …"),
            ("1.61 s", "…"),
            ("556 writes", "… writes"),
            ("10 more", "… more"),
        ],
        directory: &directory,
        after: &after,
    };
    pages::run(stage, "readme", &reading)
}

/// The guide's cluster on this machine.
pub fn guide(stage: &mut Stage) -> Result<()> {
    let directory = workplace(stage)?;
    stage.cluster("work/live-guide.yaml");
    let after = |stage: &mut Stage, command: &str| {
        if command.starts_with("quorate init") {
            stage.settle_in("172.31.68.0/24", "work/live-guide.yaml")?;
        }
        Ok(())
    };
    let reading = Reading {
        words: &[("demo", "live-guide")],
        directory: &directory,
        after: &after,
    };
    pages::run(stage, "guide", &reading)
}

/// A working directory with the sources of the components. The built components are in their default location, so that the build finds them there.
fn workplace(stage: &mut Stage) -> Result<PathBuf> {
    let directory = stage.directory.join("work");
    fs::create_dir(&directory)?;
    symlink(pages::root().join("bundle"), directory.join("bundle"))?;
    let standard = stage.directory.join("data/quorate/bundles");
    copy_bundle(stage, &standard)?;
    Ok(directory)
}

/// Copies the components into a directory of bundles, as those of the default version.
fn copy_bundle(stage: &Stage, bundles: &Path) -> Result<()> {
    fs::create_dir_all(bundles)?;
    // Hard links where possible: a bundle has a gigabyte.
    let mut copy = Command::new("sh");
    copy.args([
        "-c",
        "cp -al \"$0\" \"$1\" 2>/dev/null || cp -a \"$0\" \"$1\"",
    ])
    .arg(&stage.bundle)
    .arg(bundles.join("1.35.4"));
    ensure!(
        finish(&mut copy)?.status.success(),
        "failed to copy the bundle"
    );
    Ok(())
}

/// Fails if a quickstart would use a cluster that this scenario has not created, which the scenario would then destroy.
pub fn expect_no_demo(stage: &Stage) -> Result<()> {
    let list = said(&stage.quorate(&["local", "list"])?);
    ensure!(
        !list.lines().any(|line| line.starts_with("demo ")),
        "this machine has a cluster `demo` already, and quickstart would not make another: destroy it first"
    );
    Ok(())
}

/// Runs README's quickstart twice in a clone of the last commit. The second run finds everything built. The clone has a separate build directory
/// below this repository's.
pub fn quickstart(stage: &mut Stage) -> Result<()> {
    expect_no_demo(stage)?;
    let clone = stage.directory.join("clone");
    let mut git = Command::new("git");
    git.args(["clone", "--quiet"])
        .arg(pages::root())
        .arg(&clone);
    let cloned = finish(&mut git)?;
    ensure!(cloned.status.success(), "git clone: {}", said(&cloned));
    stage.cluster("clone/demo.yaml");
    // A separate target directory, kept between runs, so that the builds of this repository stay unchanged. The components are copied from them.
    let target = stage
        .bundle
        .ancestors()
        .find(|path| path.join("bundles").is_dir())
        .context("the bundle lies in a target directory")?
        .join("quickstart");
    if !target.join("bundles/1.35.4").exists() {
        copy_bundle(stage, &target.join("bundles"))?;
    }
    stage.set("CARGO_TARGET_DIR", target.as_os_str());
    let reading = Reading {
        words: &[],
        directory: &clone,
        after: &|_, _| Ok(()),
    };
    pages::run(stage, "quickstart", &reading)?;
    let file = clone.join("demo.yaml").display().to_string();
    healthy(stage, &file, Duration::from_secs(60))?;
    let began = std::time::Instant::now();
    pages::run(stage, "quickstart", &reading)?;
    let took = began.elapsed().as_secs();
    stage.check(
        &format!("a warm run takes less than 3 minutes: {took} s"),
        took < 180,
    );
    healthy(stage, &file, Duration::from_secs(60))
}
