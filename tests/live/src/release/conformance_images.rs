//! Builds images for Kubernetes' conformance specs, with the names that the suite uses. They contain the Debian base of the hosts, a few more
//! packages, and programs of the suite. Start at [`archive`].

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use serde_json::json;

use super::conformance_suite::Suite;
use crate::harness::{
    images::{Layout, Tar, base, directory, file, header, link, package, packages, text},
    stage::Stage,
};

/// Packages with programs that specs run in containers and that the hosts' base lacks.
const PACKAGES: &[&str] = &[
    "bind9-dnsutils",
    "busybox",
    "netcat-openbsd",
    "nginx-light",
    "wget",
];

const NGINX: &str = "\
user www-data;
worker_processes 1;
pid /run/nginx.pid;
error_log /dev/stderr;
events { worker_connections 256; }
http {
  include /etc/nginx/mime.types;
  access_log /dev/stdout;
  server { listen 80; listen [::]:80; root /usr/share/nginx/html; }
}
";

/// Writes an archive with all images that the specs need, and returns its path.
pub fn archive(stage: &Stage, suite: &Suite) -> Result<PathBuf> {
    let base = base()?;
    let packages = packages(stage, &base, PACKAGES)?;
    let mut layout = Layout::new(stage.directory.join("images"))?;

    let system = layout.layer(|tar| directory(tar, &base, ""))?;
    let tools = layout.layer(|tar| tools(tar, &base, &packages))?;
    let agnhost = layout.layer(|tar| agnhost(tar, suite))?;
    let debian = vec![system.clone(), tools];
    let busybox = [&debian[..], &[layout.layer(busybox)?]].concat();
    let with_agnhost = [&debian[..], &[agnhost]].concat();
    for name in suite.images()? {
        // The name without registry and tag.
        let short = name.split_once('/').map_or(&*name, |(_, path)| path);
        let short = short.split(':').next().unwrap_or(short);
        let own = |from: PathBuf, to: &str, mode| {
            let layer = layout.layer(|tar| file(tar, &from, to, mode))?;
            anyhow::Ok(vec![system.clone(), layer])
        };
        let (layers, config) = match short.trim_start_matches("e2e-test-images/") {
            "agnhost" => (
                with_agnhost.clone(),
                json!({ "Entrypoint": ["/agnhost"], "Cmd": ["pause"] }),
            ),
            "busybox" => (busybox.clone(), json!({ "Cmd": ["sh"] })),
            "ipc-utils" | "jessie-dnsutils" => (debian.clone(), json!({ "Cmd": ["sh"] })),
            "nonroot" => (busybox.clone(), json!({ "Cmd": ["sh"], "User": "1234" })),
            "nginx" => (
                debian.clone(),
                json!({ "Cmd": ["nginx", "-g", "daemon off;"] }),
            ),
            pet @ ("kitten" | "nautilus") => {
                let pages = suite.sources.join("test/images").join(pet).join("html");
                let pages = layout.layer(|tar| directory(tar, &pages, ""))?;
                (
                    [&with_agnhost[..], &[pages]].concat(),
                    json!({ "Entrypoint": ["/agnhost"], "Cmd": ["test-webserver"] }),
                )
            }
            "nonewprivs" => (
                own(suite.program("nonewprivs"), "usr/local/bin/nnp", 0o6755)?,
                json!({ "Cmd": ["nnp"] }),
            ),
            "sample-apiserver" => (
                own(suite.program("sample-apiserver"), "sample-apiserver", 0o755)?,
                json!({ "Entrypoint": ["/sample-apiserver"] }),
            ),
            "etcd" => (
                own(stage.bundle.join("bin/etcd"), "usr/local/bin/etcd", 0o755)?,
                json!({ "Cmd": ["etcd"] }),
            ),
            // The nodes already have the pause image. The remaining images belong to specs that do not run.
            _ => continue,
        };
        layout.image(&name, &layers, config)?;
    }
    layout.finish()
}

/// A layer with the packages, and with the files that their scripts or an administrator would create.
fn tools(tar: &mut Tar, base: &Path, packages: &[PathBuf]) -> Result<()> {
    for one in packages {
        package(tar, one)?;
    }
    link(tar, "usr/bin/nc", "nc.openbsd")?;
    text(tar, "etc/nginx/nginx.conf", NGINX)?;
    text(
        tar,
        "usr/share/nginx/html/index.html",
        "<title>Welcome to nginx!</title>\n",
    )?;
    // One spec checks the groups of a user that the image defines.
    let users = fs::read_to_string(base.join("etc/passwd"))?;
    let groups = fs::read_to_string(base.join("etc/group"))?;
    let user = "user-defined-in-image";
    text(
        tar,
        "etc/passwd",
        &format!("{users}{user}:x:1000:1000::/:/bin/sh\n"),
    )?;
    text(
        tar,
        "etc/group",
        &format!("{groups}{user}:x:1000:\ngroup-defined-in-image:x:50000:{user}\n"),
    )
}

/// Programs that specs run in the Busybox image, and that Debian has at other paths or not at all.
///
/// The shell of the real image exports variables with a `-` in their names. Debian's Busybox drops them, so that `sh` is Bash here. Specs that
/// compare the shell's messages run `/bin/sh`.
fn busybox(tar: &mut Tar) -> Result<()> {
    link(tar, "usr/local/bin/sh", "/usr/bin/bash")?;
    link(tar, "usr/bin/sh", "busybox")?;
    link(tar, "usr/bin/hexdump", "busybox")?;
    link(tar, "usr/bin/sysctl", "busybox")
}

/// Kubernetes' program for test containers, with the files that its image has.
fn agnhost(tar: &mut Tar, suite: &Suite) -> Result<()> {
    file(tar, &suite.program("agnhost"), "agnhost", 0o755)?;
    link(tar, "agnhost-2", "agnhost")?;
    let porter = suite.sources.join("test/images/agnhost/porter");
    for name in ["localhost.crt", "localhost.key"] {
        file(tar, &porter.join(name), name, 0o644)?;
    }
    let mut header = header(tar::EntryType::Directory, 0o755, 0);
    Ok(tar.append_data(&mut header, "uploads/", std::io::empty())?)
}
