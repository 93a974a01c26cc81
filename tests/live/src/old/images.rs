//! Images that no bundle has: etcd 3.5, and the stand-in for kube-vip. Start at [`build`].

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::harness::{
    go_module,
    images::{Layout, file},
    stage::Stage,
};

/// Each version of etcd, with that of the etcdctl in its image.
const ETCD: [(&str, &str); 3] = [
    ("3.5.12", "3.5.12"),
    ("3.5.15", "3.5.15"),
    ("3.5.32", "3.5.15"),
];

/// Its image has a variable that conflicts with a flag, so etcd prints its version but does not start.
pub(super) const BROKEN_ETCD: &str = "3.5.14";

pub(super) const KUBE_VIP: &str = "ghcr.io/kube-vip/kube-vip:stand-in";

/// Compiles the programs.
pub fn build() -> Result<()> {
    let compile = |module: &str, package, out: PathBuf| {
        go_module::run(
            module,
            &[
                "build",
                "-trimpath",
                "-buildvcs=false",
                "-gcflags=all=-dwarf=false",
                "-ldflags=-s -w",
                "-o",
                &out.to_string_lossy(),
                package,
            ],
        )
    };
    for (server, client) in ETCD {
        compile(
            &format!("etcd/{server}"),
            "go.etcd.io/etcd/server/v3",
            program("etcd", server)?,
        )?;
        compile(
            &format!("etcd/{client}"),
            "go.etcd.io/etcd/etcdctl/v3",
            program("etcdctl", client)?,
        )?;
    }
    let kube_vip = program("kube-vip", "stand-in")?;
    // Go does not overwrite a file that it has not built.
    let _there_is_none_yet = fs::remove_file(&kube_vip);
    compile("kube-vip", ".", kube_vip.clone())?;
    if let Some(real) = std::env::var_os("QUORATE_KUBE_VIP") {
        fs::copy(real, kube_vip).context("failed to copy QUORATE_KUBE_VIP")?;
    }
    Ok(())
}

fn program(name: &str, version: &str) -> Result<PathBuf> {
    Ok(go_module::output("old", version)?.join(name))
}

/// Where [`archives`] writes the image with this tag.
pub(super) fn path(stage: &Stage, tag: &str) -> PathBuf {
    stage.directory.join(format!("{tag}.tar"))
}

/// Writes an archive of each image. Like the official ones, those of etcd have no etcdutl.
pub(super) fn archives(stage: &Stage) -> Result<Vec<PathBuf>> {
    let etcd = |version| format!("registry.k8s.io/etcd:{version}-0");
    let mut all = vec![
        archive(stage, KUBE_VIP, &[("kube-vip", "stand-in")])?,
        archive(
            stage,
            &etcd(BROKEN_ETCD),
            &[("etcd", ETCD[1].0), ("etcdctl", ETCD[1].1)],
        )?,
    ];
    for (server, client) in ETCD {
        all.push(archive(
            stage,
            &etcd(server),
            &[("etcd", server), ("etcdctl", client)],
        )?);
    }
    Ok(all)
}

fn archive(stage: &Stage, image: &str, programs: &[(&str, &str)]) -> Result<PathBuf> {
    let (_, tag) = image.rsplit_once(':').unwrap_or_default();
    let mut layout = Layout::new(path(stage, tag).with_extension("layout"))?;
    let layer = layout.layer(|tar| {
        programs.iter().try_for_each(|(name, version)| {
            file(
                tar,
                &program(name, version)?,
                &format!("usr/local/bin/{name}"),
                0o755,
            )
        })
    })?;
    let variables = Vec::from_iter(tag.starts_with(BROKEN_ETCD).then_some("ETCD_NAME=other"));
    layout.image(
        image,
        &[layer],
        json!({ "Entrypoint": [programs[0].0], "Env": variables }),
    )?;
    layout.finish()
}
