//! metrics-server, built from its Go module, runs with its own manifests, which verify the certificates of kubelets. Start at [`run`].

use std::{
    fs::{self, File},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Result, ensure};
use serde_json::json;

use super::cluster::Cluster;
use crate::harness::{
    foreign::copy,
    go_module,
    images::{self, IMPORT, Layout},
    programs::finish_with,
    stage::{Stage, said},
};

const MODULE: &str = "sigs.k8s.io/metrics-server";
const NAME: &str = "metrics-server";
const IMAGE: &str = "quorate.local/metrics-server:test";

/// The only node that gets the image. Control-plane nodes reach all kubelets.
const NODE: &str = "cp-1";

/// Runs the scenario `metrics-server`.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (api, import) = (&cluster.api, format!("{IMPORT} -"));
    let mut ssh = stage.command(&["local", "ssh", NODE, "-f", &cluster.file, "--", &import]);
    let output = finish_with(&mut ssh, File::open(build()?)?.into())?;
    ensure!(output.status.success(), "{}", said(&output));

    let objects = manifests(stage)?;
    let applied = api.kubectl(stage, &["apply", "-k", &objects, "-o", "yaml"])?;
    stage.check(
        "metrics-server verifies the kubelets",
        applied.contains(IMAGE) && !applied.contains("kubelet-insecure-tls"),
    );
    let mut last = String::new();
    let what = "`kubectl top nodes` has figures for every node";
    let is_listed = stage.wait(what, Duration::from_secs(180), |stage| {
        let top = api.kubectl(stage, &["top", "nodes", "--no-headers"]);
        last = top.unwrap_or_else(|error| format!("{error:#}"));
        let measured = last.lines().filter(|line| !line.contains("<unknown>"));
        let measured = measured.filter_map(|line| line.split(' ').next());
        measured.eq(cluster.nodes())
    });
    stage.say(&last);
    if !is_listed {
        for command in ["describe pods", "logs --tail 40"] {
            let line = format!("-n kube-system {command} -l k8s-app={NAME}");
            let text = api.kubectl(stage, &Vec::from_iter(line.split(' ')));
            stage.say(&text.unwrap_or_else(|error| format!("{error:#}")));
        }
    }
    // Later scenarios drain its node.
    api.kubectl(stage, &["delete", "-k", &objects]).map(drop)
}

/// Builds the image, once for each version. Returns its archive.
pub fn build() -> Result<PathBuf> {
    let directory = go_module::output(NAME, &field("{{.Version}}")?)?;
    let archive = directory.join("image.tar");
    if archive.exists() {
        return Ok(archive);
    }
    fs::create_dir_all(&directory)?;
    let build = [
        "build",
        "-trimpath",
        "-buildvcs=false",
        // Without inlining and debug information, the build takes much less time.
        "-gcflags=all=-l -dwarf=false",
        "-ldflags=-s -w",
        &format!("-o={}/", directory.display()),
        "tool",
    ];
    go_module::run(NAME, &build)?;
    let mut layout = Layout::new(directory.join("partial"))?;
    let layer = layout.layer(|tar| images::file(tar, &directory.join(NAME), NAME, 0o755))?;
    layout.image(
        IMAGE,
        &[layer],
        json!({ "Entrypoint": ["/metrics-server"] }),
    )?;
    // It gets its name when it is complete.
    fs::rename(layout.finish()?, &archive)?;
    Ok(archive)
}

/// Writes a kustomization that changes only the image and the node. Returns its folder.
fn manifests(stage: &Stage) -> Result<String> {
    let folder = stage.directory.join(NAME);
    let sources = PathBuf::from(field("{{.Dir}}")?);
    copy(&sources.join("manifests/base"), &folder.join("base"))?;
    let patch = json!([
        { "op": "add", "path": "/spec/template/spec/nodeName", "value": NODE },
        { "op": "replace", "path": "/spec/template/spec/containers/0/image", "value": IMAGE },
    ]);
    let kustomization = json!({
        "resources": ["base"],
        "patches": [{ "target": { "kind": "Deployment" }, "patch": patch.to_string() }],
    });
    fs::write(folder.join("kustomization.yaml"), kustomization.to_string())?;
    Ok(folder.display().to_string())
}

/// A field of `go list` for the pinned module.
fn field(template: &str) -> Result<String> {
    go_module::run(NAME, &["mod", "download", MODULE])?;
    let text = go_module::run(NAME, &["list", "-m", "-f", template, MODULE])?;
    Ok(text.trim().to_owned())
}
