//! Makes a bundle whose Kubernetes programs are conda-forge's. The other components are built from Go modules. Start at [`bundle`].

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use quorate_base::version::Version;
use quorate_bundle::{BuildRequest, DebianRoot, Prebuilt, Progress, Toolchain, build};

use crate::harness::{
    foreign::copy,
    pages,
    stage::{finish, said},
};

/// Writes the bundle to `out`. `programs` is the `bin` folder of a conda environment.
pub fn bundle(version: &str, programs: &Path, out: &Path, cache: &Path) -> Result<()> {
    let kubernetes: Version = version.parse()?;
    check_kubeadm(kubernetes, &programs.join("kubeadm"))?;
    // Versions without sources get the oldest CoreDNS.
    let sources = tempfile::tempdir()?;
    let sources = sources.path();
    copy(&pages::root().join("bundle"), sources)?;
    copy(&sources.join("coredns-1.34"), &sources.join("coredns"))?;
    let request = BuildRequest {
        kubernetes,
        arch: None,
        sources,
        out,
        cache: Some(cache),
        root: DebianRoot::DownloadedTo(cache),
        toolchain: Toolchain::Pinned,
        prebuilt: &[Prebuilt {
            component: "kubernetes",
            version: &kubernetes.tag(),
            origin: "conda-forge",
            programs,
        }],
    };
    build(&request, &mut |progress| match progress {
        Progress::Started { name, .. } => eprintln!("{name}"),
        Progress::Finished { name, elapsed, .. } => eprintln!("{name}: {elapsed:.0?}"),
        Progress::Advanced { .. } => {}
    })?;
    Ok(())
}

/// A build compares these versions with the source. Here kubeadm has to report them.
fn check_kubeadm(kubernetes: Version, kubeadm: &Path) -> Result<()> {
    let ask = |words: &[&str]| anyhow::Ok(said(&finish(Command::new(kubeadm).args(words))?));
    let (tag, tags) = (kubernetes.tag(), kubernetes.kubeadm_tags()?);
    let version = ask(&["version", "-o", "short"])?;
    ensure!(version.trim() == tag, "kubeadm is not {tag}: {version}");
    let images = ask(&["config", "images", "list", "--kubernetes-version", &tag])?;
    for (name, tag) in [
        ("pause", tags.pause),
        ("coredns", tags.coredns),
        ("etcd", tags.etcd),
    ] {
        let image = format!("/{name}:{tag}\n");
        ensure!(images.contains(&image), "no {name}:{tag} in\n{images}");
    }
    Ok(())
}
