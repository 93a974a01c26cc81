//! Builds the programs of Kubernetes' end-to-end suite from its Go module, once for each version. Start at [`Suite::build`].

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Result, bail};

use crate::harness::{
    go_module,
    stage::{Stage, finish, said},
};

const MODULE: &str = "k8s.io/kubernetes";

/// Programs besides the suite itself: its runner, and the content of its images.
const PROGRAMS: &[&str] = &[
    "github.com/onsi/ginkgo/v2/ginkgo",
    "k8s.io/kubernetes/test/images/agnhost",
    "k8s.io/kubernetes/test/images/nonewprivs",
    "k8s.io/sample-apiserver",
];

/// The suite of one Kubernetes version.
pub struct Suite {
    /// The directory with the programs and the reports of runs.
    pub directory: PathBuf,
    /// Kubernetes' source tree.
    pub sources: PathBuf,
}

impl Suite {
    /// Builds the suite of the bundle's Kubernetes version, unless it has been built before.
    pub fn build(stage: &Stage) -> Result<Self> {
        let version = stage.kubernetes();
        let listed = go(&["list", "-m", "-f", "{{.Version}}", MODULE])?;
        if listed.trim().trim_start_matches('v') != version {
            bail!(
                "the bundle has Kubernetes {version}, and tests/live/conformance/go.mod names {}",
                listed.trim()
            );
        }
        // Required even if the programs exist: the module cache may lack the sources.
        go(&["mod", "download", MODULE])?;
        let sources = go(&["list", "-m", "-f", "{{.Dir}}", MODULE])?;
        let suite = Self {
            directory: go_module::output("conformance", version)?,
            sources: sources.trim().into(),
        };
        if !suite.program("e2e.test").exists() {
            stage.say(&format!("builds the suite of Kubernetes {version}"));
            suite.programs(version)?;
        }
        Ok(suite)
    }

    /// The path of a program.
    pub fn program(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Full names of the images that specs may use.
    pub fn images(&self) -> Result<Vec<String>> {
        let output = finish(Command::new(self.program("e2e.test")).arg("--list-images"))?;
        if !output.status.success() {
            bail!("e2e.test lists no images: {}", said(&output));
        }
        let text = String::from_utf8(output.stdout)?;
        Ok(text.lines().map(|line| line.trim().to_owned()).collect())
    }

    /// Builds all programs. The suite itself is built last and renamed when it is complete.
    fn programs(&self, version: &str) -> Result<()> {
        fs::create_dir_all(&self.directory)?;
        let named = format!("-s -w -X k8s.io/component-base/version.gitVersion=v{version}");
        let flags = ["-trimpath", "-buildvcs=false", "-ldflags", &named, "-o"];
        let out = format!("{}/", self.directory.display());
        go(&[&["build"], &flags[..], &[&out], PROGRAMS].concat())?;
        let partial = self.program("e2e.partial");
        let out = partial.display().to_string();
        let package = format!("{MODULE}/test/e2e");
        go(&[&["test", "-c", "-vet=off"], &flags[..], &[&out, &package]].concat())?;
        Ok(fs::rename(partial, self.program("e2e.test"))?)
    }
}

fn go(arguments: &[&str]) -> Result<String> {
    go_module::run("conformance", arguments)
}
