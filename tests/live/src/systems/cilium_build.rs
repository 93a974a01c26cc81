//! Builds Cilium's images and Helm from their Go modules, once for each version, and renders Cilium's own chart. Start at [`Cilium::build`].
//!
//! The images have the official names and paths, but Debian's clang and iptables, and no Envoy.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, bail};
use serde_json::json;

use crate::{
    harness::{
        go_module,
        images::{self, Layout, Tar},
        stage::{Stage, finish, said},
    },
    servers::official_repository::base_of_hosts,
};

const MODULE: &str = "github.com/cilium/cilium";

/// The programs of the agent's image: the name that Go gives them, and their path.
const PROGRAMS: [(&str, &str); 6] = [
    ("daemon", "usr/bin/cilium-agent"),
    ("cilium-dbg", "usr/bin/cilium-dbg"),
    ("responder", "usr/bin/cilium-health-responder"),
    ("mount", "usr/bin/cilium-mount"),
    ("sysctlfix", "usr/bin/cilium-sysctlfix"),
    ("cilium-cni", "opt/cni/bin/cilium-cni"),
];

/// The scripts that the chart runs: their directory in the sources, and their name.
const SCRIPTS: [(&str, &str); 3] = [
    ("images/cilium", "init-container.sh"),
    ("plugins/cilium-cni", "install-plugin.sh"),
    ("plugins/cilium-cni", "cni-uninstall.sh"),
];

/// The agent compiles its BPF programs when it starts.
const PACKAGES: &[&str] = &["clang-19", "iptables", "ipset"];

/// Values of the chart for these images and for local hosts.
const VALUES: &[&str] = &[
    "image.useDigest=false",
    "operator.image.useDigest=false",
    "envoy.enabled=false",
    "l7Proxy=false",
    "hubble.enabled=false",
    "ipam.mode=kubernetes",
    // Local hosts may lack SYS_RESOURCE, and load no modules. A privileged agent could change kernel settings of this machine.
    "securityContext.capabilities.ciliumAgent={CHOWN,KILL,NET_ADMIN,NET_RAW,IPC_LOCK,SYS_ADMIN,DAC_OVERRIDE,FOWNER,SETGID,SETUID}",
    "securityContext.capabilities.cleanCiliumState={NET_ADMIN,SYS_ADMIN}",
];

/// One version of Cilium.
pub struct Cilium {
    version: String,
    sources: PathBuf,
    /// The directory with the programs and the archive.
    directory: PathBuf,
}

impl Cilium {
    /// Builds what has not been built before.
    pub fn build(stage: &Stage) -> Result<Self> {
        go(&["mod", "download", MODULE])?;
        let field = |field| anyhow::Ok(go(&["list", "-m", "-f", field, MODULE])?.trim().to_owned());
        let version = field("{{.Version}}")?;
        let cilium = Self {
            sources: field("{{.Dir}}")?.into(),
            directory: go_module::output("cilium", &version)?,
            version,
        };
        if !cilium.images().exists() {
            stage.say(&format!("builds Cilium {}", cilium.version));
            cilium.build_programs()?;
            // It gets its name when it is complete.
            fs::rename(cilium.build_images(stage)?, cilium.images())?;
        }
        Ok(cilium)
    }

    /// The archive with the images of the agent and the operator.
    pub fn images(&self) -> PathBuf {
        self.directory.join("images.tar")
    }

    /// The objects of the chart, with these further values.
    pub fn manifest(&self, stage: &Stage, values: &[&str]) -> Result<String> {
        let mut helm = Command::new(self.directory.join("helm"));
        helm.args(["template", "cilium"])
            .arg(self.sources.join("install/kubernetes/cilium"))
            .args(["--namespace", "kube-system"])
            .args(["--kube-version", stage.kubernetes()]);
        for value in VALUES.iter().chain(values) {
            helm.args(["--set", value]);
        }
        let output = finish(&mut helm)?;
        if !output.status.success() {
            bail!("helm does not render the chart: {}", said(&output));
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    fn build_programs(&self) -> Result<()> {
        fs::create_dir_all(&self.directory)?;
        let version = self.version.trim_start_matches('v');
        go(&[
            "build",
            "-trimpath",
            "-buildvcs=false",
            // Without inlining and debug information, the build takes much less time.
            "-gcflags=all=-l -dwarf=false",
            "-tags=ipam_provider_operator",
            &format!("-ldflags=-s -w -X {MODULE}/pkg/version.ciliumVersion={version}"),
            &format!("-o={}/", self.directory.display()),
            "tool",
        ])?;
        Ok(())
    }

    fn build_images(&self, stage: &Stage) -> Result<PathBuf> {
        // This creates the default system's image if only hosts of other systems have run.
        let base = base_of_hosts()?;
        let packages = images::packages(stage, &base, PACKAGES)?;
        let mut layout = Layout::new(self.directory.join("partial"))?;
        let agent = [
            layout.layer(|tar| images::directory(tar, &base, ""))?,
            layout.layer(|tar| tools(tar, &packages))?,
            layout.layer(|tar| self.agent(tar, &stage.bundle))?,
        ];
        let (from, to) = ("operator", "usr/bin/cilium-operator-generic");
        let operator =
            layout.layer(|tar| images::file(tar, &self.directory.join(from), to, 0o755))?;
        let name = |image| format!("quay.io/cilium/{image}:{}", self.version);
        layout.image(&name("cilium"), &agent, json!({}))?;
        layout.image(&name("operator-generic"), &[operator], json!({}))?;
        layout.finish()
    }

    fn agent(&self, tar: &mut Tar, bundle: &Path) -> Result<()> {
        for (name, path) in PROGRAMS {
            images::file(tar, &self.directory.join(name), path, 0o755)?;
        }
        for (directory, name) in SCRIPTS {
            images::file(tar, &self.sources.join(directory).join(name), name, 0o755)?;
        }
        images::file(tar, &bundle.join("cni/loopback"), "cni/loopback", 0o755)?;
        images::directory(tar, &self.sources.join("bpf"), "var/lib/cilium/bpf/")
    }
}

/// Adds the packages, and the links that their scripts would create.
fn tools(tar: &mut Tar, packages: &[PathBuf]) -> Result<()> {
    for package in packages {
        images::package(tar, package)?;
    }
    for program in ["iptables", "ip6tables"] {
        for end in ["", "-save", "-restore"] {
            images::link(
                tar,
                &format!("usr/sbin/{program}{end}"),
                "xtables-nft-multi",
            )?;
        }
    }
    images::link(tar, "usr/bin/clang", "clang-19")
}

fn go(arguments: &[&str]) -> Result<String> {
    go_module::run("cilium", arguments)
}
